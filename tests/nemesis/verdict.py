"""Computes overlaps of VIP holders, outages and moves from the observations. No I/O.

A node *answers* for a VIP from the kernel event that adds it to the event that removes it, except
while it is proven silent: between two answered probes with an unanswered one in between. A gate
therefore counts only where it was seen to work. A reply without a matching kernel event
(`wordless`) counts at one instant between probe and reply. Two nodes that answer for one VIP at the
same time are two holders. The order of kernel events is known as well as their time, so every
overlap is found and the tolerance is 0.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations, pairwise
from typing import Any, Final, NamedTuple

NS: Final = 1_000_000_000
WORD_LATE_NS: Final = 500_000_000
"""The kernel may report an address late: IPv6 ones come from a work queue, and never come if the
address was removed before. A frame may be as late."""


class Edge(NamedTuple):
    """A timestamp and its position in the order of kernel events (0: before all of them)."""

    t: int
    order: int = 0


class Span(NamedTuple):
    """The time between two edges."""

    begin: Edge
    end: Edge


class Change(NamedTuple):
    """A VIP came to a node (`is_up`) or left it."""

    at: Edge
    node: str
    vip: str
    is_up: bool


class Overlap(NamedTuple):
    """Two nodes answered for a VIP. If only the order shows it, `seconds` is one nanosecond."""

    vip: str
    nodes: tuple[str, str]
    begin: Edge
    end: Edge

    @property
    def seconds(self) -> float:
        """Its length, by the times at which the events were read."""
        return max(1, self.end.t - self.begin.t) / NS


@dataclass
class Record:
    """All observations of one process. `add` takes its journal line by line."""

    vips: tuple[str, ...]
    nodes: tuple[str, ...]
    changes: list[Change] = field(default_factory=list)
    questions: list[tuple[int, int]] = field(default_factory=list)
    """(time, number) of each round of questions to all nodes, in order."""
    heard: dict[tuple[str, str], dict[int, int]] = field(default_factory=dict)
    """For each (node, VIP): number of the round -> time of its first answer."""
    served: list[tuple[int, str]] = field(default_factory=list)
    """(time, node) of each answer to the client."""
    asked: list[int] = field(default_factory=list)
    """Time of each question of the client."""
    problems: list[str] = field(default_factory=list)
    _held: set[tuple[str, str]] = field(default_factory=set)

    def add(self, one: Mapping[str, Any]) -> None:
        kind = one["kind"]
        if kind == "address":
            self._address(one)
        elif kind == "probes":
            self.questions += [(t, number) for number, t in one["rounds"]]
        elif kind == "heard":
            for number, t, node, vip in one["answers"]:
                rounds = self.heard.setdefault((node, vip), {})
                rounds[number] = min(t, rounds.get(number, t))
        elif kind == "client":
            self.asked += one["asked"]
            self.served += [(t, node) for t, node in one["answers"]]
        elif kind == "lost":
            self.problems.append("the observer lost kernel events: no figure is valid")

    def _address(self, one: Mapping[str, Any]) -> None:
        """Drop events without a change: the kernel also reports renewals."""
        key = one["node"], one["address"]
        if one["node"] not in self.nodes:
            return  # a machine outside of the cluster
        if one["address"] in self.vips and one["up"] != (key in self._held):
            self._held ^= {key}
            order = len(self.changes) + 1
            self.changes.append(Change(Edge(one["t"], order), *key, one["up"]))

    def forget(self, before: int) -> None:
        """Drop probes and replies from before this time. Keep the kernel events."""
        keep = bisect_left(self.questions, (before, 0))
        first = self.questions[keep][1] if keep < len(self.questions) else 0
        self.questions = self.questions[keep:]
        for rounds in self.heard.values():
            for number in [n for n in rounds if n < first]:
                del rounds[number]
        self.served = [one for one in self.served if one[0] >= before]
        self.asked = [t for t in self.asked if t >= before]


def presences(record: Record, window: Span) -> dict[tuple[str, str], list[Span]]:
    """For each (node, VIP): when its kernel had the address, within the window."""
    found: dict[tuple[str, str], list[Span]] = {}
    since: dict[tuple[str, str], Edge] = {}
    for change in record.changes:
        key = change.node, change.vip
        if change.is_up:
            since[key] = change.at
        else:
            found.setdefault(key, []).append(Span(since.pop(key), change.at))
    for key, began in since.items():
        found.setdefault(key, []).append(Span(began, window.end))
    return {key: [c for s in spans for c in common(s, window)] for key, spans in found.items()}


def common(one: Span, other: Span) -> Iterator[Span]:
    """Yield the common part of both, if there is one."""
    begin, end = max(one.begin, other.begin), min(one.end, other.end)
    if begin < end:
        yield Span(begin, end)


def silences(record: Record, node: str, vip: str, present: Span) -> Iterator[Span]:
    """Yield each part of a presence in which the node was certainly silent."""
    rounds = record.heard.get((node, vip), {})
    first = bisect_left(record.questions, (present.begin.t, 0))
    answered, is_silent = present.begin, False
    for asked, number in record.questions[first:]:
        if asked >= present.end.t:
            break
        if number not in rounds:
            is_silent = True
            continue
        if is_silent and answered < Edge(asked):
            yield Span(answered, Edge(asked))
        answered, is_silent = Edge(asked + 1), False
    if is_silent and answered < present.end:
        yield Span(answered, present.end)


def without(span: Span, holes: Iterable[Span]) -> Iterator[Span]:
    """Yield what remains of a span. The holes are in order."""
    begin = span.begin
    for hole in holes:
        if begin < hole.begin:
            yield Span(begin, hole.begin)
        begin = max(begin, hole.end)
    if begin < span.end:
        yield Span(begin, span.end)


def answering(record: Record, window: Span) -> dict[tuple[str, str], list[Span]]:
    """Return when each node answered for each VIP, as the module docstring defines it."""
    return {
        (node, vip): [
            part for span in spans for part in without(span, silences(record, node, vip, span))
        ]
        for (node, vip), spans in presences(record, window).items()
    }


def overlaps(record: Record, window: Span, *, gates: bool = True) -> list[Overlap]:
    """All times at which two nodes answered for a VIP.

    Without `gates`: at which two nodes had it.
    """
    found = answering(record, window) if gates else presences(record, window)
    unsaid = overlaps_unsaid(record, window, found) if gates else ()
    return [
        Overlap(vip, (one, other), both.begin, both.end)
        for vip in record.vips
        for one, other in combinations(sorted(n for n, v in found if v == vip), 2)
        for span in found[one, vip]
        for against in found[other, vip]
        for both in common(span, against)
    ] + list(unsaid)


def wordless(record: Record, window: Span) -> Iterator[tuple[str, str, int, int]]:
    """Yield (node, VIP, sent, received) for replies from a node whose kernel lacked the VIP."""
    held = presences(record, Span(Edge(0), window.end))
    for (node, vip), rounds in record.heard.items():
        spans = [(s.begin.t, s.end.t + WORD_LATE_NS) for s in held.get((node, vip), [])]
        for asked, number in record.questions:
            t = rounds.get(number)
            if t is None or not window.begin.t <= asked < window.end.t:
                continue
            for begin, end in spans:  # `any` is several times slower, and this runs for each reply
                if begin <= t and asked <= end:
                    break
            else:
                yield node, vip, asked, t


def overlaps_unsaid(
    record: Record, window: Span, found: Mapping[tuple[str, str], Sequence[Span]]
) -> Iterator[Overlap]:
    """Yield each reply without a kernel event during which another node certainly answered.

    The reply was sent at some time between the probe and its arrival, so the other node must have
    answered (`found`) throughout that interval.
    """
    for node, vip, asked, t in wordless(record, window):
        for (other, same), spans in found.items():
            if same == vip and other != node and _has_all_of(spans, asked, t):
                yield Overlap(vip, (min(node, other), max(node, other)), Edge(t), Edge(t))


def _has_all_of(spans: Iterable[Span], begin: int, end: int) -> bool:
    return any(span.begin <= Edge(begin) and Edge(end) <= span.end for span in spans)


def seconds(found: Sequence[Overlap]) -> float:
    """The total time of the overlaps. Common parts count once."""
    total, until = 0, 0
    for one in sorted(found, key=lambda o: o.begin):
        begin, end = max(one.begin.t, until), max(one.end.t, one.begin.t + 1)
        total, until = total + max(0, end - begin), max(until, end)
    return total / NS


def strays(record: Record, window: Span) -> list[str]:
    """Answers of nodes whose kernel had none of the VIPs: then another machine has answered.

    The VIPs of a node come and go together. So one event is enough for all of them; the others may
    be missing (WORD_LATE_NS).
    """
    held: dict[str, list[Span]] = {}
    for (node, _), spans in presences(record, Span(Edge(0), window.end)).items():
        held.setdefault(node, []).extend(spans)
    found = []
    for node, vip, asked, t in wordless(record, window):
        near = t + WORD_LATE_NS, asked - WORD_LATE_NS
        if not any(s.begin.t <= near[0] and s.end.t >= near[1] for s in held.get(node, [])):
            found.append(f"{node} answered for {vip} without having it")
    return list(dict.fromkeys(found))


def gains(record: Record, window: Span) -> list[str]:
    """The nodes that got VIPs in the window after having none, in order."""
    held: set[tuple[str, str]] = set()
    found = []
    for change in record.changes:
        if change.at > window.end:
            break
        had = {node for node, _ in held}
        held ^= {(change.node, change.vip)}
        if change.is_up and change.node not in had and change.at > window.begin:
            found.append(change.node)
    return found


def moves(record: Record, window: Span, leader: str) -> int:
    """Count how often the VIPs went to a different node."""
    order = [leader, *gains(record, window)]
    return sum(1 for before, after in pairwise(order) if before != after)


def disturbances(record: Record, window: Span) -> int:
    """How often a VIP was added or removed in the window."""
    return sum(1 for change in record.changes if window.begin < change.at < window.end)


def _held_now(record: Record) -> set[tuple[str, str]]:
    held: set[tuple[str, str]] = set()
    for change in record.changes:
        held ^= {(change.node, change.vip)}
    return held


def holding(record: Record) -> set[str]:
    """The nodes whose kernel has a VIP now."""
    return {node for node, _ in _held_now(record)}


def holds_all(record: Record, node: str) -> bool:
    """Whether that node's kernel has every VIP now."""
    return {(node, vip) for vip in record.vips} <= _held_now(record)


def outage_s(record: Record, window: Span) -> float | None:
    """The longest time between two answers to the client; None if it did not end."""
    times = [t for t, _ in record.served]
    first = max(0, bisect_left(times, window.begin.t) - 1)
    inside = [t for t in times[first:] if t <= window.end.t]
    if not inside or inside[-1] < window.end.t - NS:
        return None
    return max((b - a for a, b in pairwise([*inside, window.end.t])), default=0) / NS


def unserved_s(record: Record, window: Span, was_serving: Callable[[str, int], bool]) -> float:
    """Return the longest time in the window without an answer from a node whose service ran."""
    begin, end = window.begin.t, window.end.t
    times = [t for t, node in record.served if begin <= t <= end and was_serving(node, t)]
    return max(b - a for a, b in pairwise([begin, *times, end])) / NS


def unwatched_s(record: Record, window: Span) -> float:
    """Return the longest gap between probes, during which an overlap is harder to see."""
    times = [t for t, _ in record.questions if window.begin.t <= t <= window.end.t]
    return max(b - a for a, b in pairwise([window.begin.t, *times, window.end.t])) / NS
