"""Prepares and locks the data and run directories, so that only one guardian uses them.

The guardian creates them, because the node process lacks the privileges. The data directory is
private (0700), and the run directory is searchable by the IPC group (0750). Both belong to the node
process's user. The set-group-ID bit gives the control socket the directory's group; the node
process is not in that group, so it could not chgrp the socket itself.

The *run record* is a file by which the next guardian recognizes the orphans of a dead one. No
process is killed because of its pid or path alone. The record's file name is derived from the data
directory, and its reader holds that directory's lock. The record is ignored while its writer is
alive. Only processes that inherited the record's mark are killed.

The locks allow one guardian per directory, and one node process. An flock is held until its last
descriptor is closed. So `guardian.lock` is held while the guardian lives. The node process and the
sentinel inherit `node.lock`, so it is held while either lives. If only `node.lock` is held, a dead
guardian has left processes behind. They are identified by the mark that it recorded, never by pid
or path alone, and are killed. Its sentinel may still be cleaning up, and is killed only if it takes
too long.

The *sentinel* is the process that releases VIPs and resources if the guardian fails. The *mark* is
a random number that all descendants of a guardian inherit.
"""

import contextlib
import fcntl
import grp
import os
import socket
import stat
import struct
from collections.abc import Iterable
from typing import Final, NamedTuple

from watchdog.authkey import RING_FILE
from watchdog.guardian.network.vip import identity_of
from watchdog.guardian.programs import orphans, processes
from watchdog.guardian.programs.users import Account
from watchdog.plan.model import NodePlan, VipPlan
from watchdog.system import file_checks
from watchdog.system.digest import sha256
from watchdog.timing import clock

DATA_MODE: Final = 0o700
RUN_MODE: Final = 0o750
SHARED_MODE: Final = 0o2750
STATE: Final = "state"
"""The node process's state file, without which it cannot start."""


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
        # Without access to the key ring, the node process would revert to an old authkey.
        for name in (STATE, RING_FILE):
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
    """Restore the ownership of both directories and of the control socket.

    Raises DirectoryError or OSError.
    """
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


# --- the run record

LEGACY_RECORD: Final = "sentinel"
"""The name of the run record in release 0.1.0."""
RECORD_SIZE_MAX: Final = 4096


class RunRecord(NamedTuple):
    """Identifies a guardian and its sentinel (0 if none), each by pid and start time.

    `mark` is the number that all descendants of that guardian inherit.
    """

    mark: int
    guardian: int
    guardian_start: int
    sentinel: int
    sentinel_start: int


def run_record_path(run_dir: str, data_dir: str) -> str:
    return os.path.join(run_dir, f"guardian.{tag_of(data_dir)}")


def write_run_record(run_dir: str, data_dir: str, mark: int, sentinel: int) -> None:
    """Store this guardian's `RunRecord`; `sentinel` is a pid, or 0. Raises OSError."""
    numbers = [mark]
    for pid in (os.getpid(), sentinel):
        found = processes.stat_of(pid) if pid else None
        numbers += [pid, found.start] if found else [0, 0]
    path = run_record_path(run_dir, data_dir)
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW | os.O_CLOEXEC
    fd = os.open(path + ".new", flags, 0o600)
    try:
        os.write(fd, (" ".join(map(str, numbers)) + "\n").encode())
    finally:
        os.close(fd)
    os.rename(path + ".new", path)


def read_run_record(run_dir: str, data_dir: str) -> RunRecord | None:
    """Return the record of the previous guardian; None if there is none, or it still runs.

    The caller must hold `guardian.lock`.
    """
    numbers = _numbers(run_record_path(run_dir, data_dir), len(RunRecord._fields))
    if not numbers:
        return _read_legacy(run_dir)
    record = RunRecord(*numbers)
    return None if processes.is_alive(record.guardian, record.guardian_start) else record


def running_legacy_guardian(run_dir: str) -> int:
    """Return the pid of a running guardian of version 0.1.0, which locks no run directory, or 0."""
    numbers = _numbers(os.path.join(run_dir, LEGACY_RECORD), 3)
    if not numbers:
        return 0
    pid, start, mark = numbers
    found = processes.stat_of(pid)
    # The guardian is the sentinel's parent. If it has died, the new parent lacks the mark.
    is_there = found and found.start == start and processes.is_marked(found.parent, mark)
    return found.parent if found and is_there else 0


