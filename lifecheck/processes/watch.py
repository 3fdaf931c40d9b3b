"""Monitors the processes of all checks: pidfds report exits, and polls find new processes.

Before it reports missing processes, the monitor searches for new ones, because a daemon that
double-forks or is replaced has not failed. A poll examines only new pids and takes microseconds
(new_pids.py). A full scan of /proc is needed only at start-up, after lost events, and to notice
changed process titles. The scan runs in a thread, because reading about a hung process can block.
"""

import asyncio
import functools
from collections.abc import Callable, Iterable, Sequence
from typing import Final, Protocol, TypeVar

from lifecheck.processes.accelerators import Accelerators, AcceleratorSet
from lifecheck.processes.counter import (
    ExitStatusReader,
    MatchCounts,
    ProcessCounter,
    ScanResult,
    TrackedProcess,
    describe_exit,
    exit_code,
)
from lifecheck.processes.matching import ProcessRule
from lifecheck.processes.new_pids import YOUNG_MAX
from watchdog.log.events import InfoEvent, WarningEvent
from watchdog.system import procfs
from watchdog.timing import clock

FAST_POLL_S: Final = (0.005, 0.01, 0.02, 0.05, 0.1)
"""Delays between the polls after a process exit; the last one is repeated."""
FAST_POLL_MS: Final = 3_000
SHORT_MS: Final = 60_000
"""After an exit, missing processes are polled for at a fast rate for at most this long."""
SCAN_EVERY_S: Final = 10.0
SCAN_SHARE: Final = 1 / 500
"""Maximum fraction of one CPU for a background scan; with many processes it takes longer."""
SLICE: Final = 256
POLLED_EVERY_S: Final = 1.0
STUCK_S: Final = 2.0
SUCCESSORS_MAX: Final = 16
"""Maximum number of new processes searched for a replacement before an exit is reported.

A busy machine starts hundreds, and the report cannot wait for them; the next poll covers the rest.
"""
POLLS_MAX: Final = 4
"""Maximum number of searches for a replacement process, which may itself be replaced."""
T = TypeVar("T")


class WatchLog(Protocol):
    def info(self, event: InfoEvent, /, **fields: str | float | bool | None) -> None:
        """Log an event."""

    def warning(self, event: WarningEvent, /, **fields: str | float | bool | None) -> None:
        """Log an event that needs attention."""


