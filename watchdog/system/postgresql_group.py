"""Chooses the primary group for the processes that work with a PostgreSQL server.

They can inspect the server only if they have its group (`access`). That is not always the group of
its account: a unit may set Group=, and `pg_ctlcluster` uses the group of the data directory.
"""

import os
import re
import stat
from contextlib import suppress
from typing import Final

from watchdog.system import access, procfs

DEBIAN: Final = "/etc/postgresql"
SIZE_MAX: Final = 1 << 16


def server_group(data: str, uid: int, default: int) -> int:
    """Return the group with which `uid` runs the server of `data`, or will run it.

    A wrong result is safe: whatever then cannot be read is reported as unknown.
    """
    with suppress(OSError, ValueError):
        pid = int(_read(f"{data}/postmaster.pid").partition("\n")[0])
        if b"post" in procfs.read(f"/proc/{pid}/comm", 16):
            group = access.group_of(pid, uid)
            if group is not None:
                return group
    with suppress(OSError):
        status = os.stat(data)
        if status.st_uid == uid and status.st_gid != default and _is_debian_cluster(data):
            return status.st_gid
    return default


def _is_debian_cluster(data: str) -> bool:
    for directory, _, _ in os.walk(DEBIAN):
        with suppress(OSError, ValueError):
            text = _read(f"{directory}/postgresql.conf")
            named = re.findall(r"^[ \t]*data_directory[ \t=]+'([^'\n]+)'", text, re.MULTILINE)
            if named and os.path.realpath(named[-1]) == os.path.realpath(data):
                return True
    return False


def _read(path: str) -> str:
    """Read a file that another user controls, who could replace it with a link or a FIFO."""
    file = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        return os.fsdecode(os.read(file, SIZE_MAX)) if stat.S_ISREG(os.fstat(file).st_mode) else ""
    finally:
        os.close(file)
