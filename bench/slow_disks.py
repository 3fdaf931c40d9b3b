"""Measures switchover and failover while every sync of every node is delayed.

The outage is what the observer's client saw. The duration of a switchover also includes the disk
writes that precede the release of the VIP.
"""

import statistics
import time
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any, Final

from bench import failover
from bench.cluster import running
from bench.outage import outages
from harness.cluster import SystemCluster
from harness.slow_disk import slow_disk
from ipc.client import call

DELAYS_MS: Final = (0, 250, 1000, 3000)
REPS: Final = 3
ASK_EVERY_MS: Final = 2


def measure(reps: int) -> dict[str, Any]:
    """Return the durations and outages in ms, by the delay of a sync."""
    durations: dict[int, list[float]] = {delay_ms: [] for delay_ms in DELAYS_MS}
    with ExitStack() as stack:
        disk = stack.enter_context(slow_disk())
        cluster = stack.enter_context(running(ASK_EVERY_MS, has_service=True, start=False))
        disk.run(cluster.cluster.start_all)
        for delay_ms in DELAYS_MS:
            disk.delay_ms = delay_ms
            for _ in range(reps):
                coordinator = _calm(cluster, delay_ms)
                durations[delay_ms].append(_switch_over(cluster, coordinator, delay_ms))
                coordinator = _calm(cluster, delay_ms)
                cluster.mark(f"failover {delay_ms}")
                cluster.lab.cut(coordinator)
                cluster.wait_coordinator(other_than=coordinator)
                cluster.heal(coordinator)
        _calm(cluster, 0)
        disk.delay_ms = 0
        cluster.journal.write("end")
        gaps = failover.by_fault(outages(cluster.observations()))
        rows = [
            {
                "sync_ms": delay_ms,
                "failover_outage_ms": gaps[f"failover {delay_ms}"],
                "switchover_outage_ms": gaps[f"switchover {delay_ms}"],
                "switchover_ms": durations[delay_ms],
            }
            for delay_ms in DELAYS_MS
        ]
        return {"holders_most": cluster.holders().most, "rows": rows}


def _calm(cluster: SystemCluster, delay_ms: int) -> str:
    """Wait until all nodes follow one coordinator and have finished their writes; return it."""

    def is_led() -> bool:
        named = {(cluster.cluster.status(name) or {}).get("coordinator") for name in cluster.names}
        return len(named) == 1 and None not in named

    cluster.cluster.interrupt.wait("all nodes following", is_led, failover.WAIT_S)
    cluster.pause(3 * failover.CALM_S + delay_ms / 1000)
    return cluster.wait_coordinator()


def _switch_over(cluster: SystemCluster, coordinator: str, delay_ms: int) -> float:
    target = [name for name in cluster.names if name != coordinator][-1]
    cluster.mark(f"switchover {delay_ms}")
    started_s = time.monotonic()
    call(cluster.cluster.socket(coordinator), "switchover", {"to": target})
    if (successor := cluster.wait_coordinator(other_than=coordinator)) != target:
        raise RuntimeError(f"the switchover to {target} ended on {successor}")
    return round((time.monotonic() - started_s) * 1000, 1)


def table(run: Mapping[str, Any]) -> str:
    """Return the medians as a Markdown table."""
    keys = ("failover_outage_ms", "switchover_outage_ms", "switchover_ms")
    lines = [
        "| each sync | failover, outage | switchover, outage | switchover, duration |",
        "|---|---|---|---|",
    ]
    for row in run["rows"]:
        cells = [row["sync_ms"], *(statistics.median(row[key]) for key in keys)]
        lines.append("| " + " | ".join(f"{ms:,.0f} ms" for ms in cells) + " |")
    return "\n".join(lines)
