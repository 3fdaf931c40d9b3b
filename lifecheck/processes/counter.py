"""Counts the processes that match each process probe. It has no event loop or timer of its own.

A "rule" holds the criteria of one probe. Each command-line prefix of a rule is counted separately
and is called a "target"; a rule without prefixes is a single target. Methods that may change a
count return the affected targets. `inspect` and `polled_changed` only read, so they may run in a
thread.
"""

import itertools
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from lifecheck.detector import DETAIL_MAX
from lifecheck.processes.matching import Matcher, ProcessRule, has_exited
from lifecheck.processes.new_pids import YOUNG_MAX, NewPidTracker
from lifecheck.processes.pidfds import NO_PIDFD, TrackedProcess, TrackedProcesses, track
from watchdog.system import procfs
from watchdog.timing import clock

FEW: Final = 16
"""Up to this many matches are rechecked after an exit, as a child may have inherited its title."""
PIDS_MAX: Final = 64
Targets = frozenset[int] | set[int]


class MatchCounts(NamedTuple):
    """A probe's process counts, for the command-line prefix that has the fewest live processes."""

    alive: int
    exiting: int
    detail: str
    pids: tuple[int, ...]
    """The first 64 matching pids."""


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
        """Recheck the processes matching the patterns `targets`; skip patterns with over 16."""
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
        return MatchCounts(count, exiting, self._detail(index, target, exiting), pids)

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
            first = next(pid for pid, process in members.items() if process.exiting)
            more = f", and {exiting - 1} more" if exiting > 1 else ""
            parts.append(f"pid {first} is exiting{more}")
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