def _read_legacy(run_dir: str) -> RunRecord | None:
    numbers = _numbers(os.path.join(run_dir, LEGACY_RECORD), 3)
    if not numbers or running_legacy_guardian(run_dir):
        return None
    pid, start, mark = numbers
    with contextlib.suppress(OSError):
        os.unlink(os.path.join(run_dir, LEGACY_RECORD))
    return RunRecord(mark, 0, 0, pid, start)


def _numbers(path: str, count: int) -> list[int]:
    """Return the `count` integers in the file `path`, or [] if it is invalid or untrusted."""
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
    try:
        fd = os.open(path, flags)
    except OSError:
        return []
    try:
        # The node process can write to this directory, but must not choose what is killed.
        if os.fstat(fd).st_uid != os.geteuid():
            return []
        parts = os.read(fd, RECORD_SIZE_MAX).decode("ascii", "replace").split()
    except OSError:
        return []
    finally:
        os.close(fd)
    is_valid = len(parts) == count and all(word.isascii() and word.isdigit() for word in parts)
    return [int(word) for word in parts] if is_valid else []


# --- locks

GUARDIAN_LOCK: Final = "guardian.lock"
NODE_LOCK: Final = "node.lock"
RUN_LOCK: Final = "guardian.run.lock"
WAIT_S: Final = 0.01
WAITS_MAX: Final = 500
SENTINEL_WAITS: Final = 100
"""The number of attempts to take `node.lock` before a dead guardian's sentinel is killed. That is
safe, because the new guardian has already removed the VIPs."""
OWNER_SIZE_MAX: Final = 4096
DRAINED_MAX: Final = 16
"""Maximum number of connections dropped per call. The listen backlog holds 128."""
_CREDENTIALS: Final = struct.Struct("3i")
"""The layout of SO_PEERCRED: pid, uid and gid (unix(7))."""


class LockedError(Exception):
    """A lock is held by another process. The message names it and gives the remedy."""


def take_guardian_lock(data_dir: str) -> int:
    """Lock the data directory, and return the close-on-exec descriptor. Raises LockedError."""
    path = os.path.join(data_dir, GUARDIAN_LOCK)
    fd = _open(path, "data_dir")
    if not _try_lock(fd):
        owner = os.pread(fd, 32, 0).decode("ascii", "replace").strip() or "unknown"
        os.close(fd)
        raise LockedError(
            f"another quorumdog runs with this data directory: pid {owner} holds {path}; "
            f"stop it first. A second cluster on this machine needs a configuration of its own: "
            f"`quorumdog init --name NAME` writes it"
        )
    _write_owner(fd, str(os.getpid()))
    return fd


def _write_owner(fd: int, owner: str) -> None:
    """Write the owner's pid into the lock file, for the error message of a second guardian."""
    name = f"{owner}\n".encode()
    try:
        # Writing before truncating reuses the old blocks, so it works on a full disk.
        os.pwrite(fd, name, 0)
        os.ftruncate(fd, len(name))
    except OSError:
        with contextlib.suppress(OSError):
            os.ftruncate(fd, 0)


def is_running(data_dir: str) -> bool:
    """Return True if a guardian holds the lock of this data directory; False if unknown."""
    return is_held(data_dir, GUARDIAN_LOCK)


def is_held(directory: str, name: str) -> bool:
    """Return True if a process holds this lock file exclusively; False if unknown."""
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
    try:
        fd = os.open(os.path.join(directory, name), flags)
    except OSError:
        return False
    try:
        return not _try_lock(fd, fcntl.LOCK_SH)
    finally:
        os.close(fd)


def take_run_lock(run_dir: str, data_dir: str, *, is_shared: bool) -> int:
    """Lock the run directory, and return the close-on-exec descriptor. Raises LockedError.

    `is_shared` lets guardians without VIPs and hooks, such as witnesses, share the directory.
    """
    path = os.path.join(run_dir, RUN_LOCK)
    fd = _open(path, "run_dir")
    if not _try_lock(fd, fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX):
        owner = os.pread(fd, OWNER_SIZE_MAX, 0).decode("utf-8", "replace").strip()
        os.close(fd)
        raise _run_dir_taken(run_dir, owner or "unknown")
    earlier = running_legacy_guardian(run_dir)
    if earlier:
        os.close(fd)
        raise _run_dir_taken(run_dir, str(earlier))
    _write_owner(fd, f"{os.getpid()} with cluster.data_dir {data_dir}")
    return fd


