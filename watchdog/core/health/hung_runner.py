"""Lets a failed coordinator step down without a service runner that hangs or stays dead.

The runner reports every second while it is asked to stop the services. A handover skips it after
HUNG_NS of silence, if this node has failed, a successor is ready, and no service is promotable. The
keeper is never skipped: no earlier report shows that the standbys have the latest commits.

The timeout proves nothing. It only leads to an ordinary teardown, as at lease expiry, so RELEASE
still needs the guardian's confirmation. Until the guardian or the cgroup tree confirms the stop,
the peers are told that services may still run here (docs/internals/waits.md).

No timer is needed, because a leader makes a complete step at least once a second.
"""

from typing import Final

from watchdog.child.resource_api import RUNNER_HUNG, STOP_UNCONFIRMED, STRAY_FOUND
from watchdog.core.components import NodeComponents
from watchdog.core.election.leadership import Leadership, LeadershipPhase
from watchdog.core.election.relay import STALLS, has_indirect_candidate
from watchdog.core.events import PendingStopsChanged, PreparationReported, ServicesGone
from watchdog.core.maintenance import STOP
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import SECOND, Instant

HUNG_NS: Final = 5 * SECOND
UNATTENDED: Final = Reason(
    ReasonCode.SERVICE_FAILED, "a service is down, and the service runner does not answer"
)


