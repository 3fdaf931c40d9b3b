"""Holds processes by pidfds, and counts them for each target.

Rule: a process is identified by its pidfd, never by its pid, because the kernel may reuse a pid at
once; even the start time can then be equal. So the command line is read after the pidfd was
opened, and counts only if the pidfd still says "alive". A pidfd becomes readable when the last
thread has ended, reaped or not. It does not react to a stop, an exec or the end of the main
thread.
"""

import errno
import fcntl
import os
import resource
import select
import struct
from collections.abc import Callable, Iterable
from typing import Final

UNHELD: Final = -1
"""Used instead of a pidfd if none was available; such a process is polled."""
NO_SUCH_PROCESS: Final = (errno.ESRCH, errno.EINVAL, errno.ENOENT)
"""The process is gone, or the number belongs to a thread; which error depends on the kernel."""
ENDED_MAX: Final = 512
"""Number of deaths handled in one call."""
_GET_INFO: Final = 3 << 30 | 64 << 16 | 0xFF << 8 | 11
"""PIDFD_GET_INFO with a struct pidfd_info of 64 bytes (linux/pidfd.h)."""
_WITH_EXIT: Final = 1 << 3
_INFO: Final = struct.Struct("=Q52xi")
"""Its mask and its exit code, which is the status that wait(2) returns."""
RESERVE: Final = 128
"""Descriptors kept free for probes and connections."""


class TrackedProcess:
    """One process that belongs to at least one target."""

    __slots__ = ("exiting", "fd", "pid", "targets")

    def __init__(self, pid: int, fd: int, targets: frozenset[int]) -> None:
        self.pid = pid
        self.fd = fd
        self.targets = targets
        self.exiting = False

    def has_ended(self) -> bool:
        """True if the pidfd reports the end of the process."""
        return self.fd != UNHELD and _is_readable(self.fd)

    def close(self) -> None:
        """Close the pidfd of a process that is in no table."""
        if self.fd != UNHELD:
            os.close(self.fd)


def _is_readable(fd: int) -> bool:
    poll = select.poll()
    poll.register(fd, select.POLLIN)
    return bool(poll.poll(0))


def how_ended(fd: int) -> str:
    """How the process of a pidfd has ended; "" if the kernel does not say it.

    It says it since Linux 6.15, and only when the parent has waited for the process.
    """
    info = bytearray(_INFO.pack(_WITH_EXIT, 0))
    try:
        fcntl.ioctl(fd, _GET_INFO, info)
    except OSError:
        return ""
    mask, status = _INFO.unpack(info)
    if not mask & _WITH_EXIT:
        return ""
    code = os.waitstatus_to_exitcode(status)
    return f"signal {-code}" if code < 0 else f"exit code {code}"


def hold(pid: int, find: Callable[[int], frozenset[int]]) -> TrackedProcess | None:
    """Open a pidfd for a process; None if `find` returns no targets or the process has ended."""
    try:
        fd = os.pidfd_open(pid)
    except OSError as error:
        if error.errno in NO_SUCH_PROCESS:
            return None
        targets = find(pid)
        return TrackedProcess(pid, UNHELD, targets) if targets else None
    targets = find(pid)
    if not targets or _is_readable(fd):
        os.close(fd)
        return None
    return TrackedProcess(pid, fd, targets)


class TrackedProcesses:
    """All held processes. One epoll descriptor reports every death."""

    def __init__(self, targets: int) -> None:
        self.epoll = select.epoll()
        self.by_pid: dict[int, TrackedProcess] = {}
        self.members: tuple[dict[int, TrackedProcess], ...] = tuple({} for _ in range(targets))
        """By target: its processes, oldest first."""
        self.exiting = [0] * targets
        """By target: the number of its processes that have begun to exit."""
        self.unheld: dict[int, TrackedProcess] = {}
        self._by_fd: dict[int, TrackedProcess] = {}
        self.fds_max = raise_limit()

    def add(self, held: TrackedProcess) -> None:
        """Add a process. Without a free descriptor it is only remembered, and polled."""
        if held.fd != UNHELD and len(self._by_fd) >= self.fds_max:
            os.close(held.fd)
            held.fd = UNHELD
        if held.fd == UNHELD:
            self.unheld[held.pid] = held
        else:
            self._by_fd[held.fd] = held
            self.epoll.register(held.fd, select.EPOLLIN)
        self.by_pid[held.pid] = held
        for target in held.targets:
            self.members[target][held.pid] = held

    def drop(self, held: TrackedProcess) -> None:
        """Remove a process and close its pidfd."""
        del self.by_pid[held.pid]
        self._leave(held, held.targets)
        if held.fd == UNHELD:
            del self.unheld[held.pid]
            return
        del self._by_fd[held.fd]
        self.epoll.unregister(held.fd)
        os.close(held.fd)

    def move(self, held: TrackedProcess, targets: frozenset[int]) -> None:
        """Move a process to other targets, because its command line has changed."""
        self._leave(held, held.targets)
        held.targets = targets
        for target in targets:
            self.members[target][held.pid] = held
            self.exiting[target] += held.exiting

    def mark_exiting(self, held: TrackedProcess) -> None:
        """Record that a process has begun to exit."""
        if not held.exiting:
            held.exiting = True
            for target in held.targets:
                self.exiting[target] += 1

    def ended(self) -> list[TrackedProcess]:
        """Return processes that have ended, at most ENDED_MAX; call again for more."""
        return [self._by_fd[fd] for fd, _ in self.epoll.poll(0, ENDED_MAX)]

    def close(self) -> None:
        """Remove all processes."""
        for held in list(self.by_pid.values()):
            self.drop(held)
        self.epoll.close()

    def _leave(self, held: TrackedProcess, targets: Iterable[int]) -> None:
        for target in targets:
            del self.members[target][held.pid]
            self.exiting[target] -= held.exiting


def raise_limit() -> int:
    """Raise the soft limit of descriptors to the hard limit. Return how many pidfds fit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        soft = hard
    return max(soft - RESERVE, 0)
