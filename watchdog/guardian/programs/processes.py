"""Identifies, groups and kills other processes, through /proc, pidfds and cgroups.

Pids are reused, so a process is identified by (pid, start time). The pidfd is opened first, then
the start time is compared, and only then is the signal sent.

A guardian's descendants carry a number, the *mark*, so that the next guardian can find them.
Without a cgroup, only the parent chain shows what a hook has started, and the guardian's death
breaks that chain. So a random number is stored as the RLIMIT_LOCKS limit, which has had no effect
since Linux 2.6. The limit is inherited across exec and setsid, and raising it needs
CAP_SYS_RESOURCE.

A `HookGroup` holds the processes started by hooks or other child programs, to kill them together.
The group is a cgroup v2 where possible; that needs no controller and contains double-forking
daemons. Otherwise it consists of the guardian's descendants, and the guardian becomes a subreaper
to inherit orphans. A group counts as empty only when the kernel shows no process in it, not when
the signal was sent.
"""

import contextlib
import errno
import functools
import os
import re
import resource
import select
import signal
from collections.abc import Callable, Iterator
from typing import Final

from watchdog.guardian import scheduling
from watchdog.system import libc, procfs
from watchdog.timing import clock

# --- marks

RLIMIT_LOCKS: Final = 10
MARK_MIN: Final = 1 << 32
MARK_MAX: Final = 1 << 56
_MARK_LINE: Final = b"Max file locks"


def set_new_mark() -> int:
    """Give this process and its future children a random mark. Return it, or 0 on failure."""
    _, hard = resource.getrlimit(RLIMIT_LOCKS)
    ceiling = MARK_MAX if hard == resource.RLIM_INFINITY else min(hard, MARK_MAX)
    if ceiling <= MARK_MIN:
        return 0
    mark = MARK_MIN + int.from_bytes(os.urandom(8), "little") % (ceiling - MARK_MIN)
    try:
        resource.setrlimit(RLIMIT_LOCKS, (mark, mark))
    except (OSError, ValueError):
        return 0
    return mark


def own_mark() -> int:
    _, hard = resource.getrlimit(RLIMIT_LOCKS)
    return 0 if hard == resource.RLIM_INFINITY else hard


def mark_in(limits: bytes) -> int:
    """Return the mark in the text of /proc/PID/limits, or 0 if there is none."""
    for line in limits.splitlines():
        if line.startswith(_MARK_LINE):
            hard = line[len(_MARK_LINE) :].split()[1:2]
            return int(hard[0]) if hard and hard[0].isdigit() else 0
    return 0


def marked(mark: int) -> Iterator[int]:
    return (pid for pid in procfs.pids() if is_marked(pid, mark))


def is_marked(pid: int, mark: int) -> bool:
    return mark != 0 and mark_in(_limits_of(pid)) == mark


def _limits_of(pid: int) -> bytes:
    # Only `hidepid` denies access, and only to the processes of other users.
    with scheduling.lowest_priority(), contextlib.suppress(PermissionError):
        return procfs.checked_read(f"/proc/{pid}/limits")
    return b""


# --- single processes

IGNORED: Final = (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2)
"""Signals often sent to daemons, which must not kill a process. Only the guardian uses SIGHUP."""
OUR_SIGNALS: Final = (signal.SIGPIPE, signal.SIGTERM, signal.SIGINT, *IGNORED)
"""Signals that the guardian handles or ignores. They are reset to the default in its children."""


KEPT_OOM_SCORE: Final = 11
"""The oom_score_adj that identifies processes that may outlive the lease, such as a service started
by a restart command. It serves as a tag, because children inherit it."""
HELPER_OOM_SCORE: Final = 21
"""The oom_score_adj that identifies the guardian's first helper process (such as the health checks)
and its descendants. The second helper gets this value plus 1, and so on."""


def read_text(path: str) -> str:
    """Return the content of a file in /proc or a cgroup, or "" if it is gone. Raises OSError."""
    return procfs.checked_read(path).decode(errors="replace")


@functools.cache
def boot_id() -> str:
    return read_text("/proc/sys/kernel/random/boot_id").strip()


def stat_of(pid: int) -> procfs.ProcStat | None:
    """Read /proc/PID/stat, at low real-time priority to avoid a livelock if `pid` is exiting."""
    with scheduling.lowest_priority():
        return procfs.stat(pid)


