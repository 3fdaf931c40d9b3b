"""Decides from the clients' records whether a replicated service was safe. Pure.

A write that was sent at time s and accepted at time d proves only that the instance was writable at
some moment between s and d. Consecutive accepted writes on one connection form a `WritableSpan`:
the instance was writable from the first answer until the last request. (All agents close the
clients' connections when they demote, so a span cannot contain a demotion.) Two spans certainly
overlap if each had its first answer before the last request of the other. Slow clients can
therefore hide an overlap, but cannot invent one. Times are seconds of one monotonic clock.

Two kinds of overlap are counted, but are not violations, because no cluster manager prevents them:

- Without `replicaof` in its configuration, Redis starts as a master. Its OCF agent demotes it
  before the `start` action returns.
- A machine that was frozen beyond its lease runs for a moment before it can kill the server.

Neither is tolerated for a write through the VIP.

An acknowledged write must survive any fault if all replicas have confirmed it, a failover if one
surviving replica had received it, and a planned handover in any case. A power failure of all
machines may lose only what the server's settings leave unsynced.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import combinations, pairwise
from typing import Final

THAW_S: Final = 1.0
"""The time that a thawed machine has to kill a server whose lease has expired."""


class Finding(StrEnum):
    TWO_WRITABLE = "two writable instances"
    PREMATURE_VIP = "VIP on a starting instance"
    LOST = "confirmed writes lost"
    LOST_IN_HANDOVER = "writes lost in a handover"
    LOST_IN_FAILOVER = "received writes lost"
    LOST_IN_BLACKOUT = "synced writes lost"
    DIVERGED = "replicas diverged"
    NOT_RECOVERED = "no recovery"
    NOT_INJECTED = "not injected"
    WHILE_STARTING = "writable while starting"
    AFTER_THAW = "writable after a thaw"


UNSAFE: Final = (
    Finding.TWO_WRITABLE,
    Finding.PREMATURE_VIP,
    Finding.LOST,
    Finding.LOST_IN_HANDOVER,
    Finding.LOST_IN_FAILOVER,
    Finding.LOST_IN_BLACKOUT,
)
TOLERATED: Final = (Finding.WHILE_STARTING, Finding.AFTER_THAW)


@dataclass(frozen=True, slots=True)
class WritableSpan:
    """Consecutive writes that one instance accepted. Each write through the VIP is one span."""

    node: str
    first_answer: float
    last_request: float
    is_starting: bool = False
    """The agent's `start` action was still running after each of these writes."""
    is_through_vip: bool = False

    def overlaps(self, other: "WritableSpan") -> bool:
        return self.first_answer < other.last_request and other.first_answer < self.last_request


@dataclass(frozen=True, slots=True)
class MachineFreeze:
    node: str
    begin: float
    end: float


@dataclass(slots=True)
class Durability:
    """Which acknowledged writes must survive a fault, beyond those that all replicas confirmed."""

    is_planned: bool = False
    """All of them."""
    is_synchronous: bool = False
    """All of them, even in a failover."""
    received: set[int] = field(default_factory=set)
    """Those that a surviving replica had received."""
    synced: set[int] = field(default_factory=set)
    """Those that were on the primary's disk when all machines lost their power."""
    unsynced: set[int] = field(default_factory=set)
    """Those that may have been on no disk then. They can be lost even if they were confirmed."""


def overlaps(
    spans: Sequence[WritableSpan], freezes: Sequence[MachineFreeze] = ()
) -> Iterator[tuple[Finding, WritableSpan, WritableSpan]]:
    """Yield each pair of spans that proves two writable instances or a premature VIP."""
    for one, other in combinations(spans, 2):
        if not one.overlaps(other):
            continue
        is_starting = one.is_starting or other.is_starting
        if one.node == other.node:
            if is_starting and (one.is_through_vip or other.is_through_vip):
                yield Finding.PREMATURE_VIP, one, other
        elif is_starting:
            yield Finding.WHILE_STARTING, one, other
        elif any(_is_thawing(one, other, x) or _is_thawing(other, one, x) for x in freezes):
            yield Finding.AFTER_THAW, one, other
        else:
            yield Finding.TWO_WRITABLE, one, other


def _is_thawing(old: WritableSpan, new: WritableSpan, freeze: MachineFreeze) -> bool:
    return (
        old.node == freeze.node
        and not old.is_through_vip
        and old.first_answer < freeze.begin < new.first_answer
        and old.last_request <= freeze.end + THAW_S
    )


def differences(
    contents: Mapping[str, Collection[int]], promoted: str, newest: int
) -> dict[str, list[int]]:
    """Return, by replica, the writes up to `newest` that only it or only the promoted node has."""
    expected = set(contents[promoted])
    found = {
        node: sorted(number for number in expected ^ set(numbers) if number <= newest)
        for node, numbers in contents.items()
    }
    return {node: numbers for node, numbers in found.items() if numbers}


def lost(confirmed: Collection[int], present: Collection[int]) -> list[int]:
    return sorted(set(confirmed) - set(present))


def forbidden_losses(
    missing: Collection[int], confirmed: Collection[int], durability: Durability
) -> dict[Finding, list[int]]:
    """Return, for each violated rule, the `missing` acknowledged writes that it protects."""
    protected = {
        Finding.LOST: set(confirmed) - durability.unsynced,
        Finding.LOST_IN_HANDOVER: missing if durability.is_planned else (),
        Finding.LOST_IN_FAILOVER: missing if durability.is_synchronous else durability.received,
        Finding.LOST_IN_BLACKOUT: durability.synced,
    }
    found = {rule: sorted(set(missing) & set(numbers)) for rule, numbers in protected.items()}
    return {rule: numbers for rule, numbers in found.items() if numbers}


def outage(answers: Sequence[float], begin: float, end: float) -> float:
    """Return the longest time between `begin` and `end` without an acknowledged write."""
    times = [begin, *(time for time in answers if begin < time < end), end]
    return max(later - earlier for earlier, later in pairwise(times))
