"""Tells a mistake in a client's path or permissions from a daemon that is not running yet.

A program may start before the daemon, and must outlive its restarts. So only evidence counts as a
mistake. A missing directory is not evidence: the daemon creates it at its first start after boot.
"""

import errno
import os
import pwd
import stat
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from ipc.words import SOCKET_PREFIX

_START_S: Final = 30.0
"""How long a starting daemon may take to give the run directory to `[ipc] group`."""
_UNIT_MODE: Final = 0o2750
_RUN_MODES: Final = (0o750, _UNIT_MODE)


def find_mistake(path: Path, error: OSError, *, has_connected: bool) -> str | None:
    """Return the cause and the remedy, if `connect` would raise `error` after any wait.

    `has_connected` is true if the path has worked for this process before.
    """
    if os.path.islink(path):  # noqa: PTH114 `is_symlink` can raise PermissionError
        path = Path(os.path.realpath(path))
    match error.errno:
        case errno.EACCES | errno.EPERM if not _is_being_prepared(path, has_connected):
            return "permission denied; run as root, or as a member of the daemon's [ipc] group"
        case errno.ENOTDIR | errno.ELOOP | errno.ENAMETOOLONG | errno.EPROTOTYPE | None:
            return f"{error.strerror or error}; check the path"  # None: too long for a socket
        case errno.ECONNREFUSED:
            with suppress(OSError):  # a starting daemon has just removed its old socket
                if not stat.S_ISSOCK(path.stat().st_mode):
                    return f"it is not a socket; use <run_dir>/{SOCKET_PREFIX}<port>"
        case errno.ENOENT if not has_connected:
            return _wrong_name(path)
    return None


def _is_being_prepared(path: Path, has_connected: bool) -> bool:
    """The unit creates the directory for root, or with `User=` resets its group at each start."""
    try:
        found = path.parent.stat()
    except OSError:
        return False
    if os.access(path.parent, os.X_OK, effective_ids=True):
        return not os.path.lexists(path)  # the daemon has set the group since the attempt
    return (
        (found.st_gid == 0 or has_connected or _is_reset_by_unit(found))
        and stat.S_IMODE(found.st_mode) in _RUN_MODES
        and abs(time.time() - found.st_ctime) < _START_S
        and not _is_bound(path)
    )


def _is_reset_by_unit(directory: os.stat_result) -> bool:
    try:
        login_group = pwd.getpwuid(directory.st_uid).pw_gid
    except KeyError:
        return False
    return directory.st_gid == login_group and stat.S_IMODE(directory.st_mode) == _UNIT_MODE


def _is_bound(path: Path) -> bool:
    """Needs no access to the directory, but sees only this network namespace."""
    try:
        return b" %b\n" % os.fsencode(path.absolute()) in Path("/proc/net/unix").read_bytes()
    except OSError:
        return False


def _wrong_name(path: Path) -> str | None:
    with suppress(OSError):
        # A daemon locks its run directory, so no second one will appear there.
        for other in path.parent.glob(f"{SOCKET_PREFIX}*"):
            if other != path and other.is_socket():
                return f"it does not exist; the daemon's socket is {other}"
    if not path.name.startswith(SOCKET_PREFIX):
        return f"it does not exist; use <run_dir>/{SOCKET_PREFIX}<port>"
    return None
