"""The start lock, which keeps a primary that has exited from being started as a primary.

Every new postmaster rewrites `postmaster.opts` before it begins recovery, and exits if it cannot.
So that file is made read-only while the server is a primary, and writable again once
`standby.signal` is on disk. Nothing has to happen after a kill or a power loss.

`standby.signal` itself cannot be created in advance: crash recovery would turn the running primary
into a standby, and `pg_basebackup` would copy the file. Crash recovery does not touch
`postmaster.opts`, and backup programs and `pg_rewind` omit it.
"""

import asyncio
import os
import stat
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import standby_signal
from watchdog.resources.postgresql.binaries import LAST_START
from watchdog.resources.postgresql.tasks.cluster_state import ClusterState, ReadinessProblem
from watchdog.system import procfs

SOURCE: Final = "start_lock"
NOT_LOCKED: Final = (
    "a manual start after a failover would cause two primaries: cannot make "
    "/proc/{pid}/cwd/postmaster.opts read-only: {why}"
)
REMEDY: Final = "check the file's owner, the server's group, and the SELinux or AppArmor log"


def is_locked(data: Path) -> bool:
    with suppress(OSError):
        return not (data / LAST_START).stat().st_mode & stat.S_IWUSR
    return False


def lock(data: Path) -> None:
    """Make every start of a postmaster fail, also after a power loss. Raises OSError."""
    file = os.open(data / LAST_START, os.O_RDONLY | os.O_CREAT, data.stat().st_mode & 0o440)
    try:
        os.fchmod(file, os.fstat(file).st_mode & ~0o222)
        os.fsync(file)
    finally:
        os.close(file)


def unlock(data: Path) -> None:
    """Allow starts in whatever role the data directory specifies. Raises OSError."""
    if is_locked(data):
        file = data / LAST_START
        file.chmod(file.stat().st_mode | stat.S_IWUSR)


def unlock_as_standby(data: Path) -> None:
    """Replace the lock of a server that is down with `standby.signal`. Raises OSError."""
    if not is_locked(data):
        return
    directory = os.open(data, os.O_RDONLY | os.O_DIRECTORY)
    try:
        standby_signal.create(directory)
        os.fsync(directory)
    finally:
        os.close(directory)
    unlock(data)


class StartLock:
    """The keeper's access to the lock. One thread makes all changes in order, as a disk may hang.

    Under systemd the data directory is read-only for the keeper. So it is opened through the
    postmaster's working directory, which is in the server's mount namespace. It stays open only
    while it is locked, so that an operator can unmount it.
    """

    def __init__(self, data: Path, state: ClusterState) -> None:
        self._data = data
        self._state = state
        self._thread = ThreadPoolExecutor(1)
        self._directory: int | None = None
        """Used only by that thread."""
        self._locked_pid: int | None = None
        """0 after a release; None at first, as an earlier process may have left the lock."""
        self._locking: Future[None] | None = None

    async def acquire(self, pid: int) -> None:
        """Lock the directory of the running postmaster `pid`, and wait until that is on disk.

        A lock that was removed, for example by a recursive `chmod`, is restored.
        """
        last = self._locking
        if last is None or pid != self._locked_pid or (last.done() and not is_locked(self._data)):
            last = self._locking = self._thread.submit(self._lock, pid)
            self._locked_pid = pid
        try:
            if not last.done():
                await asyncio.shield(asyncio.wrap_future(last))
            last.result()
        except OSError as error:
            if procfs.stat(pid) and not procfs.is_exiting(pid):
                cause = NOT_LOCKED.format(pid=pid, why=error.strerror)
                problem = ReadinessProblem("start_lock_failed", cause, REMEDY)
                self._state.set_problems(SOURCE, [problem])
        else:
            self._state.set_problems(SOURCE, ())

    def remove(self, *, as_standby: bool) -> None:
        """Unlock in the background. After a failure the admin program does it, or logs why not."""
        self._state.set_problems(SOURCE, ())
        if self._locked_pid != 0:
            self._locked_pid = 0
            self._thread.submit(self._unlock, unlock_as_standby if as_standby else unlock)

    def _lock(self, pid: int) -> None:
        opened = os.open(f"/proc/{pid}/cwd", os.O_PATH | os.O_DIRECTORY)
        self._close()
        self._directory = opened
        if not is_locked(self._writable_path()):
            lock(self._writable_path())

    def _unlock(self, change: Callable[[Path], None]) -> None:
        try:
            change(self._writable_path())
        finally:
            self._close()

    def _writable_path(self) -> Path:
        return self._data if self._directory is None else Path(f"/proc/self/fd/{self._directory}")

    def _close(self) -> None:
        if self._directory is not None:
            os.close(self._directory)
            self._directory = None
