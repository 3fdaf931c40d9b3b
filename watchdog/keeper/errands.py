"""Errands: work on the server that the keeper has no right to do. The guardian orders it.

The program `watchdog.keeper.outside` does it, and reports in a file.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Final

from watchdog.keeper.guard import Guard
from watchdog.packets import ServerWanted

REPORT: Final = "server.report"
"""File in the run directory."""
REPORT_SIZE_MAX: Final = 4096


class Errands:
    """One at a time."""

    def __init__(self, guard: Guard, run_dir: str, named: Callable[[str], str] = str) -> None:
        """`named` returns the word by which the guardian knows a node."""
        self._named = named
        self._guard = guard
        self._report = Path(run_dir) / REPORT
        self._turn = asyncio.Lock()

    async def run(self, work: str, node: str = "") -> None:
        """Wait until it is done. Raises OSError with the reason if it failed."""
        async with self._turn:
            why = await self._guard.ask(ServerWanted(0, work, self._named(node)))
            if why:
                raise OSError(self.progress or why)

    @property
    def progress(self) -> str:
        """What is being done, or why the last work failed; "" if it was done."""
        try:
            with self._report.open(encoding="utf-8", errors="replace") as file:
                return file.read(REPORT_SIZE_MAX)
        except OSError:
            return ""