class HungRunner:
    def __init__(self, parts: NodeComponents) -> None:
        self._parts = parts
        self._is_killable = False
        self._awaited_ns: int | None = None
        """Since when a report has been awaited."""
        self._is_hung = False
        """It outlasts the tenure, whose end makes a working runner report again."""
        self._are_services_gone = False
        """The cgroup tree has shown a complete stop since the last tenure."""
        self._has_pending_stops = self._has_stray = False

    def reported(self, event: PreparationReported) -> None:
        if event.manager == self._parts.ctx.settings.runner:
            self._is_killable, self._awaited_ns, self._is_hung = event.is_killable, None, False

    def cgroups_read(self, event: ServicesGone | PendingStopsChanged) -> None:
        if isinstance(event, ServicesGone):
            self._are_services_gone = self._parts.leadership is None
        else:
            self._has_pending_stops, self._has_stray = event.has_any, event.has_stray

    @property
    def may_services_run(self) -> bool:
        is_stopped = self._is_torn_down and not self._has_pending_stops
        return self._parts.ctx.settings.has_services and not is_stopped

    @property
    def _is_torn_down(self) -> bool:
        return self._parts.guardian.is_off or self._are_services_gone

    def awaits_service_stop(self, now: Instant) -> bool:
        """Return True if the peers, or the exit of this process, wait for proof of the stop."""
        parts = self._parts
        if parts.leadership is not None or parts.has_exited or self._is_torn_down:
            return False
        is_awaited = self._is_hung or self._is_lost or parts.store.is_lost(now)
        is_awaited |= parts.is_unstopped
        is_awaited |= parts.deciding_vote.is_mode("gateway")  # see `two_node.silent_guardian`
        return parts.ctx.settings.has_services and is_awaited

    def update(self, now: Instant) -> None:
        """Decide what a handover may skip. Call this before a step begins or continues one."""
        parts, leadership, preparation = self._parts, self._parts.active, self._parts.preparation
        runner = parts.ctx.settings.runner if self._is_killable else None
        preparation.skipped, preparation.default_successor = None, None
        preparation.is_urgent = False
        self._time_silence(runner, now)
        parts.eligibility.has_hung_runner = self._is_hung and leadership is None
        if not runner or leadership is None or leadership.phase is not LeadershipPhase.ESCALATED:
            return
        is_unattended = self._is_unattended(leadership)
        preparation.is_urgent = is_unattended or self._has_failed(leadership, now)
        if not (preparation.is_urgent and self._may_skip(now)):
            return
        preparation.skipped = runner
        if parts.deciding_vote.is_held and not parts.ctx.settings.has_replicated_data:
            # If the disk hangs too, this node cannot vote, so its peer needs the deciding vote.
            preparation.default_successor = parts.roster.pair_peer
        if is_unattended:
            parts.leave(UNATTENDED, now, is_pausable=True)

    def publish(self) -> None:
        """Report to the peers in place of a runner that cannot."""
        parts, runner = self._parts, self._parts.ctx.settings.runner
        if parts.has_exited and not parts.guardian.is_connected:
            return  # the guardian's death neither confirms a stop nor undoes one
        self._are_services_gone &= parts.leadership is None
        words = [RUNNER_HUNG] if self._is_hung else []
        if (self._is_hung or self._is_lost) and self.may_services_run:
            words += [STRAY_FOUND, STOP_UNCONFIRMED] if self._has_stray else [STOP_UNCONFIRMED]
        parts.resources.replace_payloads({runner: " ".join(words)} if runner and words else {})
        self._tell_voters()

    def _tell_voters(self) -> None:
        """Hold up the election of a node that can neither hear of the stop nor fence this one.

        This must not depend on how the last tenure ended, which a new process does not know.
        """
        parts = self._parts
        is_awaited = not parts.ctx.settings.has_fence
        parts.is_unstopped = is_awaited and parts.active is None and self.may_services_run

    @property
    def _is_lost(self) -> bool:
        runner = self._parts.ctx.settings.runner
        return runner is not None and not self._parts.preparation.is_manager_connected(runner)

    def _time_silence(self, runner: str | None, now: Instant) -> None:
        if runner is None or not self._is_awaited(runner):
            self._awaited_ns = None
        elif self._awaited_ns is None:
            self._awaited_ns = now.boot_ns
        self._is_hung = self._awaited_ns is not None and now.boot_ns - self._awaited_ns >= HUNG_NS

    def _is_awaited(self, runner: str) -> bool:
        if self._parts.active:
            return self._is_lost or self._parts.preparation.plan_for(runner) is not None
        # A standby's runner gets more time to restart, so that it can probe the services.
        return self._is_hung

    def _has_failed(self, leadership: Leadership, now: Instant) -> bool:
        parts, eligibility = self._parts, self._parts.eligibility
        return bool(
            not eligibility.is_healthy
            or eligibility.elsewhere
            or eligibility.is_called_dead
            or (eligibility.is_vetoed and eligibility.effective_veto(now))
            or parts.sources.own_failure(leadership.epoch)
            or parts.store.is_bad(now)
        )

    def _is_unattended(self, leadership: Leadership) -> bool:
        """Return True if the runner was lost while a service was down, which suspends checks."""
        parts = self._parts
        if not (self._is_hung and self._is_lost):
            return False
        is_intended = any(one.kind == STOP and one.for_ms for one in parts.maintenance.services)
        is_serving = parts.resources.is_steady or is_intended
        return not (is_serving and parts.resources.is_ready(leadership))

    def _has_successor(self, now: Instant) -> bool:
        roster = self._parts.roster
        if self._is_hung and has_indirect_candidate(self._parts.ctx, now):
            return True
        return any(
            roster.is_candidate(name, now) and self._is_working(name)
            for name in roster.peers
            if name not in roster.called_dead
        )

    def _is_working(self, candidate: str) -> bool:
        hello = self._parts.roster.peers[candidate].hello
        assert hello is not None, "a candidate has said HELLO"
        return not any(code in STALLS for code, _ in hello.findings or ())

    def _may_skip(self, now: Instant) -> bool:
        parts, plan = self._parts, self._parts.preparation.plan
        is_overdue = plan is not None and now.boot_ns >= plan.until_ns
        if parts.maintenance.is_paused or not (self._is_hung or is_overdue):
            return False
        # Versions up to 0.5.0 send no `startup`, and start a service whose stop is unconfirmed.
        hellos = (x.hello for x in parts.roster.peers.values() if not x.member.witness)
        return all(hello.startup for hello in hellos if hello) and self._has_successor(now)
