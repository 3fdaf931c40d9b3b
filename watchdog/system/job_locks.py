"""The locks on the keeper's state file, which coordinate PostgreSQL's admin jobs.

A process loses all of them when it exits, or closes any descriptor of that file.
"""

import fcntl
import os
import struct
from enum import IntEnum
from typing import Final

_FLOCK: Final = struct.Struct("hhqqi4x")


class LockByte(IntEnum):
    KEEPER = 0
    """Its holder issues the permits. An exiting guardian holds it, and issues none."""
    PERMIT = 1
    BOUND = 2
    """The job need no longer guard the primary that it has started."""
    JOB = 3
    """A job may be changing the data. It takes this lock before it first checks its permit, so
    whoever revokes the permit and then finds no holder has excluded all jobs."""
    HEARTBEAT = 4
    """The start of a range with one byte per millisecond of the clock. The keeper keeps extending
    its lock into the future, so the present byte is unlocked if the keeper is frozen."""


def hold(fd: int, byte: LockByte) -> None:
    fcntl.lockf(fd, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, byte)


def release(fd: int, byte: LockByte) -> None:
    fcntl.lockf(fd, fcntl.LOCK_UN, 1, byte)


def holder(fd: int, byte: int) -> int | None:
    """Return the pid of another process that has the lock; 0 if it is in another namespace."""
    wanted = _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, byte, 1, 0)
    kind, *_, pid = _FLOCK.unpack(fcntl.fcntl(fd, fcntl.F_GETLK, wanted))
    return None if kind == fcntl.F_UNLCK else int(pid)
