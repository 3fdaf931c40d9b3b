"""Measures how the number of VIPs affects a switchover and a failover.

The client uses the first VIP, which is added first and removed last. So the time until the new
coordinator has *all* VIPs is reported too, from the kernels' address events.
"""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from statistics import median
from typing import Any, Final

from bench import failover
from bench.cluster import running
from bench.outage import MARKS, Observation, outages
from harness.many_vips import many_vips

COUNTS: Final = (1, 16, 256)
REPS: Final = 5
FAULTS: Final = ("switchover", "node killed", "silent cut")


def measure(reps: int) -> dict[str, Any]:
    rows = [_measure(count, reps) for count in COUNTS]
    return {"rows": rows, "holders_most": max(row["holders_most"] for row in rows)}


def _measure(count: int, reps: int) -> dict[str, Any]:
    with running(failover.ASK_EVERY_MS, has_service=True, vips=many_vips(count)) as cluster:
        for name in FAULTS * reps:
            coordinator = cluster.wait_healthy(failover.WAIT_S)
            cluster.pause(failover.CALM_S)
            failover.FAULTS[name](cluster, coordinator)
            cluster.wait_coordinator(other_than=coordinator)
        cluster.wait_healthy(failover.WAIT_S)
        cluster.journal.write("end")
        observations = cluster.observations()
        return {
            "vips": count,
            "holders_most": cluster.holders().most,
            "outage_ms": failover.by_fault(outages(observations)),
            "move_ms": move_times_ms(observations, count),
        }


def move_times_ms(observations: Sequence[Observation], count: int) -> dict[str, list[float]]:
    """Return, by fault, the times from the first removal until another node has `count` VIPs."""
    marks = [number for number, one in enumerate(observations) if one["kind"] in MARKS]
    vips = {vip for one in observations if one["kind"] == "start" for vip in one["vips"]}
    times: dict[str, list[float]] = {}
    for start, end in pairwise(marks):
        if observations[start]["kind"] != "fault":
            continue
        events = [o for o in observations[start:end] if o["kind"] == "address"]
        events = [one for one in events if one["address"] in vips]
        first = next(one for one in events if not one["up"])
        added_ns: dict[str, int] = {}
        for one in events:
            if one["up"] and one["node"] != first["node"]:
                added_ns.setdefault(one["address"], one["t"])
        if len(added_ns) != count:
            raise RuntimeError(f"only {len(added_ns)} of {count} VIPs have moved")
        took_ms = (max(added_ns.values()) - first["t"]) / failover.NS_PER_MS
        times.setdefault(observations[start]["title"], []).append(round(took_ms, 2))
    return times


def table(run: Mapping[str, Any]) -> str:
    lines = [
        "\nMedians in ms: outage of the first VIP / first removal until all VIPs have moved\n",
        f"| VIPs | {' | '.join(FAULTS)} |",
        "|---" * (1 + len(FAULTS)) + "|",
    ]
    for row in run["rows"]:
        cells = (
            f"{median(row['outage_ms'][name]):.0f} / {median(row['move_ms'][name]):.0f}"
            for name in FAULTS
        )
        lines.append(f"| {row['vips']} | {' | '.join(cells)} |")
    return "\n".join(lines)
