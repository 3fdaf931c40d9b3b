"""Gathers the findings about a Redis or MariaDB, and acts on `rules/judgement.py`."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from watchdog.log.writer import LogWriter
from watchdog.resources.services import drivers, server_probes
from watchdog.resources.services.rules import events, health_report, judgement
from watchdog.resources.services.rules.health import Health, Verdict, Vitals, health_of
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import AgentJob, Position, ServiceState
from watchdog.resources.services.worker import Outcome
from watchdog.system import procfs
from watchdog.timing import clock

PERIOD_MS: Final = 1_000
FLUSHED_MS: Final = 4_000
"""A disk that holds up a commit shows a symptom within this time, which is below `LAG_MAX_MS`."""
DISK_PERIOD_MS: Final = 2_000
GREETING_S: Final = 10


class HealthWatch:
    """Keeps `service.vitals` current. `question` asks the server, and raises OSError."""

    def __init__(
        self,
        service: ServiceState,
        planner: ServicePlanner,
        log: LogWriter,
        wake: Callable[[], None],
        question: Callable[[], Awaitable[Health]],
    ) -> None:
        self.directory: Path | None = None
        """Where the server has its data."""
        self.log_directory: Path | None = None
        """Where MariaDB has its binary log."""
        self.is_logged = not service.plan.is_redis
        self._name, self._planner, self._log, self._wake = service.plan.name, planner, log, wake
        self._removed = ServiceState(service.plan)
        self._question = question
        self._answer, self._answered_ms = Health.UNKNOWN, 0
        self._asked_ms: int | None = None
        self._greeted_ms: int | None = None
        """Since when a second connection has had no answer."""
        self._alive_ms = 0
        """When one last had an answer."""
        self._disk_test_ms: int | None = None
        self._is_disk_unwritable = self._is_working = False
        self._process: tuple[int, procfs.ProcStat | None] = 0, None
        self._positions: tuple[Position | None, Position | None] = None, None
        """The last position of the local primary that has reached its disk, and the latest."""
        self._advanced_ms = 0
        self._device = 0
        self._writes: list[bytes] = []
        self._written_ms = 0
        """When `_device` last completed another write while the test waited."""

    async def run(self) -> None:
        """Test the disk. A slow one must not delay the questions."""
        while True:
            await asyncio.sleep(min(DISK_PERIOD_MS, judgement.notice_ms(self._service.plan)) / 1000)
            if (path := self.directory) and self._service.is_up and self.is_logged:
                self._disk_test_ms = clock.now_ms()
                found = await asyncio.to_thread(self._is_unwritable, path)
                self._is_disk_unwritable, self._disk_test_ms = found, None

    async def watch_jobs(self) -> None:
        """Tell a slow job from a frozen server. A statement that waits for a lock is silent too."""
        while True:
            job = self._service.job
            await asyncio.sleep(judgement.notice_ms(self._service.plan) / 3 / 1000)
            while judgement.is_occupied(self._service) and self._service.job is job:
                self._greeted_ms = self._greeted_ms or clock.now_ms()
                if await drivers.is_silent(self._service.plan, GREETING_S):
                    await asyncio.sleep(PERIOD_MS / 1000)
                    continue
                self._alive_ms, job = clock.now_ms(), None
                if self._answer is Health.SILENT:
                    self._answer = Health.UNKNOWN
            self._greeted_ms = None

    @property
    def is_due(self) -> bool:
        is_old = clock.now_ms() - self._answered_ms >= PERIOD_MS
        return self._service.is_measured and (is_old or self._answer is Health.SILENT)

    async def ask(self, timeout_s: float) -> Health:
        """The caller must hold the connection, or another request's wait would count as silence."""
        self._asked_ms = clock.now_ms()
        try:
            async with asyncio.timeout(timeout_s):
                answer = await self._question()
        except OSError as error:
            answer = health_of(error)
        finally:
            self._asked_ms = None
        if answer in (Health.NOT_LISTENING, Health.UNKNOWN) and answer is not self._answer:
            # Only the agent can tell now, and the replicas of an unread primary soon stop counting.
            self._planner.apply(self._name, events.Signal.MONITOR_DUE)
        self._answer, self._answered_ms = answer, clock.now_ms()
        return answer

    def flushed(self, position: Position) -> Position | None:
        """Note a new reading of the position, and return its `ServerReading.flushed`."""
        service, now = self._service, clock.now_ms()
        if service.state != "promoted" or service.plan.is_redis:
            self._positions = None, None
        elif position != self._positions[1]:
            self._positions, self._advanced_ms = (self._positions[1], position), now
        is_slow = self._disk_wait_ms(now) >= PERIOD_MS
        is_stuck = is_slow or service.vitals.health is Health.CANNOT_PERSIST
        if not is_stuck and now - self._advanced_ms >= FLUSHED_MS:
            self._positions = self._positions[1], self._positions[1]
        return self._positions[0] if is_stuck else None

    def step(self, pid: int) -> None:
        service, planner, now = self._service, self._planner, clock.now_ms()
        if not (service.is_up and service.is_measured):
            if service.state != "unknown":
                self._answer, self._is_disk_unwritable = Health.UNKNOWN, False
            if service.vitals != Vitals():
                planner.apply(self._name, Vitals())
            return
        if service.replication.is_known:
            self.is_logged = not service.replication.is_volatile
        self._read_device(now)
        self._read_process(pid, now)
        found, is_paused = self._findings(now), planner.election.is_paused
        is_ill = judgement.health_of(service, found).is_symptom
        others = self._others if is_ill else judgement.Others()
        vitals = judgement.judged(service, found, others, now, is_paused=is_paused)
        if vitals != service.vitals:
            planner.apply(self._name, vitals)
        if vitals.verdict is Verdict.KILL:
            why = health_report.symptom(vitals.health)
            planner.apply(self._name, events.StopLimited(0))
            planner.apply(self._name, events.Died(why, now))
            planner.apply(self._name, Vitals())
            count = self._service.failures.total
            self._log.warning("service_failed", service=self._name, why=why, fail_count=count)
            self._wake()

    async def execute(
        self,
        job: AgentJob,
        run: Callable[[], Awaitable[Outcome]],
        refresh: Callable[[], Awaitable[None]],
    ) -> Outcome:
        """Call `run`, but do not let a job fail only because the agent was turned away.

        A job that must establish the role is repeated instead. `refresh` calls `ask`.
        """
        began_ms, earlier = clock.now_ms(), None
        while (outcome := await run())[0] == "failed" and judgement.may_excuse(self._service, job):
            try:
                await asyncio.wait_for(refresh(), PERIOD_MS / 1000)
                health = judgement.health_of(self._service, self._findings(clock.now_ms()))
            except TimeoutError:
                health = Health.SILENT
            service, took_ms = self._service, clock.now_ms() - began_ms
            is_repeated, is_alone = health is earlier, health.is_hung and self._others.are_absent
            match judgement.after_failure(
                service, job, health, took_ms, is_repeated=is_repeated, is_alone=is_alone
            ):
                case judgement.Failure.COUNTS:
                    break
                case judgement.Failure.IGNORED:
                    return "promoted" if service.state == "promoted" else "running", ""
                case judgement.Failure.RETRIED:
                    await asyncio.sleep(PERIOD_MS / 1000 if earlier else 0)
            earlier = health
        return outcome

    def _findings(self, now: int) -> judgement.Findings:
        greeted_ms = self._greeted_ms if judgement.is_occupied(self._service) else None
        return judgement.Findings(
            self._answer,
            now - max(min(self._asked_ms or now, greeted_ms or now), self._alive_ms),
            min(self._disk_wait_ms(now), now - self._written_ms),
            self._is_disk_unwritable,
            self._is_working,
            self.is_logged,
            now - self._answered_ms,
        )

    def _is_unwritable(self, data: Path) -> bool:
        """Runs in a thread."""
        for directory in dict.fromkeys((data, self.log_directory or data)):
            self._device = 0
            self._device = server_probes.device_of(directory)
            if server_probes.is_unwritable(directory):
                return True
        return False

    def _disk_wait_ms(self, now: int) -> int:
        return now - max(self._disk_test_ms or now, self._advanced_ms)

    def _read_device(self, now: int) -> None:
        """On a busy disk, the test can wait for a long time behind other writes."""
        is_slow = self._device and self._disk_wait_ms(now) >= PERIOD_MS // 2
        writes = procfs.completed_writes(self._device) if is_slow else []
        if writes and self._writes and writes != self._writes:
            self._written_ms = now
        self._writes = writes

    def _read_process(self, pid: int, now: int) -> None:
        read_ms, before = self._process
        if not (pid and (self._asked_ms or self._greeted_ms or self._answer is Health.SILENT)):
            self._process, self._is_working = (0, None), False
        elif now - read_ms >= PERIOD_MS:
            self._process = now, procfs.stat(pid)
            after, is_busy = self._process[1], self._written_ms > read_ms
            self._is_working = server_probes.is_working(before, after, is_disk_busy=is_busy)

    @property
    def _others(self) -> judgement.Others:
        planner = self._planner
        instances = planner.promotion.choices[self._name].instances
        return judgement.others_of(self._service, instances, planner.election, planner.successors)

    @property
    def _service(self) -> ServiceState:
        return self._planner.services.get(self._name, self._removed)
