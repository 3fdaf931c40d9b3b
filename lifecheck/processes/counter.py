"""Counts the processes that match each rule. It has no event loop or timer of its own.

A "target" is one thing to count: one command-line prefix of a rule, or a whole rule without
prefixes. Each method that may change a count returns the affected targets, which the caller
reports. `inspect` and `unheld_changed` only read, so they may run in a thread.
"""

import itertools
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from lifecheck.detector import DETAIL_MAX
from lifecheck.processes.matching import Matcher, ProcessRule, has_ended
from lifecheck.processes.new_pids import YOUNG_MAX, NewPidTracker
from lifecheck.processes.pidfds import UNHELD, TrackedProcess, TrackedProcesses, hold
from watchdog.system import procfs
from watchdog.timing import clock

FEW: Final = 16
"""Targets with at most this many processes are rechecked: a child may have inherited the title."""
PIDS_MAX: Final = 64
Targets = frozenset[int] | set[int]


class MatchCounts(NamedTuple):
    """The process counts of one rule; with several prefixes, of the one with the fewest."""

    alive: int
    exiting: int
    """Number of processes that have begun to exit."""
    detail: str
    pids: tuple[int, ...]
    """Up to PIDS_MAX of the matching pids."""


class ScanResult(NamedTuple):
    """The new and changed processes found in one slice of a /proc scan, and its CPU time."""

    new: list[TrackedProcess]
    changed: list[int]
    """Tracked processes that now match different targets."""
    cpu_s: float


class ProcessCounter:
    """Maintains the set of processes that match each rule."""

    def __init__(self, rules: Sequence[ProcessRule], forget: Callable[[int], None]) -> None:
        self.rules = list(rules)
        self.matcher = Matcher(rules)
        self.table = TrackedProcesses(len(self.matcher.targets))
        # A process that has just started may be in the middle of an exec, without a command line.
        self._newcomers = NewPidTracker(max(procfs.newest() - YOUNG_MAX, 0), procfs.number_max())
        self._forget = forget
        self._last_ended = [0] * len(self.matcher.targets)
        self._hides_others = procfs.hides_others()

    def look(self, now_ms: int, at_most: int = YOUNG_MAX) -> tuple[set[int], bool]:
        """Examine new processes, and re-examine up to `at_most` recently started ones.

        Return the affected targets, and False if there were too many new processes to examine.
        """
        suspects = [*self.matcher.refresh(), *self._newcomers.again(now_ms, at_most)]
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
        """Re-examine the processes of each of `targets` that has at most FEW of them."""
        touched: set[int] = set()
        for target in targets:
            members = self.table.members[target]
            for pid in list(members) if len(members) <= FEW else ():
                touched |= self.examine(pid)
        return touched

    def examine(self, pid: int) -> set[int]:
        """Update which targets `pid` matches; return the targets whose counts changed."""
        touched: set[int] = set()
        held = self.table.by_pid.get(pid)
        if held is not None and (held.has_ended() or (held.fd == UNHELD and has_ended(pid))):
            touched |= self.drop(held)
            held = None
        targets = self.matcher.find(pid)
        if held is None:
            found = hold(pid, self.matcher.find) if targets else None
            return touched | (self._add(found) if found else set())
        if targets == held.targets:
            return touched
        if not targets >= held.targets and procfs.is_silent(pid):
            return touched | self._examine_silent(held)
        touched |= held.targets ^ targets
        if targets:
            self.table.move(held, targets)
        else:
            self.drop(held)
        return touched

    def _examine_silent(self, held: TrackedProcess) -> set[int]:
        """Handle a live process without a command line, which is either in exec or exiting."""
        if held.exiting or not procfs.is_exiting(held.pid):
            return set()
        self.table.mark_exiting(held)
        return set(held.targets)

    def inspect(self, pids: Sequence[int], measure: Callable[[int], None]) -> ScanResult:
        """Find the processes among `pids` that are new or match other targets. Runs in a thread."""
        started_ns = time.thread_time_ns()
        new, changed = [], []
        for pid in pids:
            targets = self.matcher.find(pid)
            held = self.table.by_pid.get(pid)
            if held is not None:
                measure(pid)
                if held.targets != targets:
                    changed.append(pid)
            elif targets and (found := hold(pid, self.matcher.find)) is not None:
                new.append(found)
        return ScanResult(new, changed, (time.thread_time_ns() - started_ns) / 1e9)

    def take(self, result: ScanResult) -> set[int]:
        """Apply the result of `inspect` to the table; return the affected targets."""
        touched: set[int] = set()
        for found in result.new:
            held = self.table.by_pid.get(found.pid)
            if held is not None and held.has_ended():
                touched |= self.drop(held)
                held = None
            if held is None:
                touched |= self._add(found)
            else:
                found.close()
        for pid in result.changed:
            touched |= self.examine(pid)
        return touched

    def unheld_changed(self, unheld: Sequence[TrackedProcess]) -> list[int]:
        """Return the pids without a pidfd that have exited or changed. Runs in a thread."""
        return [
            held.pid
            for held in unheld
            if self.matcher.find(held.pid) != held.targets or has_ended(held.pid)
        ]

    def note_exiting(self, pid: int) -> Targets:
        """Handle an event that `pid` has begun to exit; it counts only if /proc confirms it."""
        held = self.table.by_pid.get(pid)
        if held is None or held.exiting or held.has_ended() or not procfs.is_exiting(pid):
            return set()
        self.table.mark_exiting(held)
        return held.targets

    def drop(self, held: TrackedProcess) -> set[int]:
        """Remove a process that has exited or no longer matches; return its former targets."""
        self.table.drop(held)
        self._forget(held.pid)
        self._newcomers.expect(held.pid, clock.now_ms())  # a new process may already have this pid
        for target in held.targets:
            self._last_ended[target] = held.pid
        return set(held.targets)

    def _add(self, found: TrackedProcess) -> set[int]:
        self.table.add(found)
        return set(found.targets)

    def rules_of(self, targets: Iterable[int]) -> set[int]:
        """Return the indexes of the rules to which `targets` belong."""
        return {self.matcher.targets[target].rule for target in targets}

    def short(self, targets: Iterable[int] | None = None) -> list[int]:
        """Return those of `targets` (default: all) that have fewer than `min_count` processes."""
        every = range(len(self.matcher.targets))
        return [
            target for target in (every if targets is None else targets) if self._is_short(target)
        ]

    def seen(self, index: int) -> MatchCounts:
        """Return the process counts of the rule at `index`."""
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
        if members:
            more = f" (+{len(members) - 1})" if len(members) > 1 else ""
            parts.append(f"pid {next(iter(members))}{more}")
        if exiting:
            parts.append(f"{exiting} dying" if len(members) > 1 else "dying")
        if self._living(target) < wanted:
            if members:
                parts.append(f"wanted {wanted}: {what}")
            else:
                parts.append(f"no process: {what}")
            if last := self._last_ended[target]:
                parts.append(f"pid {last} ended")
            parts += self._obstacles(index)
        if self.table.unheld:
            parts.append(f"{len(self.table.unheld)} without a descriptor: looked at each second")
        text = "; ".join(parts)
        return "".join(char if char.isprintable() else "?" for char in text[:DETAIL_MAX])

    def _obstacles(self, index: int) -> list[str]:
        faults = [self.matcher.fault(index)]
        if self._hides_others:
            faults.append("/proc hides the processes of other users (hidepid)")
        return [fault for fault in faults if fault]
