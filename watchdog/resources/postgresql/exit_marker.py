"""Watches the primary's postmaster, and creates `standby.signal` as soon as it exits."""

import asyncio
import math
import os
import threading
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import standby_signal
from watchdog.resources.postgresql.tasks.cluster_state import ClusterState
from watchdog.system import procfs

CREATE_S: Final = 1.0
"""How long a failover waits for the file. The server may have failed because of its disk."""
MESSAGES_S: Final = 0.001
SOURCE: Final = "standby_signal"
NOT_OPENED: Final = (
    "cannot open the data directory through /proc/{pid}/cwd: {why}. If this primary crashes, "
    "standby.signal is created late, and an immediate restart can cause two primaries. Run the "
    "server with its owner's primary group and without capabilities, check the SELinux or "
    "AppArmor log, then restart it"
)


class ExitMarker:
    """Lets the keeper create the file as soon as the primary exits, before it allows a failover.

    The admin program would be too late: a standby may be promoted before it has started. Under
    systemd the data directory is read-only for the keeper, so it is opened in advance through the
    postmaster's working directory, which is in the server's mount namespace.
    """

    def __init__(self, data: Path, is_wanted: Callable[[], bool], state: ClusterState) -> None:
        self._data = data
        self._state = state
        self._is_wanted = is_wanted
        self._watched: tuple[int, int] | None = None
        """A pidfd of the postmaster, and its data directory."""
        self._created: threading.Event | None = None

    def watch(self, pid: int) -> None:
        """Prepare for the exit of this postmaster; of none if `pid` is 0."""
        if (directory := self._stop_watching()) is not None:
            os.close(directory)
        if not pid:
            return
        # After an error, only the admin program can create the file.
        try:
            self._start_watching(pid)
        except ProcessLookupError:
            pass  # the postmaster has already exited
        except OSError as error:
            if not procfs.is_exiting(pid):  # a zombie has no working directory
                self._state.set_advice(SOURCE, [NOT_OPENED.format(pid=pid, why=error.strerror)])

    def _start_watching(self, pid: int) -> None:
        with ExitStack() as on_error:
            pidfd = os.pidfd_open(pid)
            on_error.callback(os.close, pidfd)
            self._watched = pidfd, os.open(f"/proc/{pid}/cwd", os.O_PATH | os.O_DIRECTORY)
            on_error.pop_all()
            asyncio.get_running_loop().add_reader(pidfd, self._on_pidfd, self._watched)

    async def on_exit(self) -> None:
        """Wait until the file exists, if a primary was watched; not until it is on disk."""
        self._begin()  # a poll sees the exit before the kernel has freed the server's memory
        created, self._created = self._created, None
        if created is not None:
            await asyncio.to_thread(created.wait, CREATE_S)

    def _stop_watching(self) -> int | None:
        """Return the open data directory, which keeps its file system from being unmounted."""
        self._state.set_advice(SOURCE, ())
        if self._watched is None:
            return None
        (pidfd, directory), self._watched = self._watched, None
        asyncio.get_running_loop().remove_reader(pidfd)
        os.close(pidfd)
        return directory

    def _on_pidfd(self, watched: tuple[int, int]) -> None:
        """Act after the messages that have already arrived, as one of them may begin a pause."""
        loop = asyncio.get_running_loop()
        loop.remove_reader(watched[0])
        loop.call_later(MESSAGES_S, lambda: self._begin() if self._watched is watched else None)

    def _begin(self) -> None:
        if not self._is_wanted():
            self.watch(0)
        elif (directory := self._stop_watching()) is not None:
            self._created = threading.Event()
            args = directory, self._created
            threading.Thread(target=self._mark, args=args, daemon=True).start()

    def _mark(self, directory: int, created: threading.Event) -> None:
        try:
            is_new = standby_signal.create(directory)
            created.set()
            if is_new:
                standby_signal.confirm(self._data, directory, math.inf)
        except (OSError, ValueError):
            pass  # if the file is missing, the admin program creates it or logs why it cannot
        finally:
            created.set()
            os.close(directory)
