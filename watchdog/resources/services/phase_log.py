"""Logs the runner's phases, and for how long each service had been down when the lease ended.

No decision depends on this module.
"""

from watchdog.log.phase_name import phase_name
from watchdog.log.writer import LogWriter
from watchdog.resources.services.rules import recorder
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.promotion import PromotionState
from watchdog.resources.services.rules.state import ServiceState


class RunnerPhaseLog:
    def __init__(self, planner: ServicePlanner, log: LogWriter) -> None:
        self._planner = planner
        self._log = log
        self._since_ms: dict[str, int] = {}
        """When each service ceased to serve under the current lease."""
        planner.on_phase, planner.on_promotion = self._on_phase, self._on_promotion

    def backdate(self, name: str, began_ms: int) -> None:
        """Count a failure from the start of the job that has found it."""
        if name in self._since_ms:
            self._since_ms[name] = min(self._since_ms[name], began_ms)

    def observe(self, epoch: int, now_ms: int) -> None:
        """Call this before the planner learns of `epoch`."""
        planner = self._planner
        if epoch == planner.election.epoch:
            return
        for service in planner.needed:
            if service.is_complete and service.vitals.began_ms:
                self._since_ms[service.plan.name] = service.vitals.began_ms
            if (name := service.plan.name) in self._since_ms and not planner.is_disabled(service):
                for_ms = now_ms - self._since_ms[name]
                self._log.info("service_was_down", subject=planner.me, service=name, for_ms=for_ms)
        self._since_ms.clear()

    def _on_phase(self, old: ServiceState, new: ServiceState) -> None:
        name, planner = new.plan.name, self._planner
        phase, was = phase_name(type(new.phase)), phase_name(type(old.phase))
        self._log.info("service_phase", service=name, phase=phase, was=was)
        if new.is_complete:
            self._since_ms.pop(name, None)
        elif old.is_complete and planner.election.epoch and not planner.is_disabled(new):
            self._since_ms[name] = old.vitals.began_ms or planner.now

    def _on_promotion(self, old: PromotionState, new: PromotionState) -> None:
        for name, kept in new.recorders.items():
            before = old.recorders[name].phase if name in old.recorders else recorder.Following()
            if type(before) is not type(kept.phase):
                phase, was = phase_name(type(kept.phase)), phase_name(type(before))
                self._log.info("service_record_phase", service=name, phase=phase, was=was)
