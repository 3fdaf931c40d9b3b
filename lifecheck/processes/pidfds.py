"""Tracks processes through pidfds, and counts them for each pattern that they match.

The kernel may reuse a pid immediately, even with the same start time, so only a pidfd identifies a
process. The pidfd is opened first, and then the command line is read. The command line is trusted
only if the pidfd shows that the process is still alive afterwards. A pidfd becomes readable when
the last thread has exited, whether or not the process is reaped. A stop, an exec or the exit of the
main thread does not make it readable.
"""

import errno
import os
import resource
import select
from collections.abc import Callable, Iterable
from typing import Final

NO_PIDFD: Final = -1
"""Placeholder for a pidfd that could not be opened; such a process is polled instead."""
NO_SUCH_PROCESS: Final = (errno.ESRCH, errno.EINVAL, errno.ENOENT)
"""pidfd_open errors for an exited process or a thread ID; they vary by kernel version."""
ENDED_MAX: Final = 512
RESERVE: Final = 128
"""Number of file descriptors kept free for probes and connections."""


class TrackedProcess:
    __slots__ = ("exiting", "fd", "pid", "status", "targets")

    def __init__(self, pid: int, fd: int, targets: frozenset[int]) -> None:
        self.pid = pid
        self.fd = fd
        self.targets = targets
        self.exiting = False
        self.status: int | None = None
        """The wait(2) status, if the process connector has reported it."""

    def has_exited(self) -> bool:
        return self.fd != NO_PIDFD and _is_readable(self.fd)

    def close(self) -> None:
        """Close the pidfd of a process that was found but will not be tracked."""
        if self.fd != NO_PIDFD:
            os.close(self.fd)


def _is_readable(fd: int) -> bool:
    poll = select.poll()
    poll.register(fd, select.POLLIN)
    return bool(poll.poll(0))


def track(pid: int, find: Callable[[int], frozenset[int]]) -> TrackedProcess | None:
    """Open a pidfd for `pid`; return None if it has exited or `find` matches it to no pattern."""
    try:
        fd = os.pidfd_open(pid)
    except OSError as error:
        if error.errno in NO_SUCH_PROCESS:
            return None
        targets = find(pid)
        return TrackedProcess(pid, NO_PIDFD, targets) if targets else None
    targets = find(pid)
    if not targets or _is_readable(fd):
        os.close(fd)
        return None
    return TrackedProcess(pid, fd, targets)


class TrackedProcesses:
    """The table of tracked processes. One epoll descriptor reports all their exits."""

    def __init__(self, targets: int) -> None:
        self.epoll = select.epoll()
        self.by_pid: dict[int, TrackedProcess] = {}
        self.members: tuple[dict[int, TrackedProcess], ...] = tuple({} for _ in range(targets))
        """The processes that match each pattern, oldest first."""
        self.exiting = [0] * targets
        """For each pattern, the number of matching processes that have begun to exit."""
        self.polled: dict[int, TrackedProcess] = {}
        self._by_fd: dict[int, TrackedProcess] = {}
        self.fds_max = raise_limit()

    def add(self, process: TrackedProcess) -> None:
        """Track a process. If descriptors run short, close its pidfd and poll /proc instead."""
        if process.fd != NO_PIDFD and len(self._by_fd) >= self.fds_max:
            os.close(process.fd)
            process.fd = NO_PIDFD
        if process.fd == NO_PIDFD:
            self.polled[process.pid] = process
        else:
            self._by_fd[process.fd] = process
            self.epoll.register(process.fd, select.EPOLLIN)
        self.by_pid[process.pid] = process
        for target in process.targets:
            self.members[target][process.pid] = process

    def drop(self, process: TrackedProcess) -> None:
        del self.by_pid[process.pid]
        self._remove_from_targets(process, process.targets)
        if process.fd == NO_PIDFD:
            del self.polled[process.pid]
            return
        del self._by_fd[process.fd]
        self.epoll.unregister(process.fd)
        os.close(process.fd)

    def move(self, process: TrackedProcess, targets: frozenset[int]) -> None:
        self._remove_from_targets(process, process.targets)
        process.targets = targets
        for target in targets:
            self.members[target][process.pid] = process
            self.exiting[target] += process.exiting

    def mark_exiting(self, process: TrackedProcess) -> None:
        if not process.exiting:
            process.exiting = True
            for target in process.targets:
                self.exiting[target] += 1

    def ended(self) -> list[TrackedProcess]:
        """Return a batch of tracked processes that have exited; call again for more."""
        return [self._by_fd[fd] for fd, _ in self.epoll.poll(0, ENDED_MAX)]

    def close(self) -> None:
        for process in list(self.by_pid.values()):
            self.drop(process)
        self.epoll.close()

    def _remove_from_targets(self, process: TrackedProcess, targets: Iterable[int]) -> None:
        for target in targets:
            del self.members[target][process.pid]
            self.exiting[target] -= process.exiting


def raise_limit() -> int:
    """Raise the soft RLIMIT_NOFILE to the hard limit, and return how many pidfds fit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        soft = hard
    return max(soft - RESERVE, 0)
