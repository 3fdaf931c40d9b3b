"""Counts the processes that match each process probe. It has no event loop or timer of its own.

A "rule" holds the criteria of one probe. Each command-line prefix of a rule is counted separately
and is called a "target" or "pattern"; a rule without prefixes is a single target. Methods that may
change a count return the affected targets. `inspect` and `polled_changed` only read, so they may
run in a thread.

Matching processes are tracked through pidfds. The kernel may reuse a pid immediately, even with the
same start time, so only a pidfd identifies a process. The pidfd is opened first, and then the
command line is read. The command line is trusted only if the pidfd shows that the process is still
alive afterwards. A pidfd becomes readable when the last thread has exited, whether or not the
process is reaped. A stop, an exec or the exit of the main thread does not make it readable.

Only the parent of a process is told its exit status. Others can get it from three sources:

- The process connector, on any kernel, but not in a container. Status 0 is filtered out.
- PIDFD_GET_INFO, from Linux 6.15 on, once the parent has reaped the process.
- /proc/PID/stat, until the process is reaped. It shows 0 for the processes of other users.

The exit tracepoint has no status. If no source has one, nothing is reported.
"""

import asyncio
import errno
import fcntl
import itertools
import os
import resource
import select
import struct
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from lifecheck.detector import DETAIL_MAX
from lifecheck.processes.matching import Matcher, ProcessRule, has_exited
from lifecheck.processes.new_pids import YOUNG_MAX, NewPidTracker
from watchdog.system import libc, procfs
from watchdog.timing import clock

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
    """Open a pidfd for `pid`, so that its exit can be detected.

    `find(pid)` returns the patterns that the process matches. Return None if it matches no pattern,
    or has already exited.
    """
    try:
        fd = libc.pidfd_open(pid)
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


# --- exit statuses

DELAYS_S: Final = (0.02, 0.2, 0.8, 2.0)
"""The delay before each attempt to read an exit status. Even the first attempt waits, so that it
does not compete with the failover for the CPU."""
PENDING_MAX: Final = 16
_GET_INFO: Final = 3 << 30 | 64 << 16 | 0xFF << 8 | 11
"""PIDFD_GET_INFO with a struct pidfd_info of 64 bytes (linux/pidfd.h)."""
_WITH_EXIT: Final = 1 << 3
_INFO: Final = struct.Struct("=Q52xi")
"""The `mask` and `exit_code` (a wait(2) status) fields of struct pidfd_info."""
_EXIT_CODE_FIELD: Final = 49
"""The index of `exit_code` in /proc/PID/stat, counted from the field after the process name."""


class ExitStatusReader:
    """Finds out how monitored processes have exited.

    It calls `report(pid, status)` with a status in the format of waitpid(2).
    """

    def __init__(self, report: Callable[[int, int], None]) -> None:
        self._report = report
        self._pending: dict[int, TrackedProcess] = {}

    def follow(self, process: TrackedProcess, is_needed: Callable[[], bool]) -> None:
        """Schedule a lookup of the exit status, which is skipped if `is_needed()` is then false."""
        if len(self._pending) >= PENDING_MAX or process.pid in self._pending:
            return
        try:
            kept = TrackedProcess(process.pid, os.dup(process.fd), process.targets)
        except OSError:
            return
        kept.status = process.status
        self._pending[kept.pid] = kept
        asyncio.get_running_loop().call_soon(self._begin, kept, is_needed)

    def record(self, pid: int, status: int) -> None:
        """Record a wait(2) status that the process connector has reported."""
        if (process := self._pending.get(pid)) is not None and process.status is None:
            process.status = status

    def close(self) -> None:
        while self._pending:
            self._pending.popitem()[1].close()

    def _begin(self, process: TrackedProcess, is_needed: Callable[[], bool]) -> None:
        self._schedule(process, DELAYS_S if is_needed() else ())

    def _schedule(self, process: TrackedProcess, delays_s: tuple[float, ...]) -> None:
        if delays_s:
            asyncio.get_running_loop().call_later(delays_s[0], self._read, process, delays_s[1:])
        elif self._pending.pop(process.pid, None) is not None:
            process.close()

    def _read(self, process: TrackedProcess, delays_s: tuple[float, ...]) -> None:
        if self._pending.get(process.pid) is not process:
            return  # closed meanwhile
        status = reaped_status(process.fd)
        if status is None:
            status = process.status or zombie_status(process.pid, process.fd)
        if status is not None:
            self._report(process.pid, status)
        self._schedule(process, delays_s if status is None else ())


def exit_code(status: int) -> int:
    """Return the exit code in a wait status, or the negated number of the fatal signal."""
    return -os.WTERMSIG(status) if os.WIFSIGNALED(status) else os.WEXITSTATUS(status)


def describe_exit(status: int) -> str:
    if os.WIFSIGNALED(status):
        return f"signal {os.WTERMSIG(status)}"
    return f"exit code {os.WEXITSTATUS(status)}"


