"""Creates the data and run directories, for which the node process lacks the privileges.

The data directory is private (0700), and the run directory is searchable by the IPC group (0750).
Both belong to the node process's user. The set-group-ID bit gives the control socket the
directory's group; the node process is not in that group, so it could not chgrp the socket itself.
"""

import grp
import os
import stat
from typing import Final

from watchdog.guardian.programs.users import Account
from watchdog.plan.model import NodePlan
from watchdog.system import file_checks
from watchdog.system.digest import sha256

DATA_MODE: Final = 0o700
RUN_MODE: Final = 0o750
SHARED_MODE: Final = 0o2750
STATE: Final = "state"
"""The node process's state file, without which it cannot start."""
KEYS: Final = "keys"
"""The key ring file. Without access to it, the node process would revert to an old authkey."""


class DirectoryError(Exception):
    """A directory cannot be used. The message gives its path, the cause and the remedy."""


def tag_of(data_dir: str) -> str:
    """Return the name suffix of this guardian's nftables tables, unique per network namespace."""
    return _digest(os.path.realpath(data_dir))


def group_tag_of(data_dir: str) -> str:
    """Return a suffix for the names of this guardian's cgroups that is unique on the host.

    It is derived from the device and inode of `data_dir`, which must exist. The path is not enough:
    containers may share a cgroup and have different data directories at the same path.
    """
    status = os.stat(data_dir)
    return _digest(f"{status.st_dev}:{status.st_ino}")


def _digest(text: str) -> str:
    return sha256(text.encode()).hex()[:12]


def make(path: str, mode: int) -> None:
    """Create a directory if it is missing, so that it can be locked. Raises DirectoryError."""
    try:
        os.makedirs(path, mode, exist_ok=True)
    except OSError as error:
        raise _unusable(path, error, os.geteuid()) from None


def prepare(path: str, mode: int, uid: int, gid: int) -> None:
    """Create a directory if needed, and set its owner and mode. Raises DirectoryError."""
    make(path, mode)
    try:
        status = os.stat(path)
        if (status.st_uid, status.st_gid) != (uid, gid):
            _chown_directory(path, uid, gid)
        if stat.S_IMODE(status.st_mode) != mode:
            os.chmod(path, mode)
        for name in (STATE, KEYS):
            _chown_state(os.path.join(path, name), uid, gid)
    except OSError as error:
        raise _unusable(path, error, uid) from None


def _unusable(path: str, error: OSError, uid: int) -> DirectoryError:
    way = f"make it for uid {uid}, or set another one (cluster.data_dir, cluster.run_dir)"
    why = f"{error.strerror}; {file_checks.remedy(error, way)}"
    return DirectoryError(f"cannot use the directory {path}: {why}")


def prepare_run(path: str, uid: int, gid: int, group: str) -> None:
    """Prepare the run directory, shared with `group` if one is given. Raises DirectoryError."""
    if not group:
        # Keep the setgid bit: a reload may add a group, and the unit forbids setting the bit again.
        make(path, RUN_MODE)
        return prepare(path, RUN_MODE | os.stat(path).st_mode & stat.S_ISGID, uid, gid)
    try:
        shared = grp.getgrnam(group).gr_gid
    except KeyError:
        raise DirectoryError(
            f"no group is called {group} on this machine ([ipc] group); "
            f"make it (`groupadd --system {group}`), or name another one"
        ) from None
    return prepare(path, SHARED_MODE, uid, shared)


def take_over(node: NodePlan, account: Account | None) -> None:
    """Prepare the data and run directories for the node process's user. Raises DirectoryError."""
    uid, gid = (account.uid, account.gid) if account else (os.geteuid(), os.getegid())
    prepare(node.data_dir, DATA_MODE, uid, gid)
    prepare_run(node.run_dir, uid, gid, node.ipc.group or "")


def take_back(node: NodePlan, account: Account | None) -> None:
    """Chown data and run directory and control socket again. Raises DirectoryError or OSError."""
    take_over(node, account)
    directory, found = os.stat(node.run_dir), os.lstat(node.ipc.path)
    if stat.S_ISSOCK(found.st_mode) and found.st_nlink == 1:
        os.chown(node.ipc.path, directory.st_uid, directory.st_gid, follow_symlinks=False)


def share(run_dir: str) -> None:
    """Set the setgid bit, so that new files inherit the run directory's group. Raises OSError."""
    if stat.S_IMODE(os.stat(run_dir).st_mode) != SHARED_MODE:
        os.chmod(run_dir, SHARED_MODE)


def _chown_directory(path: str, uid: int, gid: int) -> None:
    """Change the owner of a directory and its files, except the guardian's own files."""
    os.chown(path, uid, gid)
    with os.scandir(path) as entries:
        for entry in entries:
            status = entry.stat(follow_symlinks=False)
            is_ours = entry.name.startswith("guardian.")
            # A hard link could point to any other user's file.
            if stat.S_ISREG(status.st_mode) and status.st_nlink == 1 and not is_ours:
                os.chown(entry.path, uid, gid, follow_symlinks=False)


def _chown_state(path: str, uid: int, gid: int) -> None:
    """Chown a state file to the node's user, because an earlier run may have written it as root."""
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return
    try:
        status = os.fstat(fd)
        # A file of another user is refused later, with advice.
        was_ours = status.st_uid == os.geteuid() != uid
        if was_ours and stat.S_ISREG(status.st_mode) and status.st_nlink == 1:
            os.fchown(fd, uid, gid)
    finally:
        os.close(fd)
