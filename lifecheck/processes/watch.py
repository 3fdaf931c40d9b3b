"""Watches the processes of all rules: the kernel reports their end, and looks find new ones.

Rule: when processes are missing, new ones are looked for before the loss is reported: a daemon that
forks twice or is replaced by its successor has not failed. A look takes microseconds
(newcomers.py). A scan of all processes is needed only at the start, for late changes of a title
and after lost events. It runs in a thread, because reading one hanging process can block.
"""

import asyncio
import functools
import os
from collections.abc import Callable, Iterable, Sequence
from typing import Final, Protocol, TypeVar

from lifecheck.processes.accelerators import Accelerators
from lifecheck.processes.accelerators.sources import AcceleratorSet
from lifecheck.processes.counter import MatchCounts, ProcessCounter, ScanResult
from lifecheck.processes.matching import ProcessRule
from lifecheck.processes.new_pids import YOUNG_MAX
from lifecheck.processes.pidfds import how_ended
from watchdog.system import procfs
from watchdog.timing import clock

HURRY_S: Final = (0.005, 0.01, 0.02, 0.05, 0.1)
"""Pauses between the looks after a loss; the last one is repeated."""
HURRY_MS: Final = 3_000
SHORT_MS: Final = 60_000
"""While processes are missing, looks continue at that pace, but no longer than this."""
SCAN_EVERY_S: Final = 10.0
SCAN_SHARE: Final = 1 / 500
"""Maximum share of one processor for a scan; with many processes it takes longer."""
SLICE: Final = 256
UNHELD_EVERY_S: Final = 1.0
STUCK_S: Final = 2.0
SUCCESSORS_MAX: Final = 16
"""Maximum number of young processes that are examined before a loss is reported, newest first. A
busy machine starts hundreds, and a loss cannot wait for them; the rest follows after HURRY_S."""
LOOKS_MAX: Final = 4
"""Maximum number of looks before a loss is reported, as a successor may also be replaced."""
EXPLAINED_MAX: Final = 16
"""Pidfds that are kept for a moment to find out how their processes have ended."""
REAPED_S: Final = 0.2
"""After this time, the parent of an ended process has usually waited for it."""
T = TypeVar("T")


class WatchLog(Protocol):
    """Logs events of the watch."""

    def info(self, event: str, /, **fields: str | float | bool | None) -> None:
        """Log an event."""

    def warning(self, event: str, /, **fields: str | float | bool | None) -> None:
        """Log an event that needs attention."""


