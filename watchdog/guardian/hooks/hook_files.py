"""Checks that a hook's file is safe to run: only trusted users may be able to change it.

The file and all its parent directories must belong to root, the guardian's user or the hooks' user,
and must not be writable by others. Symbolic links are followed. A sticky directory may be writable,
because it protects its entries.
"""

import os
import shlex
import stat
from typing import NamedTuple

from watchdog.guardian.programs import users
from watchdog.system import executables


class HookRefusal(NamedTuple):
    """Why a hook cannot run: `what` is the problem, and `advice` and `command` are the remedy."""

    what: str
    advice: str = ""
    command: str = ""

    @property
    def text(self) -> str:
        advice = f"; {self.advice}" if self.advice else ""
        command = f" (`{self.command}`)" if self.command else ""
        return f"{self.what}{advice}{command}"


def problem(argv: tuple[str, ...], owners: set[int], account: users.Account | None = None) -> str:
    """Return a one-line explanation of why the hook cannot run, or ""."""
    found = refusal(argv, owners, account)
    return f"hook {argv[0]}: {found.text}" if found else ""


def refusal(
    argv: tuple[str, ...], owners: set[int], account: users.Account | None = None
) -> HookRefusal | None:
    """Return why the hook cannot run as `account`, or None. `owners` are the trusted uids."""
    path = argv[0]
    name = shlex.quote(path)
    if not os.path.isabs(path):
        return HookRefusal("must be an absolute path")
    try:
        real = os.path.realpath(path, strict=True)
        status = os.stat(real)
    except OSError as error:
        return HookRefusal(error.strerror or str(error), "put the file there or correct [hooks]")
    if not stat.S_ISREG(status.st_mode):
        return HookRefusal("is not a regular file")
    if status.st_mode & (stat.S_ISUID | stat.S_ISGID):
        return HookRefusal("is setuid or setgid", "remove that", f"chmod ug-s {name}")
    flaw = executables.flaw(real, through_shell=True)
    if flaw and flaw.is_fatal:
        return HookRefusal(flaw.what, flaw.hint)
    if not os.access(real, os.X_OK):
        return HookRefusal("is not executable", "", f"chmod +x {name}")
    barrier = users.not_runnable(account, real) if account else ""
    if account and barrier:
        return HookRefusal(f"{account.name} may not use {barrier}", f"see `ls -ld {barrier}`")
    return ownership_refusal(path, owners)


def ownership_refusal(path: str, owners: set[int]) -> HookRefusal | None:
    """Return how a user outside `owners` could change the existing file `path`, or None."""
    real = os.path.realpath(path)
    places = [real, *_parents(real), *_parents(path)]
    return next(filter(None, (_writable(place, path, owners) for place in places)), None)


def _parents(path: str) -> list[str]:
    found = []
    while path != "/":
        path = os.path.dirname(path)
        found.append(path)
    return found


def _writable(place: str, path: str, owners: set[int]) -> HookRefusal | None:
    status = os.stat(place)
    where = "" if place == path else f"{place} "
    if status.st_uid not in owners:
        what = f"{where}belongs to uid {status.st_uid}, who could change it"
        return HookRefusal(what, "chown it to root")
    is_protected = stat.S_ISDIR(status.st_mode) and status.st_mode & stat.S_ISVTX
    if status.st_mode & (stat.S_IWGRP | stat.S_IWOTH) and not is_protected:
        what = f"{where}is writable by others than its owner"
        return HookRefusal(what, "", f"chmod go-w {shlex.quote(place)}")
    return None
