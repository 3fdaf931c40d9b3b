"""Asks the privileged guardian process to start, rewind or re-clone the local server.

The guardian runs `watchdog.resources.postgresql.admin`, which reports its progress in a file.
"""

import asyncio
import os
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Final

from watchdog.child.guardian_client import GuardianClient
from watchdog.child.packets import ServerWanted

REPORT: Final = "server.report"
"""The file in the run directory to which an admin job writes its progress or error."""
REPORT_SIZE_MAX: Final = 4096


class AdminRequests:
    """Asks the privileged guardian process to run root-only jobs on the server, one at a time."""

    def __init__(
        self,
        guard: GuardianClient,
        run_dir: str,
        guardian_name: Callable[[str], str] = str,
        after_each: Callable[[], None] = lambda: None,
    ) -> None:
        """`guardian_name` returns the name or address by which the guardian knows a node."""
        self._after_each = after_each
        self._guardian_name = guardian_name
        self._guard = guard
        self._report = Path(run_dir) / REPORT
        self._lock = asyncio.Lock()

    async def run(self, work: str, node: str = "") -> None:
        """Run the admin job `work` and wait for it. Raises OSError with the reason if it fails."""
        async with self._lock:
            why = await self._guard.ask(ServerWanted(0, work, self._guardian_name(node)))
            self._after_each()
            if why:
                raise OSError(self.progress or why)

    @property
    def progress(self) -> str:
        """The current job's progress, or why the last job failed; "" after a success.

        The text is read from a file in a directory that another user owns. Symlinks and hard links
        are refused, because that user could use one to expose this process's files.
        """
        try:
            with open(self._report, "rb", opener=_without_following) as file:
                status = os.fstat(file.fileno())
                # Without root, all of quorumdog runs as the owner of the directory.
                is_trusted = status.st_uid == 0 or self._report.parent.stat().st_uid == os.geteuid()
                if not (is_trusted and stat.S_ISREG(status.st_mode) and status.st_nlink <= 1):
                    return ""
                return file.read(REPORT_SIZE_MAX).decode(errors="replace")
        except OSError:
            return ""


def _without_following(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK)
