"""What a command line measures, and into which file."""

import argparse

from bench.__main__ import parts, reps


def _chosen(*only: str, profiles: tuple[str, ...] = ("default",)) -> argparse.Namespace:
    return argparse.Namespace(
        only=list(only), profiles=list(profiles), reps=None, idle=60.0, release=""
    )


def test_all_benchmarks_run_by_default() -> None:
    """What takes longest comes last."""
    files = ["failover-default", "idle", "postgres-killed", "ipc", "operations", "procd-2008"]
    files += [
        "detection",
        "scale",
        "many-vips",
        "bgp",
        "peers",
        "pairs",
        "verdict",
        "services",
        "postgres-ha",
    ]
    files += ["postgres-delays", "slow-disks", "idle-comparison", "memory", "soak"]
    assert list(parts(_chosen())) == files


def test_a_partial_benchmark_gets_its_own_result_file() -> None:
    """The raw file of all faults would lose the others."""
    assert list(parts(_chosen("service killed", "switchover", "status"))) == [
        "service-killed-switchover-default",
        "status",
    ]


def test_outages_are_measured_with_each_timing() -> None:
    """Each in a cluster of its own."""
    wanted = _chosen("silent cut", profiles=("default", "fast"))
    assert list(parts(wanted)) == ["silent-cut-default", "silent-cut-fast"]


def test_a_release_is_measured_after_the_checkout() -> None:
    chosen = _chosen("switchover")
    chosen.release = "abc"
    assert list(parts(chosen)) == ["switchover-default", "switchover-default-abc"]


def test_a_fault_with_its_own_goal_gets_more_repetitions_by_default() -> None:
    """A worst case of ten says less than one of twenty; who says a number gets it."""
    chosen = _chosen()
    assert (reps(chosen, "service killed"), reps(chosen, "silent cut")) == (20, 10)
    chosen.reps = 3
    assert reps(chosen, "service killed") == 3
