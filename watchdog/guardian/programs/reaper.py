"""Reaps exited children and runs their registered callbacks.

This is the only module that calls waitpid(-1). If the guardian is a subreaper, it also reaps
orphans of hooks, which have no callback.
"""

import os
from collections.abc import Callable
from typing import Final

from watchdog.guardian import scheduling

REAPED_MAX: Final = 10_000

Ended = Callable[[int], None]
"""Exit callback. A negative exit code is the signal that killed the child."""


class Reaper:
    def __init__(self) -> None:
        self._waiting: dict[int, Ended] = {}

    def expect(self, pid: int, ended: Ended) -> None:
        self._waiting[pid] = ended

    def knows(self, pid: int) -> bool:
        return pid in self._waiting

    def reap(self) -> None:
        for _ in range(REAPED_MAX):
            try:
                with scheduling.lowest_priority():
                    pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            ended = self._waiting.pop(pid, None)
            if ended:
                ended(os.waitstatus_to_exitcode(status))