def checked_stat_of(pid: int) -> procfs.ProcStat | None:
    """Like `stat_of`, but None proves that the process is gone. Raises OSError."""
    with scheduling.lowest_priority():
        return procfs.checked_stat(pid)


def kill_cgroup(path: str, dir_fd: int | None = None) -> None:
    """SIGKILL a cgroup's processes, even those being forked. Raises OSError before Linux 5.14."""
    with open(os.open(f"{path}/cgroup.kill", os.O_WRONLY, dir_fd=dir_fd), "wb", 0) as file:
        file.write(b"1")


def open_pidfd(pid: int, start: int) -> int:
    """Return a pidfd of the process with this pid and start time; -1 if gone. Raises OSError."""
    try:
        fd = libc.pidfd_open(pid)
    except OSError as error:
        if error.errno in (*procfs.GONE, errno.EINVAL):  # the latter: a thread has the pid now
            return -1
        raise
    with contextlib.ExitStack() as undo:
        undo.callback(os.close, fd)
        found = checked_stat_of(pid)
        if not found or found.start != start:
            return -1
        undo.pop_all()
    return fd


def kill(pid: int, start: int) -> bool:
    """SIGKILL the process with this pid and start time. Return True if the signal was sent."""
    with contextlib.suppress(OSError):
        if (fd := open_pidfd(pid, start)) >= 0:
            try:
                libc.pidfd_send_signal(fd, signal.SIGKILL)
            finally:
                os.close(fd)
            return True
    return False


def ensure_dead(pid: int, start: int) -> bool:
    """SIGKILL the process with this pid and start time. Return True once it is dead or a zombie."""
    kill(pid, start)
    return not is_alive(pid, start)


def is_alive(pid: int, start: int) -> bool:
    """Return False only if the process is known to have exited."""
    try:
        fd = open_pidfd(pid, start)
    except OSError:
        return True
    if fd < 0:
        return False
    try:
        return not has_exited(fd)
    finally:
        os.close(fd)


def has_exited(pidfd: int, wait_ms: int = 0) -> bool:
    """Return True if the process behind `pidfd` has exited, even if it is still a zombie."""
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    return bool(poll.poll(wait_ms))


def descendants(is_spared: Callable[[int], bool]) -> dict[int, int]:
    """Return {pid: start time} of our descendants, except the subtrees of spared children.

    Children that the guardian did not start, such as those of a container's entry script, must not
    be killed and are skipped too. They lack its mark.
    """
    ours = own_mark()
    families: dict[int, list[int]] = {}
    starts: dict[int, int] = {}
    for pid in procfs.pids():
        with contextlib.suppress(PermissionError):  # another user's process, under `hidepid`
            if found := checked_stat_of(pid):
                families.setdefault(found.parent, []).append(pid)
                starts[pid] = found.start
    result: dict[int, int] = {}
    waiting = [
        child
        for child in families.get(os.getpid(), [])
        if not is_spared(child) and (not ours or is_marked(child, ours))
    ]
    while waiting:
        pid = waiting.pop()
        if pid not in result:
            result[pid] = starts[pid]
            waiting += families.get(pid, [])
    return result


def oom_score_of(pid: int) -> int | None:
    """Return the oom_score_adj of `pid`, or None if it cannot be read.

    The guardian recognizes kinds of children by this value: it is inherited, and reading it never
    blocks.
    """
    try:
        with scheduling.lowest_priority(), open(f"/proc/{pid}/oom_score_adj") as file:
            return int(file.read())
    except OSError:
        return None


def set_oom_score(pid: int | str, score: int) -> None:
    """Set a process's oom_score_adj, best effort. Lowering it needs CAP_SYS_RESOURCE."""
    path = f"/proc/{pid}/oom_score_adj"
    with scheduling.lowest_priority(), contextlib.suppress(OSError), open(path, "w") as file:
        file.write(str(score))


# --- groups of processes

HOOKS_GROUP: Final = "quorumdog-hooks-"
"""Name prefix of the cgroup whose processes are killed when this node releases the VIPs."""
KEPT_GROUP: Final = "quorumdog-restart-"
"""Name prefix of the cgroups whose processes may outlive both the lease and the guardian."""
KILLS_MAX: Final = 100
REMOVALS_MAX: Final = 30
REMOVAL_PAUSE_S: Final = 0.01

Watch = Callable[[int, Callable[[], None], int], None]


