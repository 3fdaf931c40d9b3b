"""Polls the configuration and key files for changes, in a thread, because stat(2) may block.

The thread is permanent and has the guardian's scheduling class. A new thread for each poll would
begin with normal priority, and could be preempted while it holds the GIL.
"""

import _thread
import os
import select
from collections.abc import Callable, Mapping
from typing import Final

from watchdog.guardian import scheduling
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.storage.ledger import STACK_SIZE
from watchdog.system.file_checks import stamps_of

POLL_MS: Final = 3000


class FileWatcher:
    """Calls `on_change` on the event loop at each poll while the watched files have changed.

    `known` maps each path to its last validated metadata. A change is first reported one poll after
    it was seen, when its writer has finished and a reload after the edit has updated `known`.
    """

    def __init__(self, known: Mapping[str, str]) -> None:
        self.known = known
        """The stamp of each file when it was last validated. Replace it; do not modify it."""
        self._changed_from: Mapping[str, str] | None = None

    def start(self, loop: EventLoop, scheduling_class: str, on_change: Callable[[], None]) -> None:
        """Start the thread. Raises RuntimeError if that is not possible."""
        changed = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)

        def on_ready() -> None:
            os.eventfd_read(changed)
            on_change()

        loop.watch(changed, on_ready)
        _thread.stack_size(STACK_SIZE)
        _thread.start_new_thread(self._serve, (changed, scheduling_class))

    def poll(self) -> bool:
        """True if a file has changed since it was validated, and the previous poll saw that too."""
        known, before = self.known, self._changed_from
        self._changed_from = None if stamps_of(known) == known else known
        return before is known and self._changed_from is known

    def _serve(self, changed: int, scheduling_class: str) -> None:
        scheduling.apply_to_self(scheduling_class)
        timer = select.poll()
        while True:
            timer.poll(POLL_MS)
            if self.poll():
                os.eventfd_write(changed, 1)
