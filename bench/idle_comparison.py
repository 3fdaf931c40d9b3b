"""Compares the cost of an idle node with that of an earlier release and of keepalived.

The CPU time of the same code varies by 30 % from one minute to the next, so all clusters run at
once and are measured over the same interval.
"""

import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from typing import Any, Final

from bench import idle
from bench.cluster import QUIET_MS
from bench.peers import cost, keepalived
from bench.peers.testbed import PeerTestbed, open_testbed
from harness.cluster import run_cluster
from harness.hosts import NODES
from harness.processes import REPOSITORY
from harness.release import V0_2_0, compile_packages
from watchdog.cli.demo.lab import Interrupt

START_S: Final = 120.0
CPU: Final = "cpu_s_per_minute"
PSS: Final = "pss_mib"


def measure(seconds: float, release: str) -> dict[str, Any]:
    """Measure four clusters of three nodes, each with one process check, for `seconds`."""
    release = release or V0_2_0
    variants: dict[str, dict[str, Any]] = {
        "release": {"release": release},
        "default": {},
        "relaxed": {"timing": "relaxed"},
    }
    compile_packages(REPOSITORY)  # as for the release: compiling at start-up leaves memory behind
    interrupt = Interrupt()
    with ExitStack() as stack:
        stack.callback(interrupt.release)
        common: dict[str, Any] = {"ask_every_ms": QUIET_MS, "cgroups": True, "interrupt": interrupt}
        clusters = {
            name: stack.enter_context(run_cluster(has_service=True, **common, **options))
            for name, options in variants.items()
        }
        testbed = _start_keepalived(stack, interrupt)
        coordinators = {name: one.wait_healthy(START_S) for name, one in clusters.items()}
        interrupt.pause(idle.SETTLE_S)
        meters = {name: idle.Meter(one, coordinators[name]) for name, one in clusters.items()}
        vrrp = KeepalivedMeter(testbed)
        interrupt.pause(seconds)
        costs = {name: meter.costs() for name, meter in meters.items()}
        costs["keepalived"] = vrrp.costs()
        for name, one in clusters.items():
            if one.wait_coordinator() != coordinators[name]:
                raise RuntimeError(f"the VIP of the cluster `{name}` moved; use a quieter machine")
        return {"seconds": seconds, "release": release, "clusters": costs}


def _start_keepalived(stack: ExitStack, interrupt: Interrupt) -> PeerTestbed:
    testbed = stack.enter_context(open_testbed(interrupt))
    cluster = keepalived.Keepalived(testbed, keepalived.DEFAULT)
    stack.callback(cluster.stop)
    testbed.ask(0)
    cluster.start_all()
    testbed.wait("keepalived's master", cluster.is_ready, START_S)
    return testbed


class KeepalivedMeter:
    """Measures the master and one backup, with their check scripts, from its creation on."""

    def __init__(self, testbed: PeerTestbed) -> None:
        self._pids = {
            f"{role} keepalived": [
                pid for pid in testbed.daemons(node) if cost.program(pid) == "keepalived"
            ]
            for role, node in zip(idle.ROLES, NODES, strict=False)
        }
        self._before = {what: cost.spent_s(pids) for what, pids in self._pids.items()}
        self._started = time.monotonic()

    def costs(self) -> idle.Costs:
        minutes = (time.monotonic() - self._started) / 60
        return {
            what: {
                CPU: round(cost.grown_s(self._before[what], cost.spent_s(pids)) / minutes, 3),
                PSS: cost.held(pids)[PSS],
            }
            for what, pids in self._pids.items()
        }


def table(run: Mapping[str, Any]) -> str:
    """Format the cost of each process, then the ratios of the sums."""
    clusters = run["clusters"]
    ours = {name: costs for name, costs in clusters.items() if name != "keepalived"}
    titles = (run["release"] if name == "release" else name for name in ours)
    lines = ["", f"{'PSS MiB, CPU s/min':27}" + "".join(f"{title:>16}" for title in titles)]
    for what in {what: None for costs in ours.values() for what in costs}:
        cells = (costs.get(what) for costs in ours.values())
        figures = (f"{one[PSS]:>9.1f}{one[CPU]:>7.3f}" if one else " " * 16 for one in cells)
        lines.append(f"{what:27}{''.join(figures)}".rstrip())
    return "\n".join([*lines, *_ratios(clusters, run["release"])])


def _ratios(clusters: Mapping[str, idle.Costs], release: str) -> Iterator[str]:
    comparisons = (
        ("CPU s/min", CPU, "default", "release"),
        ("PSS MiB", PSS, "default", "release"),
        ("CPU s/min", CPU, "relaxed", "keepalived"),
    )
    for role in idle.ROLES:
        for title, figure, name, other in comparisons:
            ours, theirs = (idle.per_node(clusters[one], role, figure) for one in (name, other))
            whose = release if other == "release" else other
            ratio = f"{ours / theirs:.2f}" if theirs else "unknown"
            yield f"{role} {title}: {name} {ours:g}, {whose} {theirs:g}, ratio {ratio}"