class ProcessWatch:
    """Counts the processes that match each process probe; calls `changed(index)` on a change."""

    def __init__(
        self,
        rules: Sequence[ProcessRule],
        changed: Callable[[int], None],
        accelerators: Accelerators,
        log: WatchLog,
    ) -> None:
        self._changed = changed
        self._log = log
        self._sources = AcceleratorSet(
            accelerators, self._renamed, self._exiting, self._events_lost, self._failed
        )
        self._counter = ProcessCounter(rules, self._sources.forget, self._exited)
        self._exit_statuses = ExitStatusReader(
            lambda pid, status: self._log.info(
                "process_ended", pid=pid, how=describe_exit(status), code=exit_code(status)
            )
        )
        self._has_scanned = False
        self._waiting: set[int] = set()
        """Indexes of the rules whose counts are reported only after the next /proc scan."""
        self._missed = 0
        """Number of polls that could not examine all new processes."""
        self._covered = 0
        """The value of `_missed` when the last completed scan of /proc began. If `_missed` is
        higher, some new processes have not been examined yet."""
        self._scan_wanted = asyncio.Event()
        self._must_hurry = asyncio.Event()
        self._step = len(FAST_POLL_S)
        self._lost_ms = clock.now_ms() - SHORT_MS
        self._limited = asyncio.Event()

    def counts(self, index: int) -> MatchCounts | None:
        """Return how many processes match probe `index`; None until the first /proc scan ends."""
        return self._counter.counts(index) if self._has_scanned else None

    def accelerators(self) -> list[str]:
        return list(self._sources.accelerators.in_use)

    def set_interval(self, index: int, every_ms: int) -> None:
        rules = self._counter.rules
        rules[index] = rules[index]._replace(every_ms=every_ms)
        self._poll_fast()

    def rescan(self, index: int) -> None:
        """Request a full /proc scan, then report the counts of probe `index` even if unchanged."""
        self._waiting.add(index)
        self._scan_wanted.set()

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        table = self._counter.table
        try:
            self._sources.open(loop)
            self._log_accelerators()
            await self._scan(is_background=False)
            self._poll()
            self._has_scanned = True
            loop.add_reader(table.epoll.fileno(), self._ended)
            self._sources.listen()
            self._report(range(len(self._counter.rules)))
            async with asyncio.TaskGroup() as group:
                group.create_task(self._poll_loop())
                group.create_task(self._scan_loop())
                group.create_task(self._poll_without_pidfd())
                group.create_task(self._sources.poll())
        finally:
            loop.remove_reader(table.epoll.fileno())
            self._sources.close()
            self._exit_statuses.close()
            table.close()

    def _log_accelerators(self) -> None:
        used, refused = self.accelerators(), self._sources.accelerators.refused
        without = "; ".join(f"{name}: {why}" for name, why in refused.items())
        self._log.info("accelerators_opened", used=" ".join(used) or None, without=without or None)

    # Kernel events.

    def _ended(self) -> None:
        lost: set[int] = set()
        for process in self._counter.table.ended():
            lost |= self._counter.drop(process)
        self._lost(lost)

    def _exited(self, process: TrackedProcess) -> None:
        """Have the exit status logged for `quorumdog why`, if too few processes remain."""
        self._exit_statuses.follow(process, lambda: bool(self._counter.short(process.targets)))

    def _failed(self, pid: int, status: int) -> None:
        self._exit_statuses.record(pid, status)
        process = self._counter.table.by_pid.get(pid)
        if process is not None and (process.has_exited() or procfs.is_exiting(pid)):
            process.status = status

    def _exiting(self, pids: Iterable[int]) -> None:
        lost: set[int] = set()
        for pid in pids:
            lost |= self._counter.note_exiting(pid)
        if lost:
            self._lost(lost)

    def _renamed(self, pids: Iterable[int]) -> None:
        now_ms = clock.now_ms()
        touched: set[int] = set()
        if self._counter.matcher.has_lists:
            touched |= self._poll()  # a pidfile or control group may include them now
        for pid in pids:
            touched |= self._counter.examine_young(pid, now_ms)
        self._report_or_search(touched)

    def _events_lost(self) -> None:
        self._log.warning("process_events_lost")
        self._scan_wanted.set()

    # Reactions to events.

    def _lost(self, targets: Iterable[int]) -> None:
        self._lost_ms = clock.now_ms()
        self._report_or_search(targets)
        self._poll_fast()
        if self._counter.short():
            self._sources.widen()

    def _report_or_search(self, targets: Iterable[int]) -> None:
        """Report changed process counts; if too few remain, first search for replacements."""
        counter = self._counter
        lost, rules = set(targets), counter.rules_of(targets)
        for _ in range(POLLS_MAX):
            short = counter.short(lost)
            if not short:
                break
            lost = counter.examine_few(short)
            # If a process exited during this poll, its successor may have started after the poll.
            lost |= self._poll(SUCCESSORS_MAX)
            rules |= counter.rules_of(lost)
            if self._missed > self._covered:
                self._waiting |= rules
                self._scan_wanted.set()
                return
        self._report(rules)

    def _report(self, rules: Iterable[int]) -> None:
        if not self._has_scanned:
            return
        if self._counter.table.polled and not self._limited.is_set():
            self._limited.set()
            self._log.warning("processes_limited", held=self._counter.table.fds_max)
        waiting = (
            self._waiting & self._counter.rules_of(self._counter.short()) if self._waiting else ()
        )
        for index in rules:
            if index not in waiting:  # while waiting, a scan searches for a replacement process
                self._changed(index)

    # Polls and scans.

    def _poll(self, at_most: int = YOUNG_MAX) -> set[int]:
        touched, is_complete = self._counter.poll(clock.now_ms(), at_most)
        if not is_complete:
            self._missed += 1
            self._scan_wanted.set()
        return touched

    def _poll_fast(self) -> None:
        is_idle = self._step >= len(FAST_POLL_S)
        self._step = 0
        if is_idle:
            self._must_hurry.set()

    async def _poll_loop(self) -> None:
        while True:
            if await is_set_within(self._must_hurry, self._pause_s()):
                self._must_hurry.clear()
                continue  # start again with a short pause
            self._report_or_search(self._poll())
            self._select_events()

    def _select_events(self) -> None:
        counter = self._counter
        if counter.short():
            self._sources.widen()
        else:
            is_searching = not counter.matcher.has_only_lists
            self._sources.narrow(counter.table.by_pid, needs_other_processes=is_searching)

    def _pause_s(self) -> float:
        if self._step < len(FAST_POLL_S):
            self._step += 1
            return FAST_POLL_S[self._step - 1]
        since_ms = clock.now_ms() - self._lost_ms
        if since_ms < FAST_POLL_MS or (since_ms < SHORT_MS and self._counter.short()):
            return FAST_POLL_S[-1]
        return min((rule.every_ms for rule in self._counter.rules), default=2_000) / 1000

    async def _scan_loop(self) -> None:
        while True:
            is_urgent = await is_set_within(self._scan_wanted, SCAN_EVERY_S)
            self._scan_wanted.clear()
            waiting, self._waiting = self._waiting, set()  # later requests wait for the next scan
            await self._scan(is_background=not is_urgent)
            self._report(waiting)

    async def _scan(self, *, is_background: bool) -> None:
        """Scan all of /proc in batches. A background scan stops early if a new one is requested."""
        missed = self._missed
        counter, measure = self._counter, self._sources.measure
        counter.matcher.begin_scan()
        counter.matcher.refresh()
        if counter.matcher.has_only_lists:
            named = filter(procfs.exists, counter.matcher.all_named())
            pids = [*{*named, *counter.table.by_pid}]
        else:
            pids = await self._off_loop(procfs.pids)
        for start in range(0, len(pids), SLICE):
            part = pids[start : start + SLICE]
            result: ScanResult = await self._off_loop(
                functools.partial(counter.inspect, part, measure)
            )
            self._report_or_search(counter.take(result))
            if is_background and await is_set_within(self._scan_wanted, result.cpu_s / SCAN_SHARE):
                return
        self._covered = missed

    async def _off_loop(self, work: Callable[[], T]) -> T:
        future = asyncio.get_running_loop().run_in_executor(None, work)
        done, _ = await asyncio.wait({future}, timeout=STUCK_S)
        if not done:
            self._log.warning("process_scan_stuck", seconds=STUCK_S)
            waiting, self._waiting = self._waiting, set()
            self._report(waiting)
        return await future

    async def _poll_without_pidfd(self) -> None:
        await self._limited.wait()
        while True:
            await asyncio.sleep(POLLED_EVERY_S)
            if polled := list(self._counter.table.polled.values()):
                work = functools.partial(self._counter.polled_changed, polled)
                lost: set[int] = set()
                for pid in await self._off_loop(work):
                    lost |= self._counter.examine(pid)
                if lost:
                    self._lost(lost)


async def is_set_within(event: asyncio.Event, seconds: float) -> bool:
    """Wait for `event`. Return False if it is not set within `seconds`."""
    try:
        async with asyncio.timeout(seconds):
            return await event.wait()
    except TimeoutError:
        return False
