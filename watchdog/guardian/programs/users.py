"""The users who run the node process and the hooks, and whether they can read and run the files.

Privileges are dropped only if the user exists and can read the interpreter and the code. Otherwise
the process keeps the guardian's rights and the log says so, because a node that does not start is
worse.
"""

import grp
import os
import pwd
import stat
from typing import Final, NamedTuple

from watchdog.system import executables

SETPRIV: Final = ("/usr/bin/setpriv", "/bin/setpriv")


class Account(NamedTuple):
    """A user of this machine."""

    name: str
    uid: int
    gid: int
    groups: tuple[int, ...]


def owner_of(place: str, also_in: str) -> Account | None:
    """The owner of a file or directory, who is also in the group of `also_in`; None if unknown."""
    try:
        entry = pwd.getpwuid(os.stat(place).st_uid)
        group = os.stat(also_in).st_gid
    except (OSError, KeyError):
        return None
    account = find(entry.pw_name)
    return account and account._replace(groups=(*account.groups, group))


def find(name: str) -> Account | None:
    """The user of that name; None if there is none."""
    try:
        entry = pwd.getpwnam(name)
    except KeyError:
        return None
    groups = [group.gr_gid for group in grp.getgrall() if name in group.gr_mem]
    return Account(name, entry.pw_uid, entry.pw_gid, (entry.pw_gid, *groups))


def unreadable(account: Account, paths: list[str]) -> str:
    """The first of `paths` that the user cannot read; empty if it can read all."""
    for path in paths:
        real = os.path.realpath(path)
        wanted = 0o5 if stat.S_ISDIR(os.stat(real).st_mode) else 0o4
        place = _barrier(account, real, wanted)
        if place:
            return place
    return ""


def not_runnable(account: Account, path: str) -> str:
    """The file, or the directory above it, that stops the user from running a program; or empty.

    With access lists (ACLs) the modes are not reliable, so the result is empty.
    """
    real = os.path.realpath(path)
    place = _barrier(account, real, 0o5 if executables.is_script(real) else 0o1)
    return "" if place and has_access_list(place) else place


def has_access_list(place: str) -> bool:
    """True if an ACL may permit more than the mode shows."""
    try:
        return bool(os.getxattr(place, "system.posix_acl_access"))
    except OSError:
        return False


def _barrier(account: Account, real: str, wanted: int) -> str:
    """The first place, from the file up, that refuses. Directories need search permission only."""
    place = real
    while _has(account, os.stat(place), wanted):
        if place == "/":
            return ""
        place, wanted = os.path.dirname(place), 0o1
    return place


def _has(account: Account, status: os.stat_result, wanted: int) -> bool:
    if account.uid == 0:
        return True
    if status.st_uid == account.uid:
        granted = status.st_mode >> 6
    elif status.st_gid in account.groups:
        granted = status.st_mode >> 3
    else:
        granted = status.st_mode
    return granted & wanted == wanted


def setpriv() -> str:
    """Path of the program that drops privileges; empty if it is not installed."""
    return next((path for path in SETPRIV if os.access(path, os.X_OK)), "")


def prefix(
    account: Account,
    *,
    keeps_nothing: bool,
    dies_with_us: bool = False,
    has_extra_groups: bool = False,
) -> list[str]:
    """Words to put before a command, so that it runs as that user.

    `has_extra_groups`: in the groups of `account`, not in those that the system knows.
    """
    words = [setpriv(), f"--reuid={account.uid}", f"--regid={account.gid}"]
    if has_extra_groups:
        words.append(f"--groups={','.join(map(str, account.groups))}")
    else:
        words.append("--init-groups")
    if keeps_nothing:
        words += ["--inh-caps=-all", "--bounding-set=-all", "--no-new-privs"]
    if dies_with_us:
        words.append("--pdeathsig=KILL")
    return [*words, "--"]
