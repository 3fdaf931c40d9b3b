"""Locks that allow one guardian per data directory and run directory, and one node process.

An flock is held until its last descriptor is closed. So `guardian.lock` is held while the guardian
lives. The node process and the backup (sentinel) process inherit `node.lock`, so it is held while
either lives. If only `node.lock` is held, a dead guardian has left processes behind. They are
identified by the tag that it recorded, never by pid or path alone, and are killed. Its backup
process may still be cleaning up, and is killed only if it takes too long.
"""

import contextlib
import fcntl
import os
import socket
import struct
from collections.abc import Iterable
from typing import Final

from watchdog.guardian.network.vip import identity_of
from watchdog.guardian.programs import orphans, processes, run_record
from watchdog.plan.model import VipPlan
from watchdog.system import file_checks
from watchdog.timing import clock

GUARDIAN_LOCK: Final = "guardian.lock"
NODE_LOCK: Final = "node.lock"
RUN_LOCK: Final = "guardian.run.lock"
WAIT_S: Final = 0.01
WAITS_MAX: Final = 500
SENTINEL_WAITS: Final = 100
"""Polls before a dead guardian's backup process is killed. The VIPs are already removed by then."""
OWNER_SIZE_MAX: Final = 4096
DRAINED_MAX: Final = 16
"""Maximum number of connections dropped per call. The listen backlog holds 128."""
_CREDENTIALS: Final = struct.Struct("3i")
"""pid, uid, gid (SO_PEERCRED, unix(7))."""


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
    earlier = run_record.running_legacy_guardian(run_dir)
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

    `inherited` is this process's initial tag (see `marks`); processes with that tag are spared.
    Raises LockedError if the lock is still held after 5 s.
    """
    path = os.path.join(data_dir, NODE_LOCK)
    fd = _open(path, "data_dir")
    note = run_record.read(run_dir, data_dir)
    killed: list[int] = []
    if not _try_lock(fd):
        if note:
            killed = orphans.kill_marked(note.mark, inherited, spared=note.sentinel)
        killed += _wait_for(fd, path, note)
    if note:
        # The old guardian and its sentinel are gone; kill their remaining processes.
        killed += orphans.kill_marked(note.mark, inherited)
    return fd, killed


def _wait_for(fd: int, path: str, note: run_record.RunRecord | None) -> list[int]:
    killed: list[int] = []
    for waits in range(WAITS_MAX):
        if _try_lock(fd):
            return killed
        if waits == SENTINEL_WAITS and note:
            is_killed = processes.kill(note.sentinel, note.sentinel_start)
            killed = [note.sentinel] if is_killed else []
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
