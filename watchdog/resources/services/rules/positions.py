"""Replication positions of Redis and MariaDB, and the lag that follows from them.

A position has a counter for each *stream*. In MariaDB that is the DOMAIN-SERVER of a GTID. All
servers of a domain share one sequence, but a number that another server has assigned belongs to
another transaction. Redis has one domain, counts bytes, and has a replication ID for the server.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

Position = Mapping[str, int]
DIVERGED: Final = "its data has another history than that of the primary"
MARKS_MAX: Final = 256


class ReplicationSample(NamedTuple):
    """What a server has reported about its replication. Peers receive it as a list."""

    received: Mapping[str, int] = {}
    """The end of what the server has written or received."""
    applied: Mapping[str, int] = {}
    is_known: bool = False
    """The server has answered. Otherwise the positions are empty."""
    why: str = ""
    """Why it has not answered, or what holds up its replication."""
    is_receiving: bool = False
    """Redis has its link to a primary, or MariaDB runs its I/O thread."""
    has_relay_log: bool = False
    """MariaDB is read-only, and still replicates or has transactions to apply."""
    is_final: bool = False
    """No instance was promoted when the server was asked."""
    is_stopped: bool = False
    """MariaDB's SQL thread does not run."""
    lag: int = 0
    lag_s: int = 0
    is_diverged: bool = False
    """The server has another history than its primary, so `lag` only says that they differ."""

    @property
    def backlog(self) -> int:
        """How much the server has received, but not applied."""
        return missing(self.received, self.applied)

    def lacks(self, position: Position) -> int:
        """Return how much of `position` the server has not even received."""
        return missing(position, merged(self.applied, self.received))


def merged(*positions: Position) -> dict[str, int]:
    return {key: max(x.get(key, 0) for x in positions) for one in positions for key in one}


def missing(wanted: Position, present: Position) -> int:
    """Return how many bytes or transactions of `wanted` are not in `present`."""
    absent = {key: count for key, count in wanted.items() if present.get(key, 0) < count}
    ends = _ends(present)
    return sum(max(1, end - ends.get(domain, 0)) for domain, end in _ends(absent).items())


def has_diverged(source: Position, present: Position, *, is_redis: bool) -> bool:
    """Return True if `present` is not a part of the history of `source`.

    A Redis replica adopts the ID of its primary. MariaDB has diverged if it has reached a sequence
    number without the transaction to which the primary gave it.
    """
    if is_redis:
        return not source.keys() <= present.keys()
    ends = _ends(present)
    return any(
        present.get(key, 0) < count <= ends.get(key.partition("-")[0], 0)
        for key, count in source.items()
    )


def total(position: Position) -> int:
    return sum(_ends(position).values())


def is_ahead(one: ReplicationSample, other: ReplicationSample) -> bool:
    """Return True if `one` has received more than `other` from a primary that is gone."""
    is_comparable = all(x.is_known and x.is_final for x in (one, other))
    ours, theirs = (total(merged(x.applied, x.received)) for x in (one, other))
    return is_comparable and ours > theirs and other.lacks(one.received) > 0


def _ends(position: Position) -> dict[str, int]:
    """Return the highest counter of each domain."""
    return {
        key.partition("-")[0]: position[key] for key in sorted(position, key=position.__getitem__)
    }


class LagMeter:
    """Compares a replica with positions that its primary had *before* the replica was sampled.

    So the time between two samples never appears as lag, and the result is a lower bound.
    """

    def __init__(self) -> None:
        self._marks: list[tuple[int, Position]] = []
        """The positions that the replica has not applied, each with when it became known."""

    def measure(self, sample: ReplicationSample, source: Position, now: int) -> ReplicationSample:
        wanted = merged(source, sample.received)
        lag = missing(wanted, sample.applied)
        marks = self._marks[:: 1 + len(self._marks) // MARKS_MAX]
        self._marks = [x for x in (*marks, (now, wanted)) if lag and missing(x[1], sample.applied)]
        return sample._replace(lag=lag, lag_s=(now - self._marks[0][0]) // 1000 if lag else 0)
