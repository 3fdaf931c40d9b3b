"""Computes the time without a committed INSERT from the client's journal. No I/O."""

from collections.abc import Sequence
from typing import NamedTuple

from bench.ha.insert_client import Commit

NS_PER_S = 1_000_000_000


class Outage(NamedTuple):
    """The time without a commit, and the data directory of the server that committed next."""

    seconds: float
    by: str


def after_loss(commits: Sequence[Commit], lost_ns: int) -> Outage | None:
    """From the loss of the primary to the first row that was begun later. None: not yet.

    A row that the old primary had confirmed before its end does not count.
    """
    later = [one for one in commits if one.begun_ns >= lost_ns]
    first = min(later, key=lambda one: one.done_ns, default=None)
    return None if first is None else Outage(_s(first.done_ns - lost_ns), first.folder)


def after_switchover(commits: Sequence[Commit], asked_ns: int, old: str) -> Outage | None:
    """From the last row of the old primary to the first one of the new. None: not yet."""
    new = [one for one in commits if one.begun_ns >= asked_ns and one.folder != old]
    if not new:
        return None
    first = min(new, key=lambda one: one.done_ns)
    last_ns = max((one.done_ns for one in commits if one.folder == old), default=asked_ns)
    return Outage(_s(max(0, first.done_ns - last_ns)), first.folder)


def _s(ns: int) -> float:
    return round(ns / NS_PER_S, 3)
