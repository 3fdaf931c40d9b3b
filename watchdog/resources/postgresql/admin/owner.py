"""Switches between root and the user who owns the data directory.

All work that does not need root is done as that user. A symlink in the data directory therefore
cannot trick root into accessing another user's files.
"""

import os
import pwd
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from typing import Any, Final

PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
ProgressCallback = Callable[[str], None]


class AdminError(Exception):
    """An admin job has failed. The message is shown to operators."""


class DataOwner:
    """The user who owns the data directory. Without root privileges, the current user is used."""

    def __init__(self, uid: int) -> None:
        """Raises AdminError if there is no such user."""
        try:
            entry = pwd.getpwuid(uid)
        except KeyError:
            raise AdminError(f"the data directory belongs to the unknown user {uid}") from None
        self.name, self.uid, self.gid = entry.pw_name, uid, entry.pw_gid
        self._groups = os.getgrouplist(entry.pw_name, entry.pw_gid)
        self._home = entry.pw_dir
        self._is_other = os.getuid() == 0 != uid

    def privileges(self) -> AbstractContextManager[None]:
        """Return a context in which the effective user and groups are those of this owner."""
        return _acting_as(self.uid, self.gid, self._groups) if self._is_other else nullcontext()

    def popen_args(self, extra: Mapping[str, str]) -> dict[str, Any]:
        """Return the arguments with which `subprocess` runs a program as this user."""
        args: dict[str, Any] = {"env": {"PATH": PATH, "HOME": self._home, **extra}, "umask": 0o077}
        if self._is_other:
            args |= {"user": self.uid, "group": self.gid, "extra_groups": self._groups}
        return args


def as_root() -> AbstractContextManager[None]:
    """Regain root privileges temporarily. Never use them on a path that the data owner controls."""
    return _acting_as(0, 0, []) if os.getuid() == 0 else nullcontext()


@contextmanager
def _acting_as(uid: int, gid: int, groups: list[int]) -> Iterator[None]:
    before = os.geteuid(), os.getegid(), os.getgroups()
    _become(uid, gid, groups)
    try:
        yield
    finally:
        _become(*before)


def _become(uid: int, gid: int, groups: list[int]) -> None:
    os.seteuid(0)
    os.setgroups(groups)
    os.setegid(gid)
    os.seteuid(uid)


def owner_of(data: Path) -> DataOwner:
    """Return PGDATA's owner. Raises AdminError for root, or a third user's symlink in the path."""
    uid = data.stat().st_uid
    if uid == 0:
        raise AdminError(f"{data} belongs to root, who may not run PostgreSQL")
    for part in (data, *data.parents):
        if part.is_symlink() and part.lstat().st_uid not in (0, uid):
            raise AdminError(f"{part} is a link to another user's data; set `data` to its target")
    return DataOwner(uid)
