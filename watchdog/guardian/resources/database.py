"""Kills a PostgreSQL server immediately: postmaster, backends and the programs they started.

The server is identified in advance, so killing needs no disk access and never hits a reused pid. If
the server has its own cgroup, the kernel kills everything in one step. Otherwise the postmaster
gets SIGSTOP first, and the other processes are found by their parent or their working directory.

Every server process is attached to a shared memory segment that its postmaster created. So the
segment shows whether a process survives, even after the postmaster has died. While one does, no
other server can start in the data directory, so a server that was started later is never killed.
The segment of another IPC namespace (`PrivateIPC=`, containers) is not listed. So unless it has
been seen, the backends are also looked for in the process table.

A process that waits for a hung disk does not exit. It counts as dead once it is seen in
uninterruptible sleep with SIGKILL pending: the kernel acts on that signal before it returns to user
mode, so the process makes no further system call, and acknowledging a commit would need one.
docs/internals/postgresql.md has the whole argument.

If anything that this evidence needs cannot be read, the server counts as running.
"""

import contextlib
import errno
import os
import signal
from collections.abc import Iterator
from typing import Final, NamedTuple, Self

from watchdog.guardian import scheduling
from watchdog.guardian.programs import processes
from watchdog.guardian.programs.processes import own_cgroup_path
from watchdog.observation import Unknown, unreadable
from watchdog.system import libc, procfs, tcp_sockets
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND

TICKS: Final = os.sysconf("SC_CLK_TCK")
TEXT_SIZE_MAX: Final = 1024
MEMBERS_CHECKED_MAX: Final = 1000
SEARCH_GAP_NS: Final = 50 * MS
SEGMENTS: Final = "/proc/sysvipc/shm"
SEPARATOR: Final = "\t"


class ServerIdentity(NamedTuple):
    """Identifies one running PostgreSQL server, safely against pid reuse and reboots."""

    boot: str
    pid: int
    start: int
    """The postmaster's start time, in clock ticks since boot."""
    uid: int
    gid: int
    group_id: int
    """Inode number of the server's cgroup; the kernel never reuses it."""
    group: str
    """Path of the server's dedicated cgroup; empty if it has none."""
    directory: str
    """The postmaster's working directory, which is the data directory; empty if unknown."""

    @property
    def text(self) -> str:
        """The identity as one line of text; empty if a path is too long or not printable."""
        text = SEPARATOR.join(map(str, self))
        is_clean = text.replace(SEPARATOR, " ").isprintable()
        is_whole = text.count(SEPARATOR) == len(self) - 1
        return text if is_clean and is_whole and len(text.encode()) <= TEXT_SIZE_MAX else ""


def read(text: str) -> ServerIdentity | None:
    """Parse a serialized identity. Return None if it is invalid or from a previous boot."""
    parts = text.split(SEPARATOR)
    if len(parts) != len(ServerIdentity._fields) or parts[0] != processes.boot_id():
        return None
    boot, *numbers, group, directory = parts
    if not all(word.isascii() and word.isdigit() for word in numbers):
        return None
    pid, start, uid, gid, group_id = map(int, numbers)
    return ServerIdentity(boot, pid, start, uid, gid, group_id, group, directory)


def identify(pid: int, owner: int, *, is_alone: bool) -> ServerIdentity:
    """Return the identity of the server whose postmaster is `pid`. Raises OSError.

    The process must belong to uid `owner`, unless that is 0. `is_alone` means that its cgroup holds
    nothing else and may be killed.
    """
    found = processes.checked_stat_of(pid)
    if found is None:
        raise ProcessLookupError(0, f"there is no process {pid}")
    status = os.stat(f"/proc/{pid}")
    if owner not in (0, status.st_uid):
        raise PermissionError(0, f"process {pid} belongs to uid {status.st_uid}, not to {owner}")
    group, group_id = _own_group(pid, status.st_uid) if is_alone else ("", 0)
    directory = _link(pid)
    if not directory and not group:  # without CAP_SYS_PTRACE, only the owner can read the link
        with libc.as_user(status.st_uid, status.st_gid):
            directory = _link(pid)
    again = processes.checked_stat_of(pid)
    if again is None or again.start != found.start:
        raise ProcessLookupError(0, f"process {pid} has ended")
    ids = status.st_uid, status.st_gid, group_id
    return ServerIdentity(processes.boot_id(), pid, found.start, *ids, group, directory)