def reaped_status(fd: int) -> int | None:
    """Return the wait status for the pidfd `fd`; None before reaping, or before Linux 6.15."""
    info = bytearray(_INFO.pack(_WITH_EXIT, 0))
    try:
        fcntl.ioctl(fd, _GET_INFO, info)
    except OSError:
        return None
    mask, status = _INFO.unpack(info)
    return int(status) if mask & _WITH_EXIT else None


def zombie_status(pid: int, fd: int) -> int | None:
    """Return a zombie's wait status, or None. /proc shows 0 to other users, so 0 yields None."""
    fields = procfs.read_all(f"/proc/{pid}/stat").rpartition(b")")[2].split()
    if len(fields) <= _EXIT_CODE_FIELD or fields[0] != b"Z":
        return None
    try:
        libc.pidfd_send_signal(fd, 0)
    except OSError:
        return None  # it has been reaped, so the pid may have belonged to another process
    return int(fields[_EXIT_CODE_FIELD]) or None


# --- counting

FEW: Final = 16
"""When a pattern has too few processes, the remaining ones are rechecked, up to this number.

A remaining process may be a forked child that matched only because it still had its parent's
command line. If more processes remain, none is rechecked.
"""
PIDS_MAX: Final = 64
Targets = frozenset[int] | set[int]


class MatchCounts(NamedTuple):
    """The process counts of one probe.

    If the probe lists several command-line prefixes, these are the counts of the prefix with the
    fewest live processes, because that prefix decides whether the probe fails.
    """

    alive: int
    exiting: int
    detail: str
    pids: tuple[int, ...]
    """The first 64 matching pids."""
    lost_pid: int


class ScanResult(NamedTuple):
    """The new and changed processes found in one batch of a /proc scan, and the CPU time used."""

    new: list[TrackedProcess]
    changed: list[int]
    """The pids of tracked processes that now match different patterns."""
    cpu_s: float


