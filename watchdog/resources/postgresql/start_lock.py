"""The start lock, which keeps a primary that has exited from being started as a primary.

Every new postmaster rewrites `postmaster.opts` before it begins recovery, and exits if it cannot.
So that file is made read-only while the server is a primary, and writable again once
`standby.signal` is on disk. Nothing has to happen after a kill or a power loss.

`standby.signal` itself cannot be created in advance: crash recovery would turn the running primary
into a standby, and `pg_basebackup` would copy the file. Crash recovery does not touch
`postmaster.opts`, and backup programs and `pg_rewind` omit it.
"""

import os
import stat
from contextlib import suppress
from pathlib import Path

from watchdog.resources.postgresql import standby_signal
from watchdog.resources.postgresql.binaries import LAST_START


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
