"""Remedies: what an operator can do when a file or directory cannot be written.

The advice depends on the errno, not on the file: a full disk needs free space, whatever was to be
written. So all processes give the same advice.
"""

import errno
from typing import Final

_REMEDIES: Final = {
    errno.ENOSPC: "free some space there (`df -h`; when it shows some, files: `df -i`)",
    errno.EDQUOT: "free some space there, or raise the quota",
    errno.EROFS: "the file system is read-only: `dmesg` may say why; make it writable",
    errno.EIO: "the disk has a fault: look at `dmesg`, or use another disk",
}


def remedy(error: OSError, otherwise: str) -> str:
    """The advice for `error` if the file system is the cause; `otherwise` for any other cause."""
    return _REMEDIES.get(error.errno or 0, otherwise)
