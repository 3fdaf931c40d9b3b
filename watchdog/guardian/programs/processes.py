"""Other processes, by /proc and pidfd: their parents and start times, and how to kill them.

A pid alone does not identify a process, because the kernel uses it again. Here a process is (pid,
start time). The pidfd is opened first, then the start time is compared, then the signal is sent.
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
"""People and scripts send these to daemons. By default each would end the process, and move the
VIP. Only the guardian itself takes SIGHUP, for a reload."""
OUR_SIGNALS: Final = (signal.SIGPIPE, signal.SIGTERM, signal.SIGINT, *IGNORED)
"""Signals that the guardian handles or ignores. Its children get the defaults back."""


KEPT_OOM_SCORE: Final = 11
"""Marks what a restart action starts to last. Children inherit it, whatever they execute."""
HELPER_OOM_SCORE: Final = 21
"""Marks the first helper and what it starts. The next helper has the next number."""


def stat_of(pid: int) -> procfs.ProcStat | None:
    """Like `procfs.stat`, but safe at real-time priority (see `scheduling.behind_all`)."""
    with scheduling.behind_all():
        return procfs.stat(pid)


def kill_cgroup(path: str, dir_fd: int | None = None) -> None:
    """SIGKILL a cgroup's processes, even those being forked. Raises OSError before Linux 5.14."""
    with open(os.open(f"{path}/cgroup.kill", os.O_WRONLY, dir_fd=dir_fd), "wb", 0) as file:
        file.write(b"1")


def kill(pid: int, start: int) -> bool:
    """SIGKILL this process. True if it existed; `end` says if it has ended."""
    try:
        fd = os.pidfd_open(pid)
    except OSError:
        return False
    try:
        found = stat_of(pid)
        if not found or found.start != start:
            return False
        signal.pidfd_send_signal(fd, signal.SIGKILL)
    except OSError:
        return False
    finally:
        os.close(fd)
    return True


def end(pid: int, start: int) -> bool:
    """SIGKILL this process. True if it has ended, even if it is still a zombie."""
    try:
        fd = os.pidfd_open(pid)
    except ProcessLookupError:
        return True
    except OSError:
        return False
    try:
        found = stat_of(pid)
        if not found or found.start != start or has_ended(fd):
            return True
        with contextlib.suppress(OSError):
            signal.pidfd_send_signal(fd, signal.SIGKILL)
        return has_ended(fd)
    finally:
        os.close(fd)


def lives(pid: int, start: int) -> bool:
    """True if this process is running. A zombie is not."""
    try:
        fd = os.pidfd_open(pid)
    except (OSError, ValueError):
        return False
    try:
        found = stat_of(pid)
        return found is not None and found.start == start and not has_ended(fd)
    finally:
        os.close(fd)


def has_ended(pidfd: int) -> bool:
    """True if it has ended, even if it is still a zombie."""
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    return bool(poll.poll(0))


def descendants(is_spared: Callable[[int], bool]) -> dict[int, int]:
    """Our descendants (pid -> start time), except spared children and their descendants.

    Only processes that we have started may be killed. A child without our mark was started before
    this program, for example by the script of a container, or it is an orphan that the kernel gave
    to us.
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
    """The mark that it has, or has inherited. Unlike its environment, this can be read at once."""
    try:
        with scheduling.behind_all(), open(f"/proc/{pid}/oom_score_adj") as file:
            return int(file.read())
    except OSError:
        return None


def set_oom_score(pid: int | str, score: int) -> None:
    """Set how likely the kernel is to kill it. A lower value needs CAP_SYS_RESOURCE."""
    path = f"/proc/{pid}/oom_score_adj"
    with scheduling.behind_all(), contextlib.suppress(OSError), open(path, "w") as file:
        file.write(str(score))
