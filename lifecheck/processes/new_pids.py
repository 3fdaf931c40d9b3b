"""Finds new processes by their pids, without a scan of /proc.

The kernel assigns pids in ascending order and shows the last one. So the pids since the last look
are a short range, and only these are read. A process may change its command line soon after its
birth (fork, then exec or a new title), so young processes are looked at again. A pid without a
process is also looked at again for a moment: it is assigned before its process is visible.
A slow scan finds what this misses: pids out of order and late changes of a title.
"""

import itertools
from typing import Final

RANGE_MAX: Final = 2_048
"""If more pids are new, they are not read one by one: all processes are scanned."""
YOUNG_MAX: Final = 512
YOUNG_MS: Final = 3_000
UNBORN_MAX: Final = 64
UNBORN_MS: Final = 100
RESERVED: Final = 300
"""The first pid that the kernel assigns after the highest one."""


class NewPidTracker:
    """Remembers the last pid, and the processes that were born recently."""

    def __init__(self, newest: int, number_max: int) -> None:
        self._last = newest
        self._number_max = number_max
        self._young: dict[int, int] = {}
        self._unborn: dict[int, int] = {}

    def since(self, newest: int) -> range | list[int] | None:
        """Return the pids since the last call; None if there are too many."""
        first, self._last = self._last + 1, newest
        if newest >= first - 1:
            born: range | list[int] = range(first, newest + 1)
        else:
            again = range(min(RESERVED, newest), newest + 1)
            born = [*range(first, min(self._number_max, first + RANGE_MAX)), *again]
        return born if len(born) <= RANGE_MAX else None

    def again(self, now_ms: int, at_most: int = YOUNG_MAX) -> list[int]:
        """Return the pids to look at again, newest first; at most `at_most` of each kind."""
        _expire(self._young, now_ms)
        _expire(self._unborn, now_ms)
        newest = (itertools.islice(reversed(t), at_most) for t in (self._young, self._unborn))
        return [pid for table in newest for pid in table]

    def add(self, pid: int, now_ms: int) -> None:
        """Remember a process that was seen for the first time."""
        _put(self._young, pid, now_ms + YOUNG_MS, YOUNG_MAX)

    def expect(self, pid: int, now_ms: int) -> None:
        """Remember a pid without a process: it may get one soon."""
        _put(self._unborn, pid, now_ms + UNBORN_MS, UNBORN_MAX)


def _put(table: dict[int, int], pid: int, until_ms: int, at_most: int) -> None:
    table.pop(pid, None)
    table[pid] = until_ms
    if len(table) > at_most:
        del table[next(iter(table))]


def _expire(table: dict[int, int], now_ms: int) -> None:
    """Entries are sorted by time, so the first ones expire first."""
    while table and table[oldest := next(iter(table))] <= now_ms:
        del table[oldest]
