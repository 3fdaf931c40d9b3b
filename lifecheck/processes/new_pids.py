"""Finds new processes by their pids, without scanning /proc.

The kernel assigns pids in ascending order and exposes the last one. Each poll therefore reads only
the pids assigned since the previous poll. New processes are examined again for a while, because an
exec or a new process title changes the command line. A pid that is missing from /proc is rechecked
too, because its process may not be visible yet. A slow background scan of /proc finds what the
polls miss: out-of-order pids and late title changes.
"""

import itertools
from typing import Final

RANGE_MAX: Final = 2_048
"""If more pids than this are new, all processes are scanned instead."""
YOUNG_MAX: Final = 512
YOUNG_MS: Final = 3_000
UNUSED_MAX: Final = 64
UNUSED_MS: Final = 100
RESERVED: Final = 300
"""The pid at which the kernel resumes allocation after reaching pid_max."""


class NewPidTracker:
    def __init__(self, newest: int, number_max: int) -> None:
        self._last = newest
        self._number_max = number_max
        self._young: dict[int, int] = {}
        self._unused: dict[int, int] = {}

    def since(self, newest: int) -> range | list[int] | None:
        """Return the pids assigned since the last call, up to pid `newest`; None if too many."""
        first, self._last = self._last + 1, newest
        if newest >= first - 1:
            born: range | list[int] = range(first, newest + 1)
        else:
            again = range(min(RESERVED, newest), newest + 1)
            born = [*range(first, min(self._number_max, first + RANGE_MAX)), *again]
        return born if len(born) <= RANGE_MAX else None

    def again(self, now_ms: int, at_most: int = YOUNG_MAX) -> list[int]:
        """Return the recently assigned pids that must be examined again.

        These are up to `at_most` new processes, whose command line may still change, and up to
        `at_most` pids that were not yet visible in /proc.
        """
        _expire(self._young, now_ms)
        _expire(self._unused, now_ms)
        newest = (itertools.islice(reversed(t), at_most) for t in (self._young, self._unused))
        return [pid for table in newest for pid in table]

    def add(self, pid: int, now_ms: int) -> None:
        _put(self._young, pid, now_ms + YOUNG_MS, YOUNG_MAX)

    def expect(self, pid: int, now_ms: int) -> None:
        """Schedule a pid that has no visible process yet for re-examination."""
        _put(self._unused, pid, now_ms + UNUSED_MS, UNUSED_MAX)


def _put(table: dict[int, int], pid: int, until_ms: int, at_most: int) -> None:
    table.pop(pid, None)
    table[pid] = until_ms
    if len(table) > at_most:
        del table[next(iter(table))]


def _expire(table: dict[int, int], now_ms: int) -> None:
    """Remove expired entries from the front of `table`, which is ordered by expiry time."""
    while table and table[oldest := next(iter(table))] <= now_ms:
        del table[oldest]