class ProcessWatch:
    """Counts the processes of each rule; calls `changed` with its index after a change."""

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
            accelerators, self._renamed, self._exiting, self._events_lost
        )
        self._census = ProcessCounter(rules, self._sources.forget)
        self._has_looked = False
        self._waiting: set[int] = set()
        """Rules that are reported after the next scan."""
        self._missed = 0
        """Number of looks that could not examine all new processes."""
        self._covered = 0
        """How many of those looks have been made up for by a later scan."""
        self._scan_wanted = asyncio.Event()
        self._must_hurry = asyncio.Event()
        self._step = len(HURRY_S)
        self._lost_ms = clock.now_ms() - SHORT_MS
        self._limited = asyncio.Event()
        self._unexplained: dict[int, int] = {}
        """The pidfds of processes that are missing, with their pids."""

    def seen(self, index: int) -> MatchCounts | None:
        """Return the counts of a rule; None before the first look has ended."""
        return self._census.seen(index) if self._has_looked else None

    def accelerators(self) -> list[str]:
        """Return the names of the accelerators in use."""
        return list(self._sources.accelerators.in_use)

    def pace(self, index: int, every_ms: int) -> None:
        """Set how often to look for new processes of a rule."""
        rules = self._census.rules
        rules[index] = rules[index]._replace(every_ms=every_ms)
        self._look_often()

    def look_again(self, index: int) -> None:
        """Scan all processes now; then `changed` is called."""
        self._waiting.add(index)
        self._scan_wanted.set()

    async def run(self) -> None:
        """Watch until cancelled."""
        loop = asyncio.get_running_loop()
        table = self._census.table
        try:
            self._sources.open(loop)
            self._log_accelerators()
            await self._scan(is_gentle=False)
            self._look()
            self._has_looked = True
            loop.add_reader(table.epoll.fileno(), self._ended)
            self._sources.listen()
            self._report(range(len(self._census.rules)))
            async with asyncio.TaskGroup() as group:
                group.create_task(self._looks())
                group.create_task(self._scans())
                group.create_task(self._poll_unheld())
                group.create_task(self._sources.poll())
        finally:
            loop.remove_reader(table.epoll.fileno())
            self._sources.close()
            table.close()

    def _log_accelerators(self) -> None:
        used, refused = self.accelerators(), self._sources.accelerators.refused
        without = "; ".join(f"{name}: {why}" for name, why in refused.items())
        self._log.info("accelerators_opened", used=" ".join(used) or None, without=without or None)

    # Events of the kernel.

    def _ended(self) -> None:
        lost: set[int] = set()
        ended = self._census.table.ended()
        room = EXPLAINED_MAX - len(self._unexplained)
        kept = {os.dup(held.fd): held.pid for held in ended[:room]}
        for held in ended:
            lost |= self._census.drop(held)
        self._lost(lost)
        if kept and self._census.short(lost):
            self._unexplained |= kept
            asyncio.get_running_loop().call_later(REAPED_S, self._explain, kept)
            return
        for fd in kept:
            os.close(fd)

    def _explain(self, kept: Iterable[int]) -> None:
        """Log how missing processes have ended, for `quorumdog why`."""
        for fd in kept:
            pid = self._unexplained.pop(fd)
            if how := how_ended(fd):
                self._log.info("process_ended", pid=pid, how=how)
            os.close(fd)

    def _exiting(self, pids: Iterable[int]) -> None:
        lost: set[int] = set()
        for pid in pids:
            lost |= self._census.note_exiting(pid)
        if lost:
            self._lost(lost)

    def _renamed(self, pids: Iterable[int]) -> None:
        """Handle processes that called exec or changed their name."""
        now_ms = clock.now_ms()
        touched: set[int] = set()
        if self._census.matcher.has_lists:
            touched |= self._look()  # a pidfile or control group may include them now
        for pid in pids:
            touched |= self._census.examine_young(pid, now_ms)
        self._report_or_search(touched)

    def _events_lost(self) -> None:
        self._log.warning("process_events_lost")
        self._scan_wanted.set()

    # Reactions to events.

    def _lost(self, targets: Iterable[int]) -> None:
        self._lost_ms = clock.now_ms()
        self._report_or_search(targets)
        self._look_often()

    def _report_or_search(self, targets: Iterable[int]) -> None:
        """Report these targets. If processes are missing, look for successors first."""
        census = self._census
        lost, rules = set(targets), census.rules_of(targets)
        for _ in range(LOOKS_MAX):
            short = census.short(lost)
            if not short:
                break
            lost = census.examine_few(short)
            # If a process ended during this look, its successor may be newer than the look.
            lost |= self._look(SUCCESSORS_MAX)
            rules |= census.rules_of(lost)
            if self._missed > self._covered:
                self._waiting |= rules
                self._scan_wanted.set()
                return
        self._report(rules)

    def _report(self, rules: Iterable[int]) -> None:
        if not self._has_looked:
            return
        if self._census.table.unheld and not self._limited.is_set():
            self._limited.set()
            self._log.warning("processes_limited", held=self._census.table.fds_max)
        waiting = (
            self._waiting & self._census.rules_of(self._census.short()) if self._waiting else ()
        )
        for index in rules:
            if index not in waiting:  # a scan still looks for its successor
                self._changed(index)

    # Looks and scans.

    def _look(self, at_most: int = YOUNG_MAX) -> set[int]:
        touched, is_complete = self._census.look(clock.now_ms(), at_most)
        if not is_complete:
            self._missed += 1
            self._scan_wanted.set()
        return touched

    def _look_often(self) -> None:
        is_resting = self._step >= len(HURRY_S)
        self._step = 0
        if is_resting:
            self._must_hurry.set()

    async def _looks(self) -> None:
        while True:
            if await _within(self._must_hurry, self._pause_s()):
                self._must_hurry.clear()
                continue  # start again with a short pause
            self._report_or_search(self._look())

    def _pause_s(self) -> float:
        if self._step < len(HURRY_S):
            self._step += 1
            return HURRY_S[self._step - 1]
        since_ms = clock.now_ms() - self._lost_ms
        if since_ms < HURRY_MS or (since_ms < SHORT_MS and self._census.short()):
            return HURRY_S[-1]
        return min((rule.every_ms for rule in self._census.rules), default=2_000) / 1000

    async def _scans(self) -> None:
        while True:
            is_urgent = await _within(self._scan_wanted, SCAN_EVERY_S)
            self._scan_wanted.clear()
            waiting, self._waiting = self._waiting, set()  # later requests wait for the next scan
            await self._scan(is_gentle=not is_urgent)
            self._report(waiting)

    async def _scan(self, *, is_gentle: bool) -> None:
        """Look at all processes, part by part. An urgent scan interrupts a gentle one."""
        missed = self._missed
        census, measure = self._census, self._sources.measure
        census.matcher.begin_scan()
        census.matcher.refresh()
        pids = await self._off_loop(procfs.pids)
        for start in range(0, len(pids), SLICE):
            part = pids[start : start + SLICE]
            result: ScanResult = await self._off_loop(
                functools.partial(census.inspect, part, measure)
            )
            self._report_or_search(census.take(result))
            if is_gentle and await _within(self._scan_wanted, result.cpu_s / SCAN_SHARE):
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

    async def _poll_unheld(self) -> None:
        """Poll the processes without a pidfd, as soon as there are any."""
        await self._limited.wait()
        while True:
            await asyncio.sleep(UNHELD_EVERY_S)
            if unheld := list(self._census.table.unheld.values()):
                work = functools.partial(self._census.unheld_changed, unheld)
                lost: set[int] = set()
                for pid in await self._off_loop(work):
                    lost |= self._census.examine(pid)
                if lost:
                    self._lost(lost)


async def _within(event: asyncio.Event, seconds: float) -> bool:
    """True if the event was set within this time."""
    try:
        async with asyncio.timeout(seconds):
            return await event.wait()
    except TimeoutError:
        return False
