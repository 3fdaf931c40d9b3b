"""Waits for children that have ended, and calls the function that was registered for them.

Only this file calls waitpid for any child, so that no zombie stays. If the guardian is a subreaper,
that includes orphans of hooks, for which no function is registered.
"""

import os
from collections.abc import Callable
from typing import Final

from watchdog.guardian import scheduling

REAPED_MAX: Final = 10_000

Ended = Callable[[int], None]
"""Called with the exit code. A negative one is the signal that ended the child."""


class Reaper:
    """The children for which a function is registered."""

    def __init__(self) -> None:
        self._waiting: dict[int, Ended] = {}

    def expect(self, pid: int, ended: Ended) -> None:
        """Call `ended` when child `pid` has ended."""
        self._waiting[pid] = ended

    def knows(self, pid: int) -> bool:
        """True if a function is registered for this child, and the child has not ended."""
        return pid in self._waiting

    def reap(self) -> None:
        """Wait for every child that has ended already."""
        for _ in range(REAPED_MAX):
            try:
                with scheduling.behind_all():
                    pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            ended = self._waiting.pop(pid, None)
            if ended:
                ended(os.waitstatus_to_exitcode(status))
