"""Upgrades node by node, standbys first: the VIP moves once."""

import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest

from harness.cluster import SystemCluster, run_cluster
from tests.system.observers import Scenario, scenario
from tests.system.operator_actions import configure, is_back, members_only, restart
from watchdog.cli.demo.scenario import ClusterLayout

LONGER = '[timing]\nsoft = "1100ms"'


def _recording(cluster: SystemCluster, name: str) -> Path:
    return cluster.cluster.folder / name / "data" / "recording.jsonl"


@pytest.fixture(scope="module")
def three() -> Iterator[SystemCluster]:
    """Three nodes, which every scenario leaves healthy."""
    with run_cluster(3) as cluster:
        yield cluster


def _moves(run: Scenario) -> list[str]:
    """Return the nodes that took the VIPs over during the scenario, in order."""
    holders = [run.leader, *(change.node for change in run.changes() if change.is_up)]
    return [name for giver, name in pairwise(holders) if giver != name]


def _roll(run: Scenario, names: list[str], layout: ClusterLayout) -> None:
    for name in names:
        configure(run.cluster, name, layout)
        restart(run.cluster, name)
        run.wait(f"{name} is back", partial(is_back, run.cluster, name))


@pytest.mark.promise
@pytest.mark.needs("named_namespaces", "raw_sockets")
def test_a_rolling_restart_moves_the_vip_once(three: SystemCluster) -> None:
    """Standbys first. The coordinator hands over, and returns as a standby."""
    with scenario(three) as run:
        _roll(run, [*run.others, run.leader], three.cluster.layout)
        assert three.wait_healthy() in run.others
        assert len(_moves(run)) == 1


def test_a_rolling_change_of_timing_moves_the_vip_once_each_way(three: SystemCluster) -> None:
    """In any order. Meanwhile the status reports different configurations.

    The numbers grow, then shrink.
    """
    short = three.cluster.layout
    longer = replace(short, tables=LONGER)
    with scenario(three) as run:
        first, *rest = run.others
        _roll(run, [first], longer)
        for name, other in ((run.leader, first), (first, run.leader)):
            assert (
                f"{other} has a different configuration in: timing"
                in three.status(name)["warnings"]
            )
        assert _moves(run) == []
        _roll(run, [*rest, run.leader], longer)
        assert three.wait_healthy() in run.others
        assert len(_moves(run)) == 1
        for name in three.names:
            assert not any("different configuration" in w for w in three.status(name)["warnings"])
    with scenario(three) as run:
        first, last = run.others
        _roll(run, [first, run.leader, last], short)
        three.wait_healthy()
        assert len(_moves(run)) in {1, 2}, "once for each coordinator that was restarted"


def test_a_rolling_acceptance_of_five_members_ends_in_a_quorum_of_three() -> None:
    """Three running nodes accept the list, one by one. Then two more are started."""
    with run_cluster(5, start=False) as cluster:
        five = cluster.cluster.layout
        names = cluster.names
        old, added = names[:3], names[3:]
        three = members_only(five, old)
        cluster.cluster.names = cluster.names = old
        for name in old:
            configure(cluster, name, three)
            cluster.start(name)
        with scenario(cluster) as run:
            for name in (*run.others, run.leader):
                configure(cluster, name, five)
                restart(cluster, name, "--accept-membership")
            for name in added:
                run.log_sizes[name] = 0
                cluster.start(name)
            cluster.cluster.names = cluster.names = names
            run.seen.names = names
            leader = cluster.wait_healthy()
            for name in names:
                body = cluster.status(name)
                assert (body["memory"], len(body["nodes"])) == ("intact", 5)
                assert (body["quorum"]["need"], body["coordinator"]) == (3, leader)
            run.stays_calm(leader)


def _replayed(path: Path) -> int:
    """Replay in a process of its own, so that only the recording counts."""
    command = [sys.executable, "-I", "-m", "watchdog", "replay", str(path)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return int(done.stdout.splitlines()[-1].split()[0])


def test_recordings_of_a_real_failover_replay_to_the_same_effects() -> None:
    """The behaviour of a node follows only from its recorded inputs."""
    with run_cluster(3, start=False) as cluster:
        for name in cluster.names:
            cluster.start(name, "--record", str(_recording(cluster, name)))
        with scenario(cluster) as run:
            cluster.kill(run.leader)
            following = cluster.wait_coordinator(other_than=run.leader)
            assert cluster.wait_healthy() == following
        for name in cluster.names:
            assert cluster.stop(name) == 0
        found = [
            path
            for name in cluster.names
            for path in sorted(_recording(cluster, name).parent.glob("recording.jsonl*"))
        ]
        assert len(found) == 4, "the killed process and its successor have a file each"
        assert all(_replayed(path) > 20 for path in found)
        assert '"_":"Escalate"' in _recording(cluster, following).read_text(encoding="utf-8")
