"""Locks: one guardian per data directory and per run directory, and one node process.

An flock lasts as long as the open file. So `guardian.lock` is held while the guardian lives, and
`node.lock` while the node process or the sentinel lives, because both inherit it. If `node.lock` is
held and `guardian.lock` is free, the processes of a dead guardian are left. They are recognised by
the mark that it wrote down, never by pid or path alone, and are killed. Its sentinel is still
cleaning up and then exits; it is killed only if it takes too long.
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
from watchdog.system import file_errors
from watchdog.timing import clock

GUARDIAN_LOCK: Final = "guardian.lock"
NODE_LOCK: Final = "node.lock"
RUN_LOCK: Final = "guardian.run.lock"
WAIT_S: Final = 0.01
WAITS_MAX: Final = 500
SENTINEL_WAITS: Final = 100
"""How many waits the old sentinel gets. By then this guardian has removed the VIPs itself."""
OWNER_SIZE_MAX: Final = 4096
ASKERS_MAX: Final = 16
"""Connections that are dropped at once. The queue has room for 128."""
_CREDENTIALS: Final = struct.Struct("3i")
"""pid, uid, gid (SO_PEERCRED, unix(7))."""


class LockedError(Exception):
    """The directory is locked. The text says by which process, and what to do."""


def take_guardian_lock(data_dir: str) -> int:
    """Descriptor of the held lock; children do not inherit it. Raises LockedError."""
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
        # In this order the old blocks are used again, so it works on a full disk.
        os.pwrite(fd, name, 0)
        os.ftruncate(fd, len(name))
    except OSError:
        with contextlib.suppress(OSError):
            os.ftruncate(fd, 0)


def is_running(data_dir: str) -> bool:
    """True if a guardian runs with this data directory. False if that cannot be checked."""
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
    try:
        fd = os.open(os.path.join(data_dir, GUARDIAN_LOCK), flags)
    except OSError:
        return False
    try:
        return not _try_lock(fd, fcntl.LOCK_SH)
    finally:
        os.close(fd)


def take_run_lock(run_dir: str, data_dir: str, *, is_shared: bool) -> int:
    """Descriptor of the held lock; children do not inherit it. Raises LockedError.

    `is_shared`: a guardian without VIPs and hooks, such as that of a witness, can share the
    directory with others like it.
    """
    path = os.path.join(run_dir, RUN_LOCK)
    fd = _open(path, "run_dir")
    if not _try_lock(fd, fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX):
        owner = os.pread(fd, OWNER_SIZE_MAX, 0).decode("utf-8", "replace").strip()
        os.close(fd)
        raise _run_dir_taken(run_dir, owner or "unknown")
    earlier = run_record.living_earlier(run_dir)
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
    """Reserve each VIP for this guardian. Raises LockedError if another one has it.

    Without this, a guardian with directories of its own would take the VIP of another one for a
    leftover of a dead guardian, and remove it.

    An abstract socket name belongs to a network namespace, as an address does, and is free again
    when the process ends. Every user may take such a name, so it counts only if a process with our
    own rights listens there.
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
    """The error for a VIP that another guardian has reserved."""
    return LockedError(
        f"another quorumdog on this machine has the VIP {vip.address} "
        f"([vip.{vip.name}]): stop it first, or give this cluster a VIP of its own"
    )


def name_of(vip: VipPlan) -> str:
    """The name of the socket that reserves a VIP."""
    return f"\0quorumdog-vip-{identity_of(vip)}"


def is_reserved(vip: VipPlan) -> bool:
    """True if a running guardian, also this one, has reserved the VIP."""
    return _owner_of(name_of(vip)) == os.geteuid()


def drop_askers(reserved: Iterable[socket.socket]) -> None:
    """Drop the connections of refused guardians. Call it about once a second; it never waits.

    A service manager starts a refused guardian again every second. Each start leaves a connection
    in the queue, and behind a full queue the next one could not see that the VIP is reserved.
    """
    for one in reserved:
        for _ in range(ASKERS_MAX):
            try:
                one.accept()[0].close()
            except OSError:
                break


def _owner_of(name: str) -> int | None:
    """The user of the process that listens there; None if there is none."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as asker:
        asker.setblocking(False)
        try:
            asker.connect(name)
        except OSError:
            return None
        credentials = asker.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    return int(_CREDENTIALS.unpack(credentials)[1])


def take_node_lock(data_dir: str, run_dir: str, inherited: int = 0) -> tuple[int, list[int]]:
    """Descriptor of the held lock, and the pids of orphans that were killed for it.

    `inherited`: the mark that this process was started with. Raises LockedError if another process
    holds the lock for longer than WAIT_S * WAITS_MAX.
    """
    path = os.path.join(data_dir, NODE_LOCK)
    fd = _open(path, "data_dir")
    note = run_record.read(run_dir, data_dir)
    killed: list[int] = []
    if not _try_lock(fd):
        if note:
            killed = orphans.end_marked(note.mark, inherited, spared=note.sentinel)
        killed += _wait_for(fd, path, note)
    if note:
        # The old guardian and its sentinel are gone: kill the processes that they have left.
        killed += orphans.end_marked(note.mark, inherited)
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
        f"find it with `fuser {path}` and end it"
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
        why = f"{error.strerror}; {file_errors.remedy(error, way)}"
        raise LockedError(f"cannot open the lock {path}: {why}") from None


def _try_lock(fd: int, kind: int = fcntl.LOCK_EX) -> bool:
    try:
        fcntl.flock(fd, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
