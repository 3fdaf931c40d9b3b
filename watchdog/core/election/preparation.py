"""Stops the workloads of the coordinator cleanly before a planned handover.

The services are stopped first and PostgreSQL last, while the node keeps its VIPs and its lease. The
node steps down when everything has stopped and the successor is eligible. If stopping fails or
times out, the node remains coordinator and raises an alarm, unless its daemon is shutting down. If
the lease expires meanwhile, the handover is cancelled and the VIPs are removed on time
(docs/internals/election.md, "Preparation").
"""

from dataclasses import dataclass
from typing import Final

from watchdog.core.context import NodeContext
from watchdog.core.events import PreparationReported
from watchdog.resources.api import KEEPER, RUNNER
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import SECOND, Instant

HANDOVER_FAILED: Final = "HANDOVER_FAILED"
STOP_ORDER: Final = (RUNNER, KEEPER)
PAUSE_MIN_NS: Final = 60 * SECOND
PAUSE_MAX_NS: Final = 3600 * SECOND
"""The bounds of the doubling back-off between automatic handovers after a failed one."""


@dataclass(slots=True)
class PendingResignation:
    """A resignation that waits for the resource managers to stop their workloads."""

    no: int
    reason: Reason
    successor: str | None
    """The node that should lead next; None lets the resource manager choose."""
    must: bool
    """This node resigns even if its workloads fail to stop."""
    until_ns: int
    is_pausable: bool
    """Health checks or priorities caused the handover, so pausing the cluster cancels it."""
    is_done: bool = False
    """The workloads have stopped, and the successor has all of this node's data."""
    stage: int = 0
    """The position in the stop order of the last resource manager that was asked to stop."""