def _run_dir_taken(run_dir: str, owner: str) -> LockedError:
    return LockedError(
        f"another quorumdog runs with this run directory: {run_dir} is used by pid {owner}; "
        f"give this node another cluster.run_dir (`quorumdog init --name NAME` writes a "
        f"configuration that works beside another one), or stop the other one"
    )


def reserve_vips(vips: Iterable[VipPlan]) -> list[socket.socket]:
    """Reserve each VIP for this guardian. Raises LockedError if another guardian has one.

    Otherwise a guardian with other directories would remove a live VIP as a leftover. The
    reservation is an abstract socket name: it is scoped to the network namespace and freed at exit.
    Any user can bind such a name, so it counts only if the listener has the guardian's uid.
    """
    reserved = []
    for vip in vips:
        one = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        reserved.append(one)
        try:
            one.setblocking(False)
            one.bind(name_of(vip))
            one.listen()
        except OSError:
            if is_reserved(vip):
                for other in reserved:
                    other.close()
                raise vip_taken(vip) from None
    return reserved


def vip_taken(vip: VipPlan) -> LockedError:
    return LockedError(
        f"another quorumdog on this machine has the VIP {vip.address} "
        f"([vip.{vip.name}]): stop it first, or give this cluster a VIP of its own"
    )


def name_of(vip: VipPlan) -> str:
    """Return the abstract socket name that reserves `vip`."""
    return f"\0quorumdog-vip-{identity_of(vip)}"


def is_reserved(vip: VipPlan) -> bool:
    """Return True if a running guardian, including this one, has reserved the VIP."""
    return _owner_of(name_of(vip)) == os.geteuid()


def drain_connections(reserved: Iterable[socket.socket]) -> None:
    """Accept and close pending connections on the reservation sockets. Call once a second.

    A service manager restarts a refused guardian every second, and each attempt queues a
    connection. With a full backlog, the next attempt could not see that the VIP is reserved.
    """
    for one in reserved:
        for _ in range(DRAINED_MAX):
            try:
                one.accept()[0].close()
            except OSError:
                break


def _owner_of(name: str) -> int | None:
    """Return the uid that listens on the abstract socket `name`, or None."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as client:
        client.setblocking(False)
        try:
            client.connect(name)
        except OSError:
            return None
        credentials = client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    return int(_CREDENTIALS.unpack(credentials)[1])


def take_node_lock(data_dir: str, run_dir: str, inherited: int = 0) -> tuple[int, list[int]]:
    """Take `node.lock`, killing a dead guardian's orphans. Return (descriptor, killed pids).

    `inherited` is the mark with which this process started. Processes with that mark are spared,
    because a hook of the dead guardian may have started this one. Raises LockedError if the lock is
    still held after 5 s.
    """
    path = os.path.join(data_dir, NODE_LOCK)
    fd = _open(path, "data_dir")
    record = read_run_record(run_dir, data_dir)
    killed: list[int] = []
    if not _try_lock(fd):
        if record:
            killed = orphans.kill_marked(record.mark, inherited, spared=record.sentinel)
        killed += _wait_for(fd, path, record)
    if record:
        # The old guardian and its sentinel are gone; kill their remaining processes.
        killed += orphans.kill_marked(record.mark, inherited)
    return fd, killed


def _wait_for(fd: int, path: str, record: RunRecord | None) -> list[int]:
    killed: list[int] = []
    for waits in range(WAITS_MAX):
        if _try_lock(fd):
            return killed
        if waits == SENTINEL_WAITS and record:
            is_killed = processes.kill(record.sentinel, record.sentinel_start)
            killed = [record.sentinel] if is_killed else []
        clock.pause(WAIT_S)
    os.close(fd)
    raise LockedError(
        f"a node process of an earlier quorumdog still runs and holds {path}; "
        f"find it with `fuser {path}` and kill it"
    )


def _open(path: str, setting: str) -> int:
    flags = os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
    try:
        return os.open(path, flags, 0o600)
    except OSError as error:
        way = (
            f"it must be a plain file of this service, in a directory of uid {os.geteuid()}: move "
            f"away what is there, or set another cluster.{setting}"
        )
        why = f"{error.strerror}; {file_checks.remedy(error, way)}"
        raise LockedError(f"cannot open the lock {path}: {why}") from None


def _try_lock(fd: int, kind: int = fcntl.LOCK_EX) -> bool:
    try:
        fcntl.flock(fd, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
