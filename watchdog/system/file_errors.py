"""Advice for operators after a failed write, chosen by errno and shared by all processes."""

import errno
from typing import Final

_REMEDIES: Final = {
    errno.ENOSPC: "free some space on that file system (check `df -h`, and `df -i` for inodes)",
    errno.EDQUOT: "free some space on that file system, or raise the quota",
    errno.EROFS: "the file system is read-only: check `dmesg`, then remount it read-write",
    errno.EIO: "the disk reported an I/O error: check `dmesg`, or use another disk",
}


def remedy(error: OSError, otherwise: str) -> str:
    """Return advice for `error` if the file system is its cause, and `otherwise` if not."""
    return _REMEDIES.get(error.errno or 0, otherwise)