class HandoverPreparation:
    def __init__(self, ctx: NodeContext) -> None:
        self._ctx = ctx
        self.plan: PendingResignation | None = None
        self._reports = dict.fromkeys(STOP_ORDER, PreparationReported())
        self._connected: set[str] = set()
        self.is_keeper_ineligible = False
        self._no = 0
        self._limit_ns = 0
        self._paused_until_ns = 0
        self._pause_ns = PAUSE_MIN_NS
        self._failed: set[ReasonCode] = set()
        """The reasons that the back-off applies to. A refused switchover must delay no failover."""

    @property
    def is_needed(self) -> bool:
        """True if PostgreSQL, or else the managed services, must be stopped before a handover."""
        return self._reports[KEEPER].is_needed

    @property
    def awaits_handover(self) -> bool:
        """True if this node may take over once the coordinator has stopped its workloads."""
        return self._reports[KEEPER].is_heir

    def reported(self, event: PreparationReported) -> None:
        self._reports[event.manager] = event
        self._connected.add(event.manager)

    def lost(self, source: str) -> None:
        """Record that the resource manager `source` disconnected. Its last report stays valid."""
        self._connected.discard(source)

    def plan_for(self, manager: str) -> PendingResignation | None:
        """Return the pending resignation once it is `manager`'s turn to stop; otherwise None."""
        plan = self.plan
        return plan if plan is not None and STOP_ORDER.index(manager) <= plan.stage else None

    def _awaited(self, *, must: bool) -> list[str]:
        """Return the resource managers that must stop their workloads before a handover.

        With `must`, disconnected managers are skipped. If the PostgreSQL primary is already gone,
        the list is empty, because a failover kills the services instead of waiting for them.
        """
        if self.is_keeper_ineligible and not self.is_needed:
            return []
        needed = [name for name in STOP_ORDER if self._reports[name].is_needed]
        return [name for name in needed if name in self._connected or not must]

    # --- the resignation

    def prepare(
        self,
        reason: Reason,
        successor: str | None,
        now: Instant,
        *,
        is_asked: bool,
        must: bool,
        is_pausable: bool,
    ) -> bool:
        """Ask the resource managers to stop their workloads. Return False if none has to.

        Return True if the resignation must wait. `is_asked` (by an operator) skips the back-off.
        With `must`, a slow disk gets no extra time: the guardian kills a node that stops too late.
        """
        awaited = self._awaited(must=must)
        if not awaited:
            return False
        fixed_ns = self._ctx.settings.preparation_ns
        if self.plan is not None:
            if must:
                self.plan.must = True
                self.plan.until_ns = min(self.plan.until_ns, now.boot_ns + fixed_ns)
            return True
        if self.is_backing_off(reason, now) and not is_asked and not must:
            return True
        if lost := [name for name in awaited if name not in self._connected]:
            self._fail(reason, f"its {lost[0]} does not answer", now)
            return True
        self._no += 1
        self._limit_ns = fixed_ns if must else self._ctx.store.stretched(fixed_ns)
        until_ns = now.boot_ns + self._limit_ns
        self.plan = PendingResignation(self._no, reason, successor, must, until_ns, is_pausable)
        self.plan.stage = STOP_ORDER.index(awaited[0])
        self._ctx.out.clear_alarm(HANDOVER_FAILED)
        self._ctx.out.log("prepares", reason=reason.text, successor=successor)
        return True

    def is_backing_off(self, reason: Reason, now: Instant) -> bool:
        return reason.code in self._failed and now.boot_ns < self._paused_until_ns

    def finished(self, now: Instant) -> PendingResignation | None:
        """Continue stopping the workloads. Return the pending resignation once it may proceed."""
        plan = self.plan
        if plan is None:
            return None
        awaited = self._awaited(must=plan.must) or self._awaited(must=False)
        if not awaited:  # no workload is left that could be stopped cleanly
            plan.successor = None
            return self._end(plan)
        manager = next((name for name in awaited if not self._has_stopped(name, plan)), awaited[-1])
        plan.stage = max(plan.stage, STOP_ORDER.index(manager))
        report = self._reports[manager]
        failure = report.failure if report.done == plan.no else ""
        if self._has_stopped(manager, plan):
            plan.successor, plan.is_done = report.successor or None, True
            if plan.successor is None or self._may_lead(plan.successor, now):
                return self._end(plan)
        if manager not in self._connected:
            failure = f"its {manager} has ended"
        elif now.boot_ns >= plan.until_ns:
            failure = failure or f"not done within {self._limit_ns // SECOND} s"
        if not failure:
            return None
        if plan.must:
            plan.successor, plan.is_done = None, False
            return self._end(plan)
        self.plan = None
        self._fail(plan.reason, failure, now)
        return None

    def _has_stopped(self, manager: str, plan: PendingResignation) -> bool:
        report = self._reports[manager]
        return report.done == plan.no and not report.failure

    def _end(self, plan: PendingResignation) -> PendingResignation:
        self.plan = None
        self._paused_until_ns, self._pause_ns = 0, PAUSE_MIN_NS
        self._failed.clear()
        return plan

    def _may_lead(self, name: str, now: Instant) -> bool:
        roster = self._ctx.roster
        hello = roster.peers[name].hello if name in roster.peers else None
        return hello is not None and hello.eligible and roster.is_candidate(name, now)

    def _fail(self, reason: Reason, why: str, now: Instant) -> None:
        self._failed |= {reason.code, ReasonCode.FAILBACK}
        self._paused_until_ns = now.boot_ns + self._pause_ns
        self._pause_ns = min(2 * self._pause_ns, PAUSE_MAX_NS)
        text = f"this node remains coordinator, but should hand over ({reason.text}): {why}"
        if reason.code is ReasonCode.SWITCHOVER:  # it is not retried
            text = f"the switchover was cancelled, and {self._ctx.me} remains coordinator: {why}"
        self._ctx.out.alarm(HANDOVER_FAILED, text)

    def extend(self, by_ns: int) -> None:
        """Give a pending handover more time after a reload, unless the daemon is stopping."""
        if self.plan is not None and not self.plan.must and by_ns > 0:
            self.plan.until_ns += by_ns
            self._limit_ns += by_ns

    def obey_pause(self) -> None:
        """Cancel a handover caused by health checks or priorities, as the cluster is paused."""
        plan = self.plan
        if plan is None or not plan.is_pausable:
            return
        if plan.must:  # the daemon is also stopping, which is now the only reason
            plan.reason = Reason.of(ReasonCode.STOP)
        else:
            self.plan = None

    def drop(self) -> None:
        self.plan = None

    def next_ns(self) -> int | None:
        return None if self.plan is None else self.plan.until_ns
