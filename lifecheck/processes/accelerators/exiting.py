"""Polls processes with much memory, because the kernel reports their end late.

Between a kill and the event on the pidfd, about 80 ms pass for each GiB of memory. A flag in /proc
shows at once that the process is exiting. So polling every 100 ms helps only with large processes,
and only where the tracepoint is not available. The regular scan finds the large processes.
"""

from collections.abc import Callable, Iterator
from typing import Final

from watchdog.system import procfs

BIG: Final = 256 << 20
"""Memory in bytes from which a process is polled."""
EVERY_S: Final = 0.1
QUIET_S: Final = 1.0
"""Poll interval while no process is that large."""
POLLED_MAX: Final = 256


class ExitingPoll:
    """Remembers the large processes."""

    def __init__(self, sizes: Callable[[int], int] | None = None) -> None:
        self._size = sizes or _rss
        self._big: dict[int, None] = {}

    @property
    def pids(self) -> list[int]:
        """The processes that are polled."""
        return list(self._big)

    def measure(self, pid: int) -> None:
        """Add a process if it is large, remove it if not. May be called from any thread."""
        if self._size(pid) < BIG:
            self._big.pop(pid, None)
        elif len(self._big) < POLLED_MAX:
            self._big[pid] = None

    def forget(self, pid: int) -> None:
        """Remove a process that has ended."""
        self._big.pop(pid, None)

    def exiting(self) -> Iterator[int]:
        """Yield the processes that have begun to exit."""
        for pid in self.pids:
            if procfs.is_exiting(pid):
                yield pid


def _rss(pid: int) -> int:
    found = procfs.stat(pid)
    return 0 if found is None else found.rss
