"""Inspects and kills other processes through /proc and pidfds.

Pids are reused, so a process is identified by (pid, start time). The pidfd is opened first, then
the start time is compared, and only then is the signal sent.
"""

import contextlib
import os
import select
import signal
from collections.abc import Callable
from typing import Final

from watchdog.guardian import scheduling
from watchdog.guardian.programs import marks
from watchdog.system import procfs

IGNORED: Final = (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2)
"""Signals often sent to daemons, which must not kill a process. Only the guardian uses SIGHUP."""
OUR_SIGNALS: Final = (signal.SIGPIPE, signal.SIGTERM, signal.SIGINT, *IGNORED)
"""Signals that the guardian handles or ignores. They are reset to the default in its children."""


KEPT_OOM_SCORE: Final = 11
"""OOM score that tags the long-lived processes of restart actions. It is inherited across exec."""
HELPER_OOM_SCORE: Final = 21
"""OOM score that tags the first helper process and its descendants. Each further one adds 1."""


def read_text(path: str) -> str:
    """Return the content of a file in /proc or a cgroup, or "" if it cannot be read."""
    try:
        with open(path, errors="replace") as file:
            return file.read()
    except OSError:
        return ""


def boot_id() -> str:
    return read_text("/proc/sys/kernel/random/boot_id").strip()


def stat_of(pid: int) -> procfs.ProcStat | None:
    """Read /proc/PID/stat, at low real-time priority to avoid a livelock if `pid` is exiting."""
    with scheduling.lowest_priority():
        return procfs.stat(pid)


def kill_cgroup(path: str, dir_fd: int | None = None) -> None:
    """SIGKILL a cgroup's processes, even those being forked. Raises OSError before Linux 5.14."""
    with open(os.open(f"{path}/cgroup.kill", os.O_WRONLY, dir_fd=dir_fd), "wb", 0) as file:
        file.write(b"1")


def open_pidfd(pid: int, start: int) -> int:
    """Return a pidfd of the process with this pid and start time, or -1 if it is gone."""
    try:
        fd = os.pidfd_open(pid)
    except (OSError, ValueError):
        return -1
    found = stat_of(pid)
    if found and found.start == start:
        return fd
    os.close(fd)
    return -1


def kill(pid: int, start: int) -> bool:
    """SIGKILL the process with this pid and start time. Return True if it existed."""
    fd = open_pidfd(pid, start)
    if fd < 0:
        return False
    try:
        signal.pidfd_send_signal(fd, signal.SIGKILL)
    except OSError:
        return False
    finally:
        os.close(fd)
    return True


def end(pid: int, start: int) -> bool:
    """SIGKILL the process with this pid and start time. Return True once it is dead or a zombie."""
    try:
        fd = os.pidfd_open(pid)
    except ProcessLookupError:
        return True
    except OSError:
        return False
    try:
        found = stat_of(pid)
        if not found or found.start != start or has_exited(fd):
            return True
        with contextlib.suppress(OSError):
            signal.pidfd_send_signal(fd, signal.SIGKILL)
        return has_exited(fd)
    finally:
        os.close(fd)


def is_alive(pid: int, start: int) -> bool:
    fd = open_pidfd(pid, start)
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
    be killed and are skipped too. They lack the RLIMIT_LOCKS value that it passes on (`marks`).
    """
    ours = marks.own()
    families: dict[int, list[int]] = {}
    starts: dict[int, int] = {}
    for pid in procfs.pids():
        if found := stat_of(pid):
            families.setdefault(found.parent, []).append(pid)
            starts[pid] = found.start
    result: dict[int, int] = {}
    waiting = [
        child
        for child in families.get(os.getpid(), [])
        if not is_spared(child) and (not ours or marks.is_marked(child, ours))
    ]
    while waiting:
        pid = waiting.pop()
        if pid not in result:
            result[pid] = starts[pid]
            waiting += families.get(pid, [])
    return result


def oom_score_of(pid: int) -> int | None:
    """Return the oom_score_adj of `pid`, or None. We tag children by it, as reads never block."""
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
