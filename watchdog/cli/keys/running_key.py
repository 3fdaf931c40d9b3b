"""Recovers the authkey from the running daemon, in case the key file was deleted or changed.

The key is read from a memfd of the daemon's main process through /proc, which only root and that
process's user may do. The control socket is not used: health checks could open or even replace it.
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
    """Return whether root or this user runs `process`, whose PID is from an untrusted lock file."""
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