class ProcessCounter:
    def __init__(
        self,
        rules: Sequence[ProcessRule],
        forget: Callable[[int], None],
        exited: Callable[[TrackedProcess], None] = lambda _: None,
    ) -> None:
        """`exited` is called for each process that has exited, while its pidfd is still open."""
        self._exited = exited
        self.rules = list(rules)
        self.matcher = Matcher(rules)
        self.table = TrackedProcesses(len(self.matcher.targets))
        # A process that has just started may be in the middle of an exec, without a command line.
        self._newcomers = NewPidTracker(max(procfs.newest() - YOUNG_MAX, 0), procfs.number_max())
        self._forget = forget
        self._last_ended = [0] * len(self.matcher.targets)
        self._hides_others = procfs.hides_others()

    def poll(self, now_ms: int, at_most: int = YOUNG_MAX) -> tuple[set[int], bool]:
        """Examine new processes, and re-examine up to `at_most` recently started ones.

        Return (indexes of the patterns whose counts changed, is_complete). `is_complete` is False
        if there were too many new processes to examine.
        """
        changed = self.matcher.refresh()
        born: Iterable[int] | None = ()
        if self.matcher.has_only_lists:
            suspects = [*changed.union(self.matcher.all_named() - self.table.by_pid.keys())]
        else:
            suspects = [*changed, *self._newcomers.again(now_ms, at_most)]
            born = self._newcomers.since(procfs.newest())
        touched: set[int] = set()
        for pid in suspects:
            if pid in self.table.by_pid or procfs.exists(pid):
                touched |= self.examine(pid)
        for pid in born or ():
            if procfs.exists(pid):
                touched |= self.examine_young(pid, now_ms)
            else:
                self._newcomers.expect(pid, now_ms)
        return touched, born is not None

    def examine_young(self, pid: int, now_ms: int) -> set[int]:
        """Examine a new process and schedule a recheck, as its command line may still change."""
        self._newcomers.add(pid, now_ms)
        return self.examine(pid)

    def examine_few(self, targets: Iterable[int]) -> set[int]:
        """Check that the processes counted for the patterns `targets` still match.

        Patterns with more than FEW processes are skipped to save time. Return the patterns whose
        counts changed.
        """
        touched: set[int] = set()
        for target in targets:
            members = self.table.members[target]
            for pid in list(members) if len(members) <= FEW else ():
                touched |= self.examine(pid)
        return touched

    def examine(self, pid: int) -> set[int]:
        """Match `pid` against all patterns; return the indexes of those whose counts changed."""
        touched: set[int] = set()
        process = self.table.by_pid.get(pid)
        if process is not None and (
            process.has_exited() or (process.fd == NO_PIDFD and has_exited(pid))
        ):
            touched |= self.drop(process)
            process = None
        targets = self.matcher.find(pid)
        if process is None:
            found = track(pid, self.matcher.find) if targets else None
            return touched | (self._add(found) if found else set())
        if targets == process.targets:
            return touched
        if not targets >= process.targets and procfs.is_silent(pid):
            return touched | self._examine_silent(process)
        touched |= process.targets ^ targets
        if targets:
            self.table.move(process, targets)
        else:
            self.drop(process)
        return touched

    def _examine_silent(self, process: TrackedProcess) -> set[int]:
        """Handle a live process without a command line, which is either in exec or exiting."""
        if process.exiting or not procfs.is_exiting(process.pid):
            return set()
        self.table.mark_exiting(process)
        return set(process.targets)

    def inspect(self, pids: Sequence[int], measure: Callable[[int], None]) -> ScanResult:
        """Find the `pids` that have started or stopped matching a pattern. Runs in a thread."""
        started_ns = time.thread_time_ns()
        new, changed = [], []
        for pid in pids:
            targets = self.matcher.find(pid)
            process = self.table.by_pid.get(pid)
            if process is not None:
                measure(pid)
                if process.targets != targets:
                    changed.append(pid)
            elif targets and (found := track(pid, self.matcher.find)) is not None:
                new.append(found)
        return ScanResult(new, changed, (time.thread_time_ns() - started_ns) / 1e9)

    def take(self, result: ScanResult) -> set[int]:
        """Apply the result of `inspect`; return the indexes of the affected patterns."""
        touched: set[int] = set()
        for found in result.new:
            process = self.table.by_pid.get(found.pid)
            if process is not None and process.has_exited():
                touched |= self.drop(process)
                process = None
            if process is None:
                touched |= self._add(found)
            else:
                found.close()
        for pid in result.changed:
            touched |= self.examine(pid)
        return touched

    def polled_changed(self, polled: Sequence[TrackedProcess]) -> list[int]:
        """Return the pids in `polled` that exited or match other patterns now. Runs in a thread."""
        return [
            process.pid
            for process in polled
            if self.matcher.find(process.pid) != process.targets or has_exited(process.pid)
        ]

    def note_exiting(self, pid: int) -> Targets:
        """Mark `pid` as exiting if /proc confirms it; return the indexes of affected patterns."""
        process = self.table.by_pid.get(pid)
        if process is None or process.exiting or process.has_exited() or not procfs.is_exiting(pid):
            return set()
        self.table.mark_exiting(process)
        return process.targets

    def drop(self, process: TrackedProcess) -> set[int]:
        """Stop tracking a process; return the indexes of the patterns that it matched."""
        if process.has_exited():
            self._exited(process)
        self.table.drop(process)
        self._forget(process.pid)
        self._newcomers.expect(
            process.pid, clock.now_ms()
        )  # a new process may already have this pid
        for target in process.targets:
            self._last_ended[target] = process.pid
        return set(process.targets)

    def _add(self, found: TrackedProcess) -> set[int]:
        self.table.add(found)
        return set(found.targets)

    def rules_of(self, targets: Iterable[int]) -> set[int]:
        return {self.matcher.targets[target].rule for target in targets}

    def short(self, targets: Iterable[int] | None = None) -> list[int]:
        """Return the patterns among `targets` (default: all) that match too few processes."""
        every = range(len(self.matcher.targets))
        return [
            target for target in (every if targets is None else targets) if self._is_short(target)
        ]

    def counts(self, index: int) -> MatchCounts:
        own = [n for n, target in enumerate(self.matcher.targets) if target.rule == index]
        target = min(own, key=self._living)
        pids = tuple(itertools.islice(self.table.members[target], PIDS_MAX))
        count, exiting = len(self.table.members[target]), self.table.exiting[target]
        lost = self._lost_pid(target)
        return MatchCounts(count, exiting, self._detail(index, target, exiting), pids, lost)

    def _lost_pid(self, target: int) -> int:
        if not self.table.exiting[target]:
            return self._last_ended[target]
        return next(pid for pid, one in self.table.members[target].items() if one.exiting)

    def _living(self, target: int) -> int:
        return len(self.table.members[target]) - self.table.exiting[target]

    def _is_short(self, target: int) -> bool:
        return self._living(target) < self.rules[self.matcher.targets[target].rule].min_count

    def _detail(self, index: int, target: int, exiting: int) -> str:
        members, wanted = self.table.members[target], self.rules[index].min_count
        what = self.matcher.targets[target].what
        parts = []
        living = self._living(target)
        if living:
            first = next(pid for pid, process in members.items() if not process.exiting)
            parts.append(f"pid {first} (+{living - 1})" if living > 1 else f"pid {first}")
        if exiting:
            more = f", and {exiting - 1} more" if exiting > 1 else ""
            parts.append(f"pid {self._lost_pid(target)} is exiting{more}")
        if living < wanted:
            if living:
                parts.append(f"{living} of {wanted} required processes: {what}")
            else:
                parts.append(f"no {'other ' if exiting else ''}process: {what}")
            if not exiting and (last := self._last_ended[target]):
                parts.append(f"pid {last} ended")
            parts += self._obstacles(index)
        if self.table.polled:
            parts.append(f"{len(self.table.polled)} without a descriptor: polled every second")
        text = "; ".join(parts)
        return "".join(char if char.isprintable() else "?" for char in text[:DETAIL_MAX])

    def _obstacles(self, index: int) -> list[str]:
        errors = [self.matcher.error(index)]
        if self._hides_others:
            errors.append("/proc hides the processes of other users (hidepid)")
        return [error for error in errors if error]
