"""Connects the restarts outside quorumdog with the planner, the health checks and the log."""

import asyncio
from collections.abc import Mapping
from typing import Final

from watchdog.log.writer import LogWriter
from watchdog.resources.services.rules.outside_restart import OutsideEvidence
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import ServiceState
from watchdog.resources.services.worker import ServiceWorker

JOURNAL_DELAY_S: Final = 0.5
"""Reading the journal must not delay the restart, and journald needs time to store the lines."""


class AdministrationTracker:
    """Keeps the planner informed of what administrators and packages do to the services."""

    def __init__(
        self, planner: ServicePlanner, workers: Mapping[str, ServiceWorker], log: LogWriter
    ) -> None:
        self._planner = planner
        self._workers = workers
        self._log = log

    def step(self) -> None:
        running = self._running()
        for name, service in self._planner.services.items():
            watch = self._workers[name].outside
            watch.is_paused = self._planner.election.is_paused
            needs = set(service.plan.after)
            for other in reversed(self._planner.services.values()):
                needs.update(other.plan.after if other.plan.name in needs else ())
            watch.dependencies = [self._workers[x].outside for x in needs if x in running]
            service.outside = watch.waiting if name in running else ""
            service.wants_start = watch.wants_start and name in running
            if service.wants_start:
                watch.start_blocker = self._planner.in_place_blocker(service)

    async def is_restarting(self, within_ms: int) -> bool:
        """Return True if a service is being restarted outside quorumdog, or was `within_ms` ago."""
        watches = {name: self._workers[name].outside for name in self._running()}
        if any(watch.is_recent(within_ms) for watch in watches.values()):
            return True
        found = await asyncio.gather(*(watch.evidence() for watch in watches.values()))
        names = [name for name, x in zip(watches, found, strict=True) if x != OutsideEvidence.NONE]
        for name, service in self._running().items():
            if name in names and not watches[name].waiting:
                service.suspect("")
        return bool(names) or any(watch.is_recent(within_ms) for watch in watches.values())

    async def add_log_line(self, service: ServiceState, worker: ServiceWorker) -> None:
        """Add a log line of a unit that has just died to the reason of its failure."""
        status, worker.failed_unit = worker.failed_unit, None
        why = service.why
        if status is None:
            return
        await asyncio.sleep(JOURNAL_DELAY_S)
        if line := await worker.agent.log_line(status):
            self._log.warning("service_output", service=service.plan.name, text=line)
            if service.why == why:
                service.why = f"{why}: {line}"

    def _running(self) -> dict[str, ServiceState]:
        services = self._planner.services.items()
        return {name: x for name, x in services if x.can_adopt and x.is_up and not x.is_changing}