def ports_of(pid: int) -> tuple[int, ...] | Unknown:
    """Return the TCP ports on which the postmaster `pid` listens, without disk access."""
    try:
        try:
            files, namespace = _open_files(pid)
        except PermissionError:  # without CAP_SYS_PTRACE, only the owner can read the links
            status = os.stat(f"/proc/{pid}")
            with libc.as_user(status.st_uid, status.st_gid):
                files, namespace = _open_files(pid)
        if namespace != os.readlink("/proc/thread-self/ns/net"):
            return Unknown(f"the ports of process {pid}", "it is in another network namespace")
        return tuple(sorted(tcp_sockets.listening_ports(files)))
    except OSError as error:
        with contextlib.suppress(OSError):
            found = processes.checked_stat_of(pid)
            if found is None or found.flags & procfs.PF_EXITING:
                return ()
        return unreadable(error.filename or "the listening sockets", error)


def ports_of_owner(pid: int) -> tuple[int, ...]:
    """Return all TCP ports of the user of `pid`, which needs no access to that process."""
    with contextlib.suppress(OSError):
        if uid := _owner_of(pid):  # PostgreSQL does not run as root
            return tuple(sorted(tcp_sockets.ports_of_user(uid)))
    return ()


def _open_files(pid: int) -> tuple[set[str], str]:
    """Return what a process has open, and its network namespace."""
    found = set()
    for name in os.listdir(f"/proc/{pid}/fd"):
        with contextlib.suppress(FileNotFoundError):
            found.add(os.readlink(f"/proc/{pid}/fd/{name}"))
    return found, os.readlink(f"/proc/{pid}/ns/net")


