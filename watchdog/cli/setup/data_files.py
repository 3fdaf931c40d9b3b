"""Finds directories and stored files that would keep the daemon from starting. Writes nothing.

The daemon tests the same again when it opens them, because they may change in between.
"""

import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from watchdog.cli.members.stored import FILE_NAME
from watchdog.config.errors import OptionProblem
from watchdog.guardian import directories, ledger
from watchdog.guardian.programs.users import Account
from watchdog.plan.model import NodePlan

DATA_DIR: Final = ("cluster", "data_dir")
KINDS: Final = {stat.S_IFDIR: "a directory", stat.S_IFIFO: "a fifo", stat.S_IFSOCK: "a socket"}


def directory_problem(option: str, directory: str, *, must_write: bool) -> OptionProblem | None:
    """Report if `directory` is a file or below one, or (with `must_write`) mounted read-only."""
    path = Path(directory)
    existing = next(place for place in (path, *path.parents) if os.access(place, os.F_OK))
    if not existing.is_dir():
        hint = f"move the existing file away, or set [cluster] {option}"
        return OptionProblem(("cluster", option), f"{existing} is not a directory", "", hint)
    if must_write and os.statvfs(existing).f_flag & os.ST_RDONLY:
        what = f"cannot write to {directory}: the file system is read-only"
        hint = "remount it read-write; in a systemd unit, add the directory to ReadWritePaths="
        return OptionProblem(("cluster", option), what, "", hint)
    return None


def state_problem(data_dir: str, account: Account | None) -> OptionProblem | None:
    """Report if the node process, running as `account`, would refuse its state file."""
    path = Path(data_dir, FILE_NAME)
    found = _status(path)
    if found is None:
        return None
    mode, uid = stat.S_IMODE(found.st_mode), account.uid if account else os.geteuid()
    if stat.S_ISLNK(found.st_mode):
        what, hint = "is a symbolic link", "put the file itself there"
    elif not stat.S_ISREG(found.st_mode):
        kind = KINDS.get(stat.S_IFMT(found.st_mode), "a device")
        what, hint = f"is {kind}, not a file", "move it away"
    elif found.st_uid not in (uid, os.geteuid()) and path.parent.stat().st_uid == uid:
        # The daemon changes the owner of its own files, and of all files with their directory.
        what, hint = f"belongs to uid {found.st_uid}, not to uid {uid}", f"chown {uid} {path}"
    elif mode & 0o077:
        what, hint = f"has mode {mode:04o}, so others could change it", f"chmod 600 {path}"
    else:
        return None
    return OptionProblem(DATA_DIR, f"{path} {what}", "", hint)


def ledger_problem(node: NodePlan) -> OptionProblem | None:
    """Report if the daemon, run as this user, would reject the file that stores its last epoch."""
    try:
        ledger.LedgerFile(node.data_dir, node.cluster_id, node.name).verify()
    except ledger.LedgerError as error:
        return OptionProblem(DATA_DIR, str(error))
    return None


def lock_problems(node: NodePlan) -> Iterator[OptionProblem]:
    for option, path in (
        ("data_dir", Path(node.data_dir, directories.GUARDIAN_LOCK)),
        ("data_dir", Path(node.data_dir, directories.NODE_LOCK)),
        ("run_dir", Path(node.run_dir, directories.RUN_LOCK)),
    ):
        found = _status(path)
        if found and stat.S_IFMT(found.st_mode) in (stat.S_IFDIR, stat.S_IFLNK, stat.S_IFSOCK):
            what = f"cannot open the lock {path}: it is not a regular file"
            yield OptionProblem(("cluster", option), what, "", "move away what is there")


def socket_problem(node: NodePlan) -> OptionProblem | None:
    found = _status(Path(node.ipc.path))
    if found is None or stat.S_ISSOCK(found.st_mode):
        return None
    what = f"{node.ipc.path} exists and is not a socket"
    return OptionProblem(("cluster", "run_dir"), what, "", "inspect it and remove it manually")


def _status(path: Path) -> os.stat_result | None:
    try:
        return path.lstat()
    except OSError:
        return None
