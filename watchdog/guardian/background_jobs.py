"""Runs blocking work (disk, user database, kernel) in a thread, off the event loop.

The thread uses the guardian's scheduling class, so that it is not preempted while holding the GIL.
"""

import _thread
import os
from collections.abc import Callable

from watchdog.guardian import scheduling
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.storage.ledger import STACK_SIZE


class BackgroundJobs:
    """Runs one blocking job at a time in a thread, and reports its result to the loop."""

    def __init__(self, loop: EventLoop, scheduling_class: str) -> None:
        self._class = scheduling_class
        self._done: Callable[[str], None] | None = None
        self._why = ""
        self._ended = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        loop.watch(self._ended, self._on_ended)

    @property
    def is_busy(self) -> bool:
        return self._done is not None

    def run(self, work: Callable[[], str], done: Callable[[str], None]) -> None:
        """Run `work` in a thread, then pass its result (an error message or "") to `done`."""
        assert self._done is None, "two background jobs"
        self._done, self._why = done, "a background job of the guardian has failed; see the log"
        try:
            _thread.stack_size(STACK_SIZE)
            _thread.start_new_thread(self._serve, (work,))
        except RuntimeError:
            self._why = "the guardian cannot start a thread; see TasksMax of the service"
            os.eventfd_write(self._ended, 1)

    def _serve(self, work: Callable[[], str]) -> None:
        try:
            scheduling.apply_to_self(self._class)
            self._why = work()
        finally:
            os.eventfd_write(self._ended, 1)

    def _on_ended(self) -> None:
        os.eventfd_read(self._ended)
        done, self._done = self._done, None
        assert done, "a job that was not started"
        done(self._why)
