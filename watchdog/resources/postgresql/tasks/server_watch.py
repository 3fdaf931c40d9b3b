"""Finds the postmaster for a task that polls several times a second."""

import asyncio
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.monitor import in_thread
from watchdog.resources.postgresql.postmaster import Postmaster

REREAD_S: Final = 1.0


class ServerWatch:
    """Notices a start or an exit at once, and the beginning of a shutdown within REREAD_S."""

    def __init__(self, data: Path) -> None:
        self._data = data
        self._found: Postmaster | None = None
        self._due_s = 0.0

    def is_unchanged(self) -> bool:
        """Return True if the last result of `find` is recent, and that postmaster still runs."""
        is_recent = asyncio.get_running_loop().time() < self._due_s
        return is_recent and self._found is not None and postmaster.is_alive(self._found.pid)

    async def find(self) -> Postmaster | None:
        """Raises OSError."""
        self._due_s, before = 0.0, self._found
        self._found = await in_thread(postmaster.find, self._data)
        if self._found == before:  # a starting server is still writing its pid file
            self._due_s = asyncio.get_running_loop().time() + REREAD_S
        return self._found
