"""Creates the control socket, replacing a stale one left by an earlier daemon.

An existing socket is removed only if it has an expected owner and no process listens on it.
Anything else at the path is left for the operator to inspect.
"""

import errno
import os
import socket
import stat
from pathlib import Path
from typing import Final

PATH_SIZE_MAX: Final = 107
"""Maximum length of the path of a Unix socket (Linux sun_path without its NUL byte)."""
SOCKET_UMASK: Final = 0o117
BACKLOG: Final = 1024


class SocketPathError(Exception):
    """The control socket cannot be created; the message gives the cause and the remedy."""


def bind(path: Path, gid: int | None = None) -> socket.socket:
    """Return a listening socket at `path`, with mode 0660, and owned by group `gid` if given.

    Removes a stale socket left by an earlier daemon. Raises SocketPathError.
    """
    if len(os.fsencode(path)) > PATH_SIZE_MAX:
        what = f"the path of the control socket is longer than {PATH_SIZE_MAX} bytes: {path}"
        raise SocketPathError(f"{what}; set a shorter [cluster] run_dir")
    try:
        _remove_stale(path)
        return _bind(path, gid)
    except OSError as error:
        what = f"cannot create the control socket {path}: {error.strerror}"
        remedy = "check that its directory exists and is writable"
        if error.errno == errno.ENOSPC:
            remedy = "free some space on that file system; a socket needs one inode (`df -i`)"
        raise SocketPathError(f"{what}; {remedy}") from error


def _bind(path: Path, gid: int | None) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    # A chmod after bind would leave a moment in which other users could connect.
    before = os.umask(SOCKET_UMASK)
    try:
        listener.bind(str(path))
    except OSError:
        listener.close()
        raise
    finally:
        os.umask(before)
    if gid is not None:
        os.chown(path, -1, gid)
    listener.listen(BACKLOG)
    return listener


def _remove_stale(path: Path) -> None:
    try:
        found = path.lstat()
    except FileNotFoundError:
        return
    owners = (os.geteuid(), 0, path.parent.stat().st_uid)
    if not stat.S_ISSOCK(found.st_mode) or found.st_uid not in owners:
        what = f"{path} exists and is not a socket owned by this daemon"
        raise SocketPathError(f"{what}; inspect it and remove it manually")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as probe:
        # EAGAIN: a process listens there, and its backlog is full.
        if probe.connect_ex(str(path)) in (0, errno.EAGAIN):
            what = f"another daemon serves {path}"
            raise SocketPathError(f"{what}; stop it first, or give this one its own run_dir")
    path.unlink()
