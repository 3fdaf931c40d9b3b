"""The outages of examples/bgp, as an IPv4 and an IPv6 client behind the router see them."""

import statistics
from collections.abc import Callable, Mapping
from itertools import pairwise
from typing import Any, Final, NamedTuple

from harness.bgp import VIPS, BgpNetwork, run_bgp
from watchdog.cli.demo.lab import Interrupt, run
from watchdog.cli.demo.observer import now_ns

REPS: Final = 3
ASK_MS: Final = 5


class Fault(NamedTuple):
    """Both functions receive the name of the node that was the coordinator."""

    inject: Callable[[BgpNetwork, str], object]
    repair: Callable[[BgpNetwork, str], object]


class Trial(NamedTuple):
    outages_ms: list[float]
    """The longest time between two answers, for each VIP."""
    has_overlap: bool


def _switch_over(network: BgpNetwork, name: str) -> None:
    daemons = network.cluster.cluster
    run(daemons.command(name, "switchover", "--config", str(daemons.config(name))))


CUT: Final = Fault(lambda net, x: net.cluster.cut(x), lambda net, x: net.cluster.heal(x))
FAULTS: Final = {
    "switchover": Fault(_switch_over, lambda *_: None),
    "BIRD killed": Fault(lambda net, x: net.kill(x, "bird"), BgpNetwork.start_bird),
    "silent cut": CUT,
    "daemon frozen": Fault(
        lambda net, x: net.cluster.freeze(x, "all"), lambda net, x: net.cluster.thaw(x, "all")
    ),
    "sessions closed": Fault(
        lambda net, x: net.birdc(x, 'disable "router*"'),
        lambda net, x: net.birdc(x, 'enable "router*"'),
    ),
}
VARIANTS: Final[tuple[tuple[dict[str, str], dict[str, Fault]], ...]] = (
    ({}, FAULTS),
    ({"bfd on;": ""}, {"silent cut, no BFD": CUT}),
)
"""Edits of the example, each with the faults to measure."""


def measure(reps: int) -> dict[str, Any]:
    outages, holders, interrupt = {}, 1, Interrupt()
    try:
        for edits, faults in VARIANTS:
            with run_bgp(edits, ASK_MS, interrupt) as network:
                for title, fault in faults.items():
                    trials = [_trial(network, fault, n / reps) for n in range(reps)]
                    outages[title] = [one.outages_ms for one in trials]
                    holders = 2 if any(one.has_overlap for one in trials) else holders
    finally:
        interrupt.release()
    return {"vips": VIPS, "outage_ms": outages, "holders_most": holders}


def _trial(network: BgpNetwork, fault: Fault, phase_s: float) -> Trial:
    name, since_ns = network.wait_settled(), now_ns()
    network.cluster.pause(1 + phase_s)  # each run meets the periodic timers at another point
    fault.inject(network, name)
    network.wait_served(other_than=name)
    gaps = [max(b - a for (a, _), (b, _) in pairwise(network.answers(x, since_ns))) for x in VIPS]
    fault.repair(network, name)
    return Trial([round(gap / 1e6, 1) for gap in gaps], network.has_overlap(name, since_ns))


def table(results: Mapping[str, Any]) -> str:
    lines = [f"{'BGP, outage in ms':20}" + "".join(f"  IPv{x} median   worst" for x in (4, 6))]
    for title, runs in results["outage_ms"].items():
        cells = (f"{statistics.median(x):>13.0f}{max(x):>8.0f}" for x in zip(*runs, strict=True))
        lines.append(f"{title:20}{''.join(cells)}")
    most = f"largest number of nodes that answered at once: {results['holders_most']}"
    return "\n".join(["", *lines, most])
