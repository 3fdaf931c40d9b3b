"""Lets root open a file only if another account could, by owners, modes and POSIX ACLs.

Asking the kernel would need a process with that account's groups, which would delay a failover.
"""

import errno
import grp
import os
import pwd
import stat
import struct
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Final, NamedTuple

READ: Final = os.O_RDONLY | os.O_NONBLOCK
ACL: Final = "system.posix_acl_access"
ACL_HEADER_SIZE: Final = 4
ACL_USER, ACL_GROUP_OBJ, ACL_GROUP = 2, 4, 8


class Credentials(NamedTuple):
    uid: int
    gids: Collection[int]


def credentials_of(user: str, groups: Iterable[str] = ()) -> Credentials | None:
    """Resolve names or numbers, and add the user's own groups. Return None if one is unknown."""
    try:
        account = pwd.getpwuid(int(user)) if user.isdecimal() else pwd.getpwnam(user)
        gids = [int(x) if x.isdecimal() else grp.getgrnam(x).gr_gid for x in groups]
    except KeyError:
        return None
    return Credentials(account.pw_uid, gids + os.getgrouplist(account.pw_name, account.pw_gid))


def is_protected(path: Path) -> bool:
    """Return True if no other account can change the file, or where `path` leads.

    The check goes downwards, so what has passed it stays in place. A link fails it by its mode.
    """
    owners = 0, os.geteuid(), os.lstat("/").st_uid
    return all(
        x.st_uid in owners
        and (not x.st_mode & 0o022 or (stat.S_ISDIR(x.st_mode) and x.st_mode & stat.S_ISVTX))
        for x in map(os.lstat, (*reversed(path.absolute().parents), path))
    )


def open_as(path: Path, who: Credentials) -> int | None:
    """Return a descriptor for reading; None if `who` would get none. Raises OSError.

    Each step is judged by its descriptor, so nothing can be swapped in between. The file is opened
    last, because opening a device can have effects.
    """
    place = os.open("/", os.O_PATH)
    try:
        for name in Path(os.path.realpath(path, strict=True)).parts[1:]:
            if not _allows(place, who, os.X_OK):
                return None
            parent, place = place, os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=place)
            os.close(parent)
        return os.open(f"/proc/self/fd/{place}", READ) if _allows(place, who, os.R_OK) else None
    finally:
        os.close(place)


def _allows(descriptor: int, who: Credentials, bit: int) -> bool:
    """The algorithm of acl(5). With an ACL, the group bits of the mode are its mask."""
    if who.uid in (0, os.geteuid()):
        return True
    found = os.fstat(descriptor)
    if found.st_uid == who.uid:
        return bool(found.st_mode >> 6 & bit)
    mask = found.st_mode >> 3 & 7
    entries = (mask and _acl(descriptor)) or [(ACL_GROUP_OBJ, mask, 0)]
    matches = [bits for tag, bits, uid in entries if (tag, uid) == (ACL_USER, who.uid)] or [
        bits
        for tag, bits, gid in entries
        if {ACL_GROUP_OBJ: found.st_gid, ACL_GROUP: gid}.get(tag) in who.gids
    ]
    return any(bits & mask & bit for bits in matches) if matches else bool(found.st_mode & bit)


def _acl(descriptor: int) -> list[tuple[int, ...]]:
    """Return the tag, permissions and ID of each entry."""
    try:
        value = os.getxattr(f"/proc/self/fd/{descriptor}", ACL)
    except OSError as error:
        if error.errno in (errno.ENODATA, errno.EOPNOTSUPP):
            return []
        raise
    return [*struct.iter_unpack("<HHI", value[ACL_HEADER_SIZE:])]
