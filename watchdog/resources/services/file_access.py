"""Judges who has access to an open file, by the owners and modes along its real path."""

import os
import pwd
import stat
from pathlib import Path


def is_protected(descriptor: int, path: Path) -> bool:
    """Return True if no other account can have changed the file, or where `path` leads."""
    owners = 0, os.geteuid(), os.lstat("/").st_uid
    return _real_path(descriptor) == path and all(
        x.st_uid in owners and (x.st_mode & stat.S_ISVTX or not x.st_mode & 0o022)
        for x in (os.fstat(descriptor), *map(os.lstat, path.parents))
    )


def is_readable(descriptor: int, user: str) -> bool:
    try:
        account = pwd.getpwnam(user)
    except KeyError:
        return False
    if account.pw_uid in (0, os.geteuid()):
        return True
    groups = os.getgrouplist(user, account.pw_gid)

    def allows(found: os.stat_result, bit: int) -> bool:
        shift = 6 if found.st_uid == account.pw_uid else 3 if found.st_gid in groups else 0
        return bool(found.st_mode >> shift & bit)

    directories = map(os.lstat, _real_path(descriptor).parents)
    return allows(os.fstat(descriptor), os.R_OK) and all(allows(x, os.X_OK) for x in directories)


def _real_path(descriptor: int) -> Path:
    return Path(f"/proc/self/fd/{descriptor}").readlink()