class ProcessKiller:
    """Kills one PostgreSQL server. Create it while the server runs, to open a pidfd."""

    def __init__(self, server: ServerIdentity) -> None:
        self._server = server
        self._pidfd = -1
        self._is_segment_listed = False
        with contextlib.suppress(OSError):  # `kill` tries again
            self._pidfd = processes.open_pidfd(server.pid, server.start)
            self._is_segment_listed = self._pidfd >= 0 and self._has_attached_segment
        self.unknown: Unknown | None = None
        """What the last `kill` could not read."""
        self._killed_at = 0
        """Time of the last kill in clock ticks since boot; 0 if there was none."""
        self._searched_ns = 0
        self._found: set[tuple[int, int]] = set()
        """The (pid, start time) of all processes that a search has found."""
        self._inspected_ns = 0
        self.blocked: list[int] = []
        """The pids of killed processes that are stuck in uninterruptible sleep. They count as dead,
        because they can never run their own code again."""

    @classmethod
    def of(cls, text: str) -> Self | None:
        """Return a killer for a serialized identity, or None if it is not valid on this boot."""
        server = read(text)
        return None if server is None else cls(server)

    @property
    def has_killed(self) -> bool:
        return self._killed_at > 0

    def close(self) -> None:
        if self._pidfd >= 0:
            os.close(self._pidfd)
            self._pidfd = -1

    def kill(self) -> str:
        """SIGKILL the server without waiting. Describe what may still run, or return "".

        Call it repeatedly until the result is "".
        """
        self.unknown = None
        try:
            left = "" if self.blocked else self._kill_remaining()
            now_ns = clock.boot_ns()
            self._inspected_ns = self._inspected_ns or now_ns
            if left and now_ns - self._inspected_ns >= SEARCH_GAP_NS:
                self._inspected_ns, self.blocked = now_ns, self._blocked_survivors()
        except OSError as error:
            self._searched_ns = 0  # a failed search must be repeated
            self.unknown = unreadable(error.filename or f"process {self._server.pid}", error)
            return f"the database server with pid {self._server.pid} ({self.unknown})"
        return "" if self.blocked else left

    def _blocked_survivors(self) -> list[int]:
        """Return the surviving pids if all are killed but stuck in the kernel; otherwise []."""
        server, blocked, attached = self._server, [], 0
        self._searched_ns = 0
        remaining = {(server.pid, server.start), *self._programs()}
        for pid, start in remaining:
            with scheduling.lowest_priority():
                is_killed = procfs.has_pending(pid, signal.SIGKILL)
            found = processes.checked_stat_of(pid)  # second, so that it sleeps with the signal set
            if found is None or found.start != start or found.state == "Z":
                continue
            if found.state != "D" or not (is_killed or found.flags & procfs.PF_EXITING):
                return []
            blocked.append(pid)
            attached += pid == server.pid or bool(found.flags & procfs.PF_FORKNOEXEC)
        # More attachments would belong to a backend that was not found, and so was not killed.
        is_complete = all(
            one.attached <= attached for one in _segments() if one.creator == server.pid
        )
        return sorted(blocked) if is_complete and {*self._unlisted_backends()} <= {*blocked} else []

    def _kill_remaining(self) -> str:
        if self._pidfd < 0:
            self._pidfd = processes.open_pidfd(self._server.pid, self._server.start)
        is_alive = self._pidfd >= 0 and not processes.has_exited(self._pidfd)
        if is_alive or self._is_attached:
            is_first, self._killed_at = not self._killed_at, _ticks()
            self._kill(is_alive=is_alive)
            if is_first and self._has_called_exit and not self._is_attached:
                self._killed_at = 0
                return ""  # the kernel is only freeing `shared_buffers`, which can take seconds
            return f"processes of the database server with pid {self._server.pid}"
        if not self._killed_at:
            return ""  # it shut down cleanly, or crashed entirely
        left = list(self._programs())
        for pid, start in left:
            processes.kill(pid, start)
        return "programs that the database server has started" if left else ""

    @property
    def _has_called_exit(self) -> bool:
        """True if the postmaster is exiting by itself. It never returns to user mode."""
        found = processes.checked_stat_of(self._server.pid)
        if found is None or found.start != self._server.start or found.threads > 1:
            return False
        return found.flags & (procfs.PF_EXITING | procfs.PF_SIGNALED) == procfs.PF_EXITING

    @property
    def _is_attached(self) -> bool:
        """True if a process is still attached to the postmaster's shared memory segment."""
        return self._has_attached_segment or any(self._unlisted_backends())

    def _unlisted_backends(self) -> Iterator[int]:
        """Yield the backends of a server whose segment is not listed, but none of a later server.

        A backend is forked without an exec, and leads a session. Its parent is the postmaster, or
        after that one's death a process outside the server.
        """
        if self._is_segment_listed:
            return
        if (pids := self._group_members()) is None:
            # Only an empty cgroup can be removed.
            pids = [] if self._server.group else self._pids_in_directory()
        for pid in pids:
            one = processes.checked_stat_of(pid)
            if one is None or one.session != pid or one.terminal:
                continue
            is_fork = one.flags & (procfs.PF_FORKNOEXEC | procfs.PF_EXITING) == procfs.PF_FORKNOEXEC
            is_child = self._pidfd >= 0 and one.parent == self._server.pid
            if is_fork and (is_child or one.parent not in pids):
                yield pid

    @property
    def _has_attached_segment(self) -> bool:
        server = self._server
        if not any(one.creator == server.pid and one.attached for one in _segments()):
            return False
        found = processes.checked_stat_of(server.pid)
        return found is None or found.start == server.start  # otherwise the pid was reused

    def _kill(self, *, is_alive: bool) -> None:
        directory = -1
        with contextlib.suppress(OSError):
            directory = self._open_group()
        if directory < 0:
            self._kill_tree(is_alive=is_alive)
            return
        try:
            # Kill the postmaster first: unlike cgroup.kill, that needs no contended kernel lock.
            if is_alive:
                libc.pidfd_send_signal(self._pidfd, signal.SIGKILL)
            processes.kill_cgroup(".", directory)
        except OSError:
            self._kill_tree(is_alive=is_alive)
        finally:
            os.close(directory)

    def _open_group(self) -> int:
        """Open the server's cgroup. Return -1 if it has none, or if the path was reused."""
        if not self._server.group:
            return -1
        try:
            fd = os.open(self._server.group, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        except FileNotFoundError:
            return -1
        if os.fstat(fd).st_ino == self._server.group_id:
            return fd
        os.close(fd)
        return -1

    def _kill_tree(self, *, is_alive: bool) -> None:
        """Kill a server that has no cgroup: each backend's process group, then the postmaster."""
        if is_alive:
            with contextlib.suppress(ProcessLookupError):  # it may exit at any moment
                libc.pidfd_send_signal(self._pidfd, signal.SIGSTOP)
                try:
                    # A stopped parent cannot reap its children, so their pids cannot be reused.
                    for child in procfs.checked_children(self._server.pid):
                        for kill in (os.killpg, os.kill):
                            with contextlib.suppress(ProcessLookupError):
                                kill(child, signal.SIGKILL)
                finally:
                    libc.pidfd_send_signal(self._pidfd, signal.SIGKILL)
            return
        for pid, start in self._search():
            processes.kill(pid, start)

    def _programs(self) -> Iterator[tuple[int, int]]:
        """Yield (pid, start time) of programs that the server started before it was killed."""
        if (members := self._group_members()) is None:
            yield from self._search()
            return
        for pid in members:
            known = processes.checked_stat_of(pid)
            if known and known.start <= self._killed_at:
                yield pid, known.start

    def _group_members(self) -> list[int] | None:
        if (directory := self._open_group()) < 0:
            return None
        try:
            return _members(directory)
        finally:
            os.close(directory)

    def _search(self) -> Iterator[tuple[int, int]]:
        """Yield (pid, start time) of the server's processes, found by their working directory.

        Processes with a terminal belong to an operator, and those started after the kill may belong
        to a new server. Both are skipped. A process that was found once is yielded until it has
        exited; new ones are looked for every SEARCH_GAP_NS.
        """
        now_ns = clock.boot_ns()
        if self._server.directory and now_ns - self._searched_ns >= SEARCH_GAP_NS:
            self._searched_ns = now_ns
            self._found.update(self._in_directory())
        for pid, start in self._found:
            known = processes.checked_stat_of(pid)
            if known and known.start == start and known.state != "Z":
                yield pid, start

    def _pids_in_directory(self) -> list[int]:
        server = self._server
        names = server.directory, f"{server.directory} (deleted)"
        with scheduling.lowest_priority():
            pids = [pid for pid in procfs.pids() if _owner_of(pid) == server.uid]
            with libc.as_user(server.uid, server.gid):
                return [pid for pid in pids if _link(pid) in names]

    def _in_directory(self) -> Iterator[tuple[int, int]]:
        for pid in self._pids_in_directory():
            known = processes.checked_stat_of(pid)
            if known and known.start <= self._killed_at and not known.terminal:
                yield pid, known.start


# --- the shared memory


class _Segment(NamedTuple):
    creator: int
    attached: int


def _segments() -> Iterator[_Segment]:
    """Yield all System V shared memory segments; /proc lists them for every user."""
    lines = processes.read_text(SEGMENTS).splitlines()
    if not lines:  # even an empty list has a heading
        raise FileNotFoundError(errno.ENOENT, "it is missing or hidden", SEGMENTS)
    for line in lines[1:]:
        parts = line.split()
        yield _Segment(int(parts[4]), int(parts[6]))


# --- the cgroup


def _own_group(pid: int, uid: int) -> tuple[str, int]:
    """Return path and inode of `pid`'s cgroup if only `uid` has processes in it, else ("", 0)."""
    mount = procfs.find_cgroup_mount(processes.read_text("/proc/self/mountinfo"))
    path = own_cgroup_path(processes.read_text(f"/proc/{pid}/cgroup"))
    ours = own_cgroup_path(processes.read_text("/proc/self/cgroup"))
    if not mount or not path or ".." in path.split("/") or f"{ours}/".startswith(f"{path}/"):
        return "", 0
    place = os.path.join(mount, path)
    try:
        with os.scandir(place) as entries:
            if any(entry.is_dir(follow_symlinks=False) for entry in entries):
                return "", 0  # cgroup.kill would also kill the child cgroups
        fd = os.open(place, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except OSError:
        return "", 0
    try:
        members = _members(fd)
        owners = {_owner_of(member) for member in members[:MEMBERS_CHECKED_MAX]}
        is_own = pid in members and owners <= {uid, None}
        return (place, os.fstat(fd).st_ino) if is_own else ("", 0)
    finally:
        os.close(fd)


def _members(directory: int) -> list[int]:
    try:
        fd = os.open("cgroup.procs", os.O_RDONLY | os.O_CLOEXEC, dir_fd=directory)
        with open(fd) as file:
            return [int(line) for line in file.read().split()]
    except OSError as error:
        if error.errno in procfs.GONE:
            return []
        raise


# --- processes


def _owner_of(pid: int) -> int | None:
    try:
        return os.stat(f"/proc/{pid}").st_uid
    except (FileNotFoundError, ProcessLookupError):
        return None


def _link(pid: int) -> str:
    """Return the working directory of `pid`. Reading the link needs no disk access."""
    try:
        return os.readlink(f"/proc/{pid}/cwd")
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        # Such a process is not killed. If it is a backend, the shared memory still shows it.
        return ""


def _ticks() -> int:
    return clock.boot_ns() * TICKS // SECOND
