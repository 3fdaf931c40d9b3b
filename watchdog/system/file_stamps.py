"""Detects changes of files from their metadata, without reading them.

A stamp follows symbolic links and includes the inode and the change time (ctime). So it also
changes when a file is renamed into place, a link is redirected, or the modification time is
preserved.
"""

import os
from collections.abc import Iterable


def stamps_of(paths: Iterable[str]) -> dict[str, str]:
    """Map each path to a string that changes whenever the file does. This may wait for a disk."""
    return {path: _stamp(path) for path in paths}


def _stamp(path: str) -> str:
    try:
        found = os.stat(path)
    except OSError as error:
        return f"errno {error.errno}"
    return (
        f"{found.st_dev} {found.st_ino} {found.st_mode} {found.st_uid} {found.st_gid} "
        f"{found.st_size} {found.st_mtime_ns} {found.st_ctime_ns}"
    )
