"""Removes the zeros that a power failure leaves at the end of the append-only file of Redis.

A file system can store the new size of a file before its data. Any sync on it makes that likely,
such as that of the stamp. Redis loads a log that ends early, but refuses one that ends in zeros.

Every command ends with a line feed, so no complete one is removed. If synced data has turned into
zeros, the log ends up shorter than its stamp records, and the instance loses its rank. Before
version 7, the stamp does not record that size.
"""

import fcntl
import os
import pwd
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from watchdog.resources.services import redis_config, stamp_file

SNAPSHOT_MAGIC: Final = b"REDIS"
CHECKSUM_SIZE: Final = 8
BLOCK_SIZE: Final = 1 << 16


class NotTrimmedError(OSError):
    """The log ends in zeros, which cannot be removed safely."""


def trim(config: Path, user: str, unit: str = "") -> int:
    """Repair the log of a stopped server, and return the number of bytes removed. Raises OSError.

    The server's account `user` controls the path, so only a file of that account is changed.
    """
    if not (log := _current_log(redis_config.read(config, user, unit))):
        return 0
    descriptor = os.open(log, os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        last = os.pread(descriptor, 1, max(0, os.fstat(descriptor).st_size - 1))
        return _remove_zeros(descriptor, user) if last == b"\0" else 0
    except OSError as error:
        raise NotTrimmedError(
            f"cannot remove the zeros at the end of {log}: {error.strerror or error}; "
            f"if Redis does not start, run `redis-check-aof --fix` on that file"
        ) from error
    finally:
        os.close(descriptor)


def _current_log(config: redis_config.Config) -> Path | None:
    single = Path(config.get("dir", ""), config.get("appendfilename", "appendonly.aof"))
    directory = single.parent / config.get("appenddirname", "appendonlydir")
    if not single.is_absolute():
        return None
    if not os.path.lexists(manifest := directory / f"{single.name}.manifest"):
        return single  # before version 7
    return log[0] if (log := stamp_file.last_log(manifest)) else None


def _remove_zeros(descriptor: int, user: str) -> int:
    if os.fstat(descriptor).st_uid != _uid_of(user):
        raise OSError(f"it does not belong to {user}")
    with _exclusive(descriptor):
        size = os.fstat(descriptor).st_size
        if (end := _end_of_snapshot(descriptor, _end_of_data(descriptor, size), size)) < size:
            os.ftruncate(descriptor, end)
    return size - end


@contextmanager
def _exclusive(descriptor: int) -> Iterator[None]:
    """Make others wait in open(2). Raises OSError if the file is open elsewhere, or may be.

    A server that someone else has started may be halfway through writing a value with zeros.
    """
    fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)  # SIGIO would kill this process
    try:
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_WRLCK)
    except BlockingIOError:
        raise OSError("another process has it open") from None
    except OSError as error:
        raise OSError(f"a file lease, which needs CAP_LEASE, failed ({error.strerror})") from None
    try:
        yield
    finally:
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)


def _end_of_data(descriptor: int, size: int) -> int:
    for offset in reversed(range(0, size, BLOCK_SIZE)):
        if data := os.pread(descriptor, BLOCK_SIZE, offset).rstrip(b"\0"):
            return offset + len(data)
    return 0


def _end_of_snapshot(descriptor: int, end: int, size: int) -> int:
    """Extend `end` over zeros that may belong to the checksum of a snapshot.

    Before version 7, the log begins with a snapshot, which ends with 0xFF and 8 bytes of checksum.
    A command can end like that too. Zeros then stay, and Redis may ask for a repair.
    """
    if os.pread(descriptor, len(SNAPSHOT_MAGIC), 0) != SNAPSHOT_MAGIC:
        return end
    start = max(0, end - CHECKSUM_SIZE)
    marker = os.pread(descriptor, end - start, start).rfind(b"\xff")
    return end if marker < 0 else min(size, start + marker + 1 + CHECKSUM_SIZE)


def _uid_of(user: str) -> int | None:
    try:
        return pwd.getpwnam(user).pw_uid
    except KeyError:
        return None
