"""Obtains the authkey with which the running daemon was started, if the key file has lost it.

The key is read from the guardian's memfd through /proc, which only the guardian's user and root may
do. The control socket is not used: health checks can open it, and could even replace it.
"""

import contextlib
import os
from pathlib import Path
from typing import Final

from watchdog.guardian.storage import locks
from watchdog.system import private_file
from watchdog.wire import authkey

MEMFD: Final = "/memfd:authkey (deleted)"
PID_SIZE_MAX: Final = 32


def startup_key(data_dir: str) -> bytes | None:
    """Return the start-up key of the daemon that uses `data_dir`; None if it is unavailable."""
    if not locks.is_running(data_dir):
        return None
    lock = Path(data_dir, locks.GUARDIAN_LOCK)
    try:
        process = Path("/proc", str(int(private_file.read(lock, PID_SIZE_MAX))))
        if not _is_trusted(process):
            return None
        links = _descriptors(process)
        if str(lock.resolve()) not in links or MEMFD not in links:
            return None
        with links[MEMFD].open("rb") as memory:
            return memory.read(authkey.SIZE_MAX) or None
    except (OSError, ValueError):
        return None


def _is_trusted(process: Path) -> bool:
    """Return whether root or this user runs `process`. Health checks can alter the lock file."""
    lines = (process / "status").read_bytes().splitlines()
    uids = {int(uid) for line in lines if line.startswith(b"Uid:") for uid in line.split()[1:]}
    return bool(uids) and uids <= {0, os.geteuid()}


def _descriptors(process: Path) -> dict[str, Path]:
    """Map the name of each file that `process` has open to its link in /proc."""
    links = {}
    for link in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            links[str(link.readlink())] = link
    return links
