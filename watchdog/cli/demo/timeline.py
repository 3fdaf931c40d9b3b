"""Computes the demo's results from its observations: which node held the VIP when, and outages.

A holder is a node whose kernel has a VIP (observation kind `address`). On loopback, it is a node
whose escalation hook has started a service that still runs (kind `stamp`; see loopback_hook.py). An
outage is the longest gap between two replies to the client or, without a client, the longest time
without a holder. What the nodes report about themselves is never used. No I/O.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, Final

Observation = Mapping[str, Any]
NS: Final = 1_000_000_000
NS_PER_MS: Final = 1_000_000
GAP_SHOWN_NS: Final = 50 * NS_PER_MS
"""Shortest gap between replies from the same node that is shown in the timeline."""
SERVICE: Final = "the service"


@dataclass(frozen=True, slots=True)
class HolderChange:
    """A node acquired (`is_up`) or released the VIP `what` at time `t` (BOOTTIME in ns)."""

    t: int
    node: str
    is_up: bool
    what: str
    is_timed: bool = True
    """False if the release happened at an unknown time before `t`."""


@dataclass(frozen=True, slots=True)
class Holders:
    """The largest number of simultaneous VIP holders, their names, and when that began."""

    most: int
    nodes: tuple[str, ...]
    t: int


@dataclass(frozen=True, slots=True)
class Outage:
    """The outage after one fault; `gap_ns` is None if the service did not come back."""

    title: str
    t: int
    gap_ns: int | None
    before: str
    after: str


def changes(observations: Sequence[Observation]) -> Iterator[HolderChange]:
    vips = {vip for one in observations if one["kind"] == "start" for vip in one["vips"]}
    for one in observations:
        if one["kind"] == "address" and one["address"] in vips:
            yield HolderChange(one["t"], one["node"], one["up"], one["address"])
    yield from _service_changes([one for one in observations if one["kind"] == "stamp"])


def _service_changes(stamps: Sequence[Observation]) -> Iterator[HolderChange]:
    """A node serves until its de-escalation hook runs or, failing that, its service is gone."""
    ended = {(one["node"], one.get("epoch")) for one in stamps if one["event"] == "de_escalation"}
    serving: dict[str, str | None] = {}  # the epochs, by node
    for one in stamps:
        t, node = one["t"], one["node"]
        if one["event"] == "de_escalation":
            serving.pop(node, None)
            yield HolderChange(t, node, is_up=False, what=SERVICE)
        elif one["event"] == "escalation":
            running = {node, *one.get("running", serving)}
            for other in sorted(serving.keys() - running):
                if (other, serving[other]) not in ended:
                    del serving[other]
                    yield HolderChange(t, other, is_up=False, what=SERVICE, is_timed=False)
            for holder in (*sorted(running - serving.keys() - {node}), node):
                serving[holder] = one.get("epoch")
                yield HolderChange(t, holder, is_up=True, what=SERVICE)


def holders(observations: Sequence[Observation]) -> Holders:
    """Return the peak number of simultaneous holders; holding any one of the VIPs counts."""
    held: set[tuple[str, str]] = set()
    worst = Holders(0, (), 0)
    for change in changes(observations):
        if change.is_up:
            held.add((change.node, change.what))
        else:
            held.discard((change.node, change.what))
        nodes = tuple(sorted({node for node, _ in held}))
        if len(nodes) > worst.most:
            worst = Holders(len(nodes), nodes, change.t)
    return worst


def outages(observations: Sequence[Observation]) -> list[Outage]:
    """Return the service outage caused by each injected fault, measured up to the next fault."""
    faults = [one for one in observations if one["kind"] == "fault"]
    ends = [*(one["t"] for one in faults), _end(observations)][1:]
    service = list(_service(observations))
    return [_outage(fault, end, service) for fault, end in zip(faults, ends, strict=False)]


def _end(observations: Sequence[Observation]) -> int:
    ended = [int(one["t"]) for one in observations if one["kind"] in {"end", "stop"}]
    return min(ended, default=int(observations[-1]["t"]) if observations else 0)


def _service(observations: Sequence[Observation]) -> Iterator[tuple[int, int, str]]:
    """Yield (start, end, node) for each interval in which the service was available.

    If a client probed the VIP, each reply counts as an interval of zero length. Otherwise an
    interval lasts from when a node became the holder until it released the service. If the time of
    the release is unknown, the interval ends at the fault, so that the outage is not understated.
    """
    if any(one["kind"] == "asked" for one in observations):
        for one in observations:
            if one["kind"] == "answer":
                yield one["t"], one["t"], one["node"]
        return
    since: dict[str, int] = {}
    faults = [int(one["t"]) for one in observations if one["kind"] == "fault"]
    for change in changes(observations):
        if change.is_up:
            since[change.node] = change.t
        elif change.node in since:
            began = since.pop(change.node)
            earliest = max([began, *(t for t in faults if t <= change.t)])
            yield began, change.t if change.is_timed else earliest, change.node
    for node, began in since.items():
        yield began, max(began, _end(observations)), node


def _outage(fault: Observation, end: int, service: Sequence[tuple[int, int, str]]) -> Outage:
    t = int(fault["t"])
    title = str(fault["title"])
    last = max((one for one in service if one[0] <= t), default=None)
    later = sorted(one for one in service if t < one[0] <= end)
    if last is None or not later:
        survived = last is not None and last[1] >= end
        name = "" if last is None else last[2]
        return Outage(title, t, 0 if survived else None, name, name)
    gap, covered = 0, min(last[1], end)
    for began, ended, _ in later:
        gap = max(gap, began - covered)
        covered = max(covered, ended)
    return Outage(title, t, gap, last[2], later[-1][2])


def unanswered(observations: Sequence[Observation]) -> int:
    answers = {one["seq"] for one in observations if one["kind"] == "answer"}
    first, end = min(answers, default=0), _end(observations)
    asked = [one["seq"] for one in observations if one["kind"] == "asked" and one["t"] <= end]
    return sum(1 for seq in asked[:-1] if seq > first and seq not in answers)


def problems(observations: Sequence[Observation]) -> list[str]:
    found = [str(one["text"]) for one in observations if one["kind"] == "problem"]
    worst = holders(observations)
    if worst.most > 1:
        names = " and ".join(worst.nodes)
        found.append(f"{worst.most} SIMULTANEOUS HOLDERS: {names}, {_clock(observations, worst.t)}")
    found += [_describe(change) for change in changes(observations) if not change.is_timed]
    if worst.most == 0:
        found.append("no node ever held the service")
    if any(one["kind"] == "lost" for one in observations):
        found.append("the observer missed netlink messages, so the results are invalid")
    unrecovered = [one.title for one in outages(observations) if one.gap_ns is None]
    return found + [f"the service did not recover after: {title}" for title in unrecovered]


def render(observations: Sequence[Observation]) -> str:
    lines = ["", "Timeline, as observed externally (seconds since the start):", ""]
    lines += [f"{_clock(observations, t):>10}  {text}" for t, text in _timeline(observations)]
    lines += ["", *_table(observations), ""]
    worst = holders(observations)
    source = "the hooks' records" if _is_stamped(observations) else "the kernels' netlink events"
    lines.append(f"largest number of holders at any instant: {worst.most}   (from {source})")
    if any(one["kind"] == "asked" for one in observations):
        asked = sum(1 for one in observations if one["kind"] == "asked")
        lines.append(f"the client sent {asked} requests; {unanswered(observations)} unanswered")
    return "\n".join(lines)


def _is_stamped(observations: Sequence[Observation]) -> bool:
    """Return whether VIP ownership is inferred from hook runs rather than from netlink events."""
    return any(
        one["kind"] == "stamp" or (one["kind"] == "start" and one.get("mode") == "loopback")
        for one in observations
    )


def _clock(observations: Sequence[Observation], t: int) -> str:
    start = next((one["t"] for one in observations if one["kind"] == "start"), t)
    return f"{(t - start) / NS:.3f} s"


def _timeline(observations: Sequence[Observation]) -> list[tuple[int, str]]:
    lines = [(change.t, _describe(change)) for change in _distinct_changes(observations)]
    marks = {"fault": "--- {title}", "note": "    {text}"}
    lines += [
        (one["t"], marks[one["kind"]].format_map(one))
        for one in observations
        if one["kind"] in marks
    ]
    return sorted([*lines, *_client(observations)], key=lambda line: line[0])


def _describe(change: HolderChange) -> str:
    if not change.is_timed:
        return (
            f"{change.node} had stopped {change.what}, but its de-escalation hook had not finished"
        )
    return f"{change.node} {'acquired' if change.is_up else 'released'} {change.what}"


def _distinct_changes(observations: Sequence[Observation]) -> Iterator[HolderChange]:
    """Yield only actual changes, because the kernel also reports address renewals."""
    held: set[tuple[str, str]] = set()
    for change in changes(observations):
        key = change.node, change.what
        if change.is_up != (key in held):
            held ^= {key}
            yield change


def _client(observations: Sequence[Observation]) -> Iterator[tuple[int, str]]:
    answers = [one for one in observations if one["kind"] == "answer"]
    if answers:
        yield answers[0]["t"], f"client: answered by {answers[0]['node']}"
    for before, one in pairwise(answers):
        gap = one["t"] - before["t"]
        after = f"after a gap of {gap / NS_PER_MS:.1f} ms"
        if one["node"] != before["node"]:
            yield one["t"], f"client: answered by {one['node']}, {after}"
        elif gap > GAP_SHOWN_NS:
            yield one["t"], f"client: answered again by {one['node']}, {after}"


def _table(observations: Sequence[Observation]) -> Iterator[str]:
    found = outages(observations)
    width = max((len(outage.title) for outage in found), default=0)
    for outage in found:
        gap = "unresolved" if outage.gap_ns is None else f"{outage.gap_ns / NS_PER_MS:.1f} ms"
        moved = f"{outage.before} -> {outage.after}"
        yield f"{outage.title:<{width}}  outage {gap:>11}   {moved}"