def own_cgroup_path(cgroup: str) -> str:
    """Return the cgroup v2 path in the text of /proc/PID/cgroup, relative to the mount point."""
    for line in cgroup.splitlines():
        if line.startswith("0::"):
            return line[3:].strip("/")
    return ""


def _own_directory() -> str:
    """Return the directory of this process's cgroup; "" if cgroup2 is not mounted."""
    mount = procfs.find_cgroup_mount(read_text("/proc/self/mountinfo"))
    return mount and os.path.join(mount, own_cgroup_path(read_text("/proc/self/cgroup")))


def remove_cgroups(tag: str) -> None:
    """Remove the cgroups whose names end in `tag`, waiting briefly for killed processes to exit.

    A cgroup that still has processes stays. The caller must hold the lock on the data directory.
    Otherwise this could remove cgroups that the next guardian has just opened.
    """
    parent = _own_directory()
    # The services' tree has the same kind of name, but its empty directories are state.
    pattern = re.compile(rf"quorumdog-(?!services-).+-{re.escape(tag)}")
    for _ in range(REMOVALS_MAX):
        is_busy = False
        with contextlib.suppress(OSError):
            for name in filter(pattern.fullmatch, os.listdir(parent)):
                try:
                    os.rmdir(os.path.join(parent, name))
                except OSError as error:
                    is_busy |= error.errno == errno.EBUSY
        if not is_busy:
            return
        clock.pause(REMOVAL_PAUSE_S)


class HookGroup:
    """Processes that are killed together: a cgroup if possible, else the guardian's descendants.

    Without a cgroup, `is_spared(pid)` selects children to exclude, along with their descendants. If
    `is_used` is false, no cgroup is created, but one left by a previous guardian is opened.
    """

    def __init__(self, name: str, is_spared: Callable[[int], bool], *, is_used: bool) -> None:
        self.path = ""
        self._is_spared = is_spared
        self._events = -1
        parent = _own_directory()
        self._place = parent and os.path.join(parent, name)
        self._is_used = is_used
        if self._place:
            self._open(self._place, is_used)

    def use(self) -> None:
        """Create the cgroup if `is_used=False` had skipped that. Call `watch` again afterwards."""
        if self._place and not self.path and not self._is_used:
            self._open(self._place, is_used=True)
        self._is_used = True

    def _open(self, path: str, is_used: bool) -> None:
        try:
            if is_used:
                with contextlib.suppress(FileExistsError):
                    os.mkdir(path, 0o755)
            flags = os.O_RDONLY | os.O_CLOEXEC
            self._events = os.open(os.path.join(path, "cgroup.events"), flags)
        except OSError:
            return  # read-only or not delegated: the guardian becomes a subreaper instead
        self.path = path

    @property
    def join_file(self) -> str:
        """The file to which a process writes 0 to join the cgroup; /dev/null without a cgroup."""
        return os.path.join(self.path, "cgroup.procs") if self.path else "/dev/null"

    @property
    def is_empty(self) -> bool:
        if self.path:
            return b"populated 0" in os.pread(self._events, 4096, 0)
        return not descendants(self._is_spared)

    def kill_the_rest(self) -> bool:
        """SIGKILL the group's processes by scanning /proc. Return True if none was found."""
        found = descendants(self._is_spared)
        for pid, start in found.items():
            kill(pid, start)
        return not found

    def kill(self) -> None:
        """SIGKILL all members. They exit asynchronously; see `is_empty`."""
        if not self.path:
            self.kill_the_rest()
            return
        try:
            kill_cgroup(self.path)
        except OSError:
            self._kill_each()  # before Linux 5.14

    def _kill_each(self) -> None:
        for _ in range(KILLS_MAX):
            pids = read_text(os.path.join(self.path, "cgroup.procs")).split()
            if not pids:
                return
            for pid in pids:
                if found := stat_of(int(pid)):
                    kill(int(pid), found.start)

    def watch(self, watch: Watch, changed: Callable[[], None]) -> None:
        """Register with the event loop to call `changed` when the cgroup empties or fills."""
        if not self.path:
            return  # SIGCHLD reports exits instead, because the guardian adopts orphans

        def on_event() -> None:
            os.pread(self._events, 4096, 0)
            changed()

        watch(self._events, on_event, select.POLLPRI)

    def remove(self) -> None:
        if self.path:
            with contextlib.suppress(OSError):
                os.rmdir(self.path)
