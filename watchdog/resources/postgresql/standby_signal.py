"""Creates `standby.signal` for a server that is down, so that no start makes it a primary.

A running primary must not have this file: the crash of a backend would turn it into a standby.
"""

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import files, postmaster
from watchdog.resources.postgresql.rules.control import IN_PRODUCTION

FILE: Final = "standby.signal"
START_S: Final = 60.0
"""How long to wait for the role of a server that was started while the file was created."""
POLL_S: Final = 0.05


def create(directory: int) -> bool:
    """Create the file in an open data directory; False if it exists. Raises OSError."""
    mode = os.fstat(directory).st_mode & 0o640  # a backup tool with group access must read it
    try:
        file = os.open(FILE, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode, dir_fd=directory)
    except FileExistsError:
        return False
    try:
        os.fchmod(file, mode)
    finally:
        os.close(file)
    return True


def confirm(data: Path, directory: int) -> bool:
    """Flush a new file. Remove it and return False if a concurrent start has missed it.

    `pg_control` tells only once the server is up: after a crash it still says "in production".
    Raises OSError, ValueError.
    """
    end = time.monotonic() + START_S
    readable = os.open(".", os.O_RDONLY, dir_fd=directory)
    try:
        os.fsync(readable)
    finally:
        os.close(readable)
    while postmaster.find(data) and not postmaster.is_up(data) and time.monotonic() < end:
        time.sleep(POLL_S)
    if not postmaster.is_up(data) or files.control_of(data).state != IN_PRODUCTION:
        return True
    with suppress(FileNotFoundError):  # it was promoted meanwhile
        os.unlink(FILE, dir_fd=directory)
    return False
