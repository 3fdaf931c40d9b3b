"""Inspects the daemon's directories and stored files before it starts. Writes nothing.

This module reads the stored member list, and finds what would keep the daemon from starting. The
daemon tests the same again when it opens the files, because they may change in between.
"""

import os
import stat
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from watchdog.config.errors import OptionProblem
from watchdog.config.local.membership import Stored
from watchdog.core.members.membership import Membership
from watchdog.guardian import directories, ledger
from watchdog.guardian.programs.users import Account
from watchdog.plan.model import NodePlan
from watchdog.system import slot_format

FILE_NAME: Final = "state"


@dataclass(frozen=True, slots=True)
class StoredState:
    """Content of the state file; all fields are empty if nothing was stored yet."""

    members: Stored | None = None
    """(name, weight) of each stored member; None if there is no valid record of this node."""
    term: int = 0
    foreign: str = ""
    """An error message if the state file belongs to another node or cluster, otherwise ""."""
    hidden: str = ""
    """An error message if this user may not read the state file, otherwise ""."""
    listed: Membership | None = None
    """The full member list, which is stored once `quorumdog node` has been used."""
    unsupported: str = ""
    """An error message if this version cannot decode the record, otherwise ""."""
    is_unfinished: bool = False
    """Whether the members were accepted with --accept-membership, but are not in effect yet."""


def read_stored_state(plan: Mapping[str, Any]) -> StoredState:
    """Read the state file. A damaged one counts as empty: the node will recover from its peers."""
    file = Path(plan["data_dir"], FILE_NAME)
    try:
        raw = _read(file)
    except PermissionError:
        return StoredState(hidden=f"uid {os.geteuid()} may not read {file}")
    loaded = slot_format.choose(raw, bytes.fromhex(plan["cluster_id"]), plan["node"])
    if loaded.fault is slot_format.SlotDamage.FOREIGN:
        return StoredState(foreign=f"{file} is not this node's: {loaded.detail}")
    if loaded.payload is None:
        return StoredState()
    from watchdog.wire.record import RecordError, unpack_record  # slow to import

    try:
        record = unpack_record(loaded.payload)
    except RecordError as error:
        return StoredState(unsupported=f"{file} cannot be read by this version: {error}")
    if loaded.fault is not None:
        return StoredState()
    return StoredState(
        record.members or None,
        record.term,
        listed=record.membership,
        is_unfinished=bool(record.old_members),
    )


def _read(file: Path) -> bytes:
    """Return the contents of `file`, or b"" if it is not a regular file (a FIFO could block)."""
    try:
        opened = os.open(file, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    except PermissionError:
        raise
    except OSError:
        return b""
    try:
        is_file = stat.S_ISREG(os.fstat(opened).st_mode)
        return os.read(opened, slot_format.FILE_SIZE) if is_file else b""
    finally:
        os.close(opened)


DATA_DIR: Final = ("cluster", "data_dir")
KINDS: Final = {stat.S_IFDIR: "a directory", stat.S_IFIFO: "a fifo", stat.S_IFSOCK: "a socket"}


def directory_problem(option: str, directory: str, *, must_write: bool) -> OptionProblem | None:
    """Return a problem if `directory` cannot be used as the daemon's data or run directory.

    That is the case if it, or one of its parents, exists but is not a directory. With `must_write`,
    a read-only file system is a problem too.
    """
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
    """Return a problem if a daemon run by the current user would reject its ledger file.

    The ledger stores the last epoch: the number of the last period in which this node held the
    VIPs.
    """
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
