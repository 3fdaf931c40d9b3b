"""Removes the zeros that a power failure leaves at the end of the append-only file of Redis 7.

A file system can store the new size of a file before its data. Any sync on it makes that likely,
such as that of the stamp. Redis loads a log that ends early, but refuses one that ends in zeros.

Every command ends with a line feed, so no complete one is removed. If synced data has turned into
zeros, the log ends up shorter than its stamp records, and the instance loses its rank.
"""

import fcntl
import glob
import os
import pwd
import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from watchdog.resources.services import stamp_file

DIRECTIVE: Final = re.compile(
    r"""^[ \t]*(include|dir|appenddirname|appendfilename)[ \t]+(["']?)(.+?)\2[ \t]*$""",
    re.MULTILINE | re.IGNORECASE,
)
INCLUDE_DEPTH_MAX: Final = 8
BLOCK_SIZE: Final = 1 << 16


class NotTrimmedError(OSError):
    """The log ends in zeros, which cannot be removed safely."""


def trim(config: Path, user: str) -> int:
    """Repair the log of a stopped server, and return the number of bytes removed. Raises OSError.

    The server's account `user` controls the path, so only a file of that account is changed.
    """
    found = {"dir": "", "appenddirname": "appendonlydir", "appendfilename": "appendonly.aof"}
    found |= _directives(config, INCLUDE_DEPTH_MAX)
    manifest = Path(found["dir"], found["appenddirname"], f"{found['appendfilename']}.manifest")
    if not (manifest.is_absolute() and (log := stamp_file.last_log(manifest))):
        return 0
    descriptor = os.open(log[0], os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        last = os.pread(descriptor, 1, max(0, os.fstat(descriptor).st_size - 1))
        return _remove_zeros(descriptor, user) if last == b"\0" else 0
    except OSError as error:
        raise NotTrimmedError(
            f"cannot remove the zeros at the end of {log[0]}: {error.strerror or error}; "
            f"if Redis does not start, run `redis-check-aof --fix` on that file"
        ) from error
    finally:
        os.close(descriptor)


def _remove_zeros(descriptor: int, user: str) -> int:
    if os.fstat(descriptor).st_uid != _uid_of(user):
        raise OSError(f"it does not belong to {user}")
    with _exclusive(descriptor):
        size = os.fstat(descriptor).st_size
        if (end := _end_of_data(descriptor, size)) < size:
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


def _directives(config: Path, depth: int) -> dict[str, str]:
    found: dict[str, str] = {}
    text = config.read_text(encoding="utf-8", errors="surrogateescape").replace("\0", "")
    for name, _, value in DIRECTIVE.findall(text):
        if name.lower() != "include":
            found[name.lower()] = value
        elif depth and value.startswith("/"):
            for path in sorted(glob.glob(value)):  # noqa: PTH207 the pattern is absolute
                found |= _directives(Path(path), depth - 1)
        else:
            raise OSError(f"cannot follow `include {value}`")
    return found


def _end_of_data(descriptor: int, size: int) -> int:
    for offset in reversed(range(0, size, BLOCK_SIZE)):
        if data := os.pread(descriptor, BLOCK_SIZE, offset).rstrip(b"\0"):
            return offset + len(data)
    return 0


def _uid_of(user: str) -> int | None:
    try:
        return pwd.getpwnam(user).pw_uid
    except KeyError:
        return None
