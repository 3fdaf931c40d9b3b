"""Opens state files that no other user may have written, without following a symbolic link."""

import errno
import os
import stat


def read_own(path: str, size_max: int) -> str:
    """Return a file's content, or "" if it is missing or others could have written it."""
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK)
    except OSError:
        return ""
    try:
        if _distrust_reason(os.fstat(fd)):
            return ""
        return os.pread(fd, size_max, 0).decode("utf-8", "replace").rstrip("\0")
    finally:
        os.close(fd)


def open_own(path: str) -> int:
    """Open or create a file that only this user may write. Raises OSError."""
    flags = os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK
    fd = os.open(path, flags, 0o600)
    problem = _distrust_reason(os.fstat(fd))
    if problem:
        os.close(fd)
        raise OSError(errno.EPERM, problem)
    return fd


def _distrust_reason(status: os.stat_result) -> str:
    """Return why a file may have been written by another user, or "" if it can be trusted."""
    if not stat.S_ISREG(status.st_mode):
        return "it is not a regular file; move it away"
    if status.st_uid != os.geteuid():
        owner, mine = status.st_uid, os.geteuid()
        return f"it belongs to uid {owner}, not to {mine}; verify the file, then chown it back"
    if status.st_mode & 0o022:
        mode = stat.S_IMODE(status.st_mode)
        return f"its mode {mode:04o} lets others change it; chmod 600 it, if it is what you expect"
    if status.st_nlink != 1:
        return (
            f"it has {status.st_nlink} hard links, so it may alias another file; remove this link"
        )
    return ""
