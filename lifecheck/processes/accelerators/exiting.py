"""Polls processes that use much memory, because the kernel reports their exit late.

The pidfd of a killed process becomes readable only after about 80 ms per GiB of memory, whereas a
flag in /proc shows immediately that the process is exiting. This module polls that flag every 100
ms. Polling helps only for large processes, and only if the kernel's exit tracepoint is unavailable.
The regular /proc scan determines which processes are large.
"""

from collections.abc import Callable, Iterator
from typing import Final

from watchdog.system import procfs

BIG: Final = 256 << 20
"""Processes with at least this resident size, in bytes, are polled for signs of exiting."""
EVERY_S: Final = 0.1
QUIET_S: Final = 1.0
"""Poll interval while no process is large enough to be polled."""
POLLED_MAX: Final = 256


class ExitingPoll:
    def __init__(self, sizes: Callable[[int], int] | None = None) -> None:
        self._size = sizes or rss
        self._big: dict[int, None] = {}

    @property
    def pids(self) -> list[int]:
        return list(self._big)

    def measure(self, pid: int) -> None:
        if self._size(pid) < BIG:
            self._big.pop(pid, None)
        elif len(self._big) < POLLED_MAX:
            self._big[pid] = None

    def forget(self, pid: int) -> None:
        self._big.pop(pid, None)

    def exiting(self) -> Iterator[int]:
        for pid in self.pids:
            if procfs.is_exiting(pid):
                yield pid


def rss(pid: int) -> int:
    found = procfs.stat(pid)
    return 0 if found is None else found.rss
