"""Lets an admin job work only while the daemon wants it to.

An operator stops or pauses quorumdog before a restore, and a restore with `cp` cannot be
recognized. So a job needs a *permit*: a lock that the keeper holds on one byte of its state file.
The kernel releases it when the keeper dies, and guardians of every version pass that file.

A job checks its permit while it waits for a PostgreSQL program, and before each step that changes
the data. Without it, the job kills its programs, undoes its preparations, and exits.

The guardian's own jobs have no keeper, and a keeper up to version 0.5.0 holds no lock. Those jobs
are permitted for as long as the guardian runs.
"""

import fcntl
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from enum import IntEnum
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import postmaster
from watchdog.system.slot_format import KEEPER_STATE

GUARDIAN_LOCK: Final = "guardian.lock"
_FLOCK: Final = struct.Struct("hhqqi4x")


class LockByte(IntEnum):
    KEEPER = 0
    """The keeper issues permits."""
    PERMIT = 1
    BOUND = 2
    """The job need no longer guard the primary that it has started."""


class JobCancelledError(Exception):
    """This is not an AdminError, so that it causes no fallback or retry."""


class PermitIssuer:
    """The keeper's side. Its process must never close a descriptor of the state file."""

    def __init__(self, state_fd: int) -> None:
        self._fd = state_fd

    def hold(self, byte: LockByte) -> None:
        fcntl.lockf(self._fd, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, byte)

    def revoke(self) -> None:
        fcntl.lockf(self._fd, fcntl.LOCK_UN, 0, LockByte.PERMIT)


class JobPermit:
    """The job's side. Create it before dropping privileges. Raises OSError."""

    def __init__(self, data_dir: Path) -> None:
        self._guardian_fd = _open(data_dir / GUARDIAN_LOCK)
        self._keeper_fd = _open(data_dir / KEEPER_STATE)
        self._keeper_pid = self._holder(LockByte.KEEPER)
        self._is_valid = True

    @property
    def has_daemon(self) -> bool:
        """False if no daemon has ever used `data_dir`, so the job was started manually."""
        return self._guardian_fd is not None

    @property
    def has_issuer(self) -> bool:
        return self._keeper_pid is not None

    def is_valid(self) -> bool:
        """A permit never becomes valid again, and none from a later keeper counts."""
        holder = self._holder(LockByte.PERMIT if self.has_issuer else LockByte.KEEPER)
        self._is_valid = self._is_valid and holder == self._keeper_pid and self._has_guardian()
        return self._is_valid

    def is_server_bound(self) -> bool:
        return self._holder(LockByte.BOUND) is not None

    def _holder(self, byte: LockByte) -> int | None:
        if self._keeper_fd is None:
            return None
        wanted = _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, byte, 1, 0)
        kind, *_, pid = _FLOCK.unpack(fcntl.fcntl(self._keeper_fd, fcntl.F_GETLK, wanted))
        return None if kind == fcntl.F_UNLCK else int(pid)

    def _has_guardian(self) -> bool:
        if pid := os.environ.get("GUARDIAN_PID"):  # since 0.6.0; the lock may be a successor's
            return postmaster.is_alive(int(pid))
        if self._guardian_fd is None:
            return True
        try:
            fcntl.flock(self._guardian_fd, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        fcntl.flock(self._guardian_fd, fcntl.LOCK_UN)
        return False


def _open(file: Path) -> int | None:
    try:
        return os.open(file, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except FileNotFoundError:
        return None


_enforced: Final[ContextVar[JobPermit | None]] = ContextVar("permit", default=None)


@contextmanager
def enforcing(permit: JobPermit | None) -> Iterator[None]:
    """Make `require` check `permit`. An operator's command, such as a clone, needs none."""
    token = _enforced.set(permit)
    try:
        yield
    finally:
        _enforced.reset(token)


def require() -> None:
    permit = _enforced.get()
    if permit is not None and not permit.is_valid():
        raise JobCancelledError(
            "the job was cancelled, because the daemon has exited, is paused or has lost its lease"
        )
