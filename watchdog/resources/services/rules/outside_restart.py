"""Distinguishes a service failure from a restart by an administrator or a package upgrade.

quorumdog waits for such a restart, for a limited time, only if there is evidence of it. Otherwise a
service that is down has failed and is recovered immediately. A package manager's lock only prolongs
a wait: a service can crash during an upgrade.
"""

from enum import Enum, auto
from typing import Final

from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.systemd import UnitStatus
from watchdog.timing.duration import format_ms

UPGRADE_MS: Final = 15 * 60_000
"""How long a package manager may keep a service stopped."""


class OutsideEvidence(Enum):
    """What shows that someone other than quorumdog is stopping or restarting a service."""

    NONE = auto()
    BUSY = auto()
    """systemd or the service's script is stopping, starting or reloading it."""
    STOPPED = auto()
    """The service has stopped because someone asked it to."""
    BACK = auto()
    """The service is running again, as a new instance that quorumdog did not start."""
    DEPENDENCY = auto()
    """The service is down while another one that it needs is being restarted."""


class OutsideStep(Enum):
    WAIT = auto()
    ADOPT = auto()
    START = auto()
    """Start the service in place, without counting a failure."""
    FAIL = auto()


def evidence_of(unit: UnitStatus, before: UnitStatus) -> OutsideEvidence:
    """Return what the status of `unit` shows about a stop or restart outside quorumdog.

    `before` is the unit's status when the service was last found healthy.
    """
    if unit.auto_restarts > before.auto_restarts:
        return OutsideEvidence.NONE  # its own Restart= setting has reacted to a crash
    if unit.has_job or (unit.is_stop_requested and unit.state == "deactivating"):
        return OutsideEvidence.BUSY
    if unit.is_stop_requested:
        return OutsideEvidence.STOPPED
    is_new = unit.started_us != before.started_us or unit.pid not in (0, before.pid)
    is_back = is_new and unit.state in ("active", "reloading")
    return OutsideEvidence.BACK if is_back else OutsideEvidence.NONE


class OutsideWait:
    """Decides how long to wait for a service that was stopped outside quorumdog, and what next."""

    def __init__(self, plan: ServicePlan, now: int) -> None:
        self.text = ""
        """The message for the last decision: what is being waited for, or why the service has
        failed."""
        self._plan = plan
        self._began_ms = now
        self._stopped_ms: int | None = None
        self._must_start = False
        self._has_lost_dependency = False

    def decide(
        self, evidence: OutsideEvidence, now: int, *, is_upgrading: bool, is_paused: bool
    ) -> OutsideStep:
        plan, waited_ms = self._plan, now - self._began_ms
        if evidence is OutsideEvidence.BACK:
            return OutsideStep.ADOPT
        if evidence is OutsideEvidence.DEPENDENCY:  # the dependency's own wait is limited
            self._must_start = self._has_lost_dependency = True
            return self._wait("waiting for the restart of a service that it needs")
        if evidence is OutsideEvidence.BUSY:
            self._stopped_ms, self._must_start = None, False
            limit_ms = UPGRADE_MS * is_upgrading + plan.stop_timeout_ms + plan.start_timeout_ms
            if is_paused or waited_ms < limit_ms:
                return self._wait("it is being restarted or stopped outside quorumdog")
            return self._fail("its restart outside quorumdog has timed out")
        is_stopped = evidence is OutsideEvidence.STOPPED
        if is_paused and (is_stopped or self._must_start):
            self._must_start = True
            return self._wait("it was stopped outside quorumdog, and is started after the pause")
        if (
            is_upgrading
            and waited_ms < UPGRADE_MS
            and (is_stopped or not self._has_lost_dependency)
        ):
            self._must_start = True  # Debian's packages do not start a unit that is disabled
            return self._wait("it is stopped for a package upgrade, and is started after that")
        if self._must_start:
            return OutsideStep.START
        if not is_stopped:
            return self._fail("its restart outside quorumdog has failed")
        self._stopped_ms = now if self._stopped_ms is None else self._stopped_ms
        grace = format_ms(plan.restart_grace_ms)
        if now - self._stopped_ms < plan.restart_grace_ms:
            return self._wait(f"it was stopped outside quorumdog; waiting {grace} for its start")
        return self._fail(f"it was stopped outside quorumdog, and not started within {grace}")

    def _wait(self, text: str) -> OutsideStep:
        self.text = text
        return OutsideStep.WAIT

    def _fail(self, text: str) -> OutsideStep:
        self.text = text
        return OutsideStep.FAIL
