"""Looks up the users for the node process and the hooks, and checks their file access.

Privileges are dropped only if the user exists and can read the interpreter and the code. Otherwise
the process keeps the guardian's privileges and a warning is logged, because that is better than a
node that does not start.
"""

import grp
import os
import pwd
import stat
from typing import Final, NamedTuple

from watchdog.system import executables

SETPRIV: Final = ("/usr/bin/setpriv", "/bin/setpriv")
POSTGRES: Final = "postgres"
"""The future owner of a PostgreSQL data directory that has yet to be created or mounted."""


class Account(NamedTuple):
    name: str
    uid: int
    gid: int
    groups: tuple[int, ...]


def owner_of(place: str, also_in: str, default: str = "") -> Account | None:
    """Return the owner of path `place`, also in the group of path `also_in`; None if unknown.

    The user `default` stands in while `place` is missing or belongs to root.
    """
    try:
        is_unowned = default and not (os.path.exists(place) and os.stat(place).st_uid)
        name = default if is_unowned else pwd.getpwuid(os.stat(place).st_uid).pw_name
        group = os.stat(also_in).st_gid
    except (OSError, KeyError):
        return None
    account = find(name)
    return account and account._replace(groups=(*account.groups, group))


def find(name: str) -> Account | None:
    try:
        entry = pwd.getpwnam(name)
    except KeyError:
        return None
    groups = [group.gr_gid for group in grp.getgrall() if name in group.gr_mem]
    return Account(name, entry.pw_uid, entry.pw_gid, (entry.pw_gid, *groups))


def unreadable(account: Account, paths: list[str]) -> str:
    """Return the first file or directory that keeps `account` from reading `paths`, or ""."""
    for path in paths:
        real = os.path.realpath(path)
        wanted = 0o5 if stat.S_ISDIR(os.stat(real).st_mode) else 0o4
        place = _barrier(account, real, wanted)
        if place:
            return place
    return ""


def not_runnable(account: Account, path: str) -> str:
    """Return the file or directory that keeps `account` from executing `path`, or "".

    A path with an ACL is not reported, because its mode bits are not conclusive.
    """
    real = os.path.realpath(path)
    place = _barrier(account, real, 0o5 if executables.is_script(real) else 0o1)
    return "" if place and has_access_list(place) else place


def has_access_list(place: str) -> bool:
    """Return True if the path has an ACL, which may permit more than its mode shows."""
    try:
        return bool(os.getxattr(place, "system.posix_acl_access"))
    except OSError:
        return False


def _barrier(account: Account, real: str, wanted: int) -> str:
    """Return the first path, from the file upwards, whose mode denies access; "" if none."""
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
    """Return the path of the `setpriv` program, or "" if it is not installed."""
    return next((path for path in SETPRIV if os.access(path, os.X_OK)), "")


def prefix(
    account: Account,
    *,
    keeps_nothing: bool,
    dies_with_us: bool = False,
    has_extra_groups: bool = False,
    may_lock_memory: bool = False,
) -> list[str]:
    """Return the setpriv command prefix that runs a command as `account`.

    With `has_extra_groups`, use the groups in `account` instead of those in the user database.
    `may_lock_memory` exempts CAP_IPC_LOCK from `keeps_nothing`.
    """
    parts = [setpriv(), f"--reuid={account.uid}", f"--regid={account.gid}"]
    if has_extra_groups:
        parts.append(f"--groups={','.join(map(str, account.groups))}")
    else:
        parts.append("--init-groups")
    if keeps_nothing:
        kept = "-all,+ipc_lock" if may_lock_memory else "-all"
        parts += [f"--inh-caps={kept}", f"--bounding-set={kept}", "--no-new-privs"]
        parts += ["--ambient-caps=+ipc_lock"] * may_lock_memory
    if dies_with_us:
        parts.append("--pdeathsig=KILL")
    return [*parts, "--"]
