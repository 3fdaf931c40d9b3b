"""What this node ends in order before it gives up the lead as planned.

Something on this node may need time for that, and may need a successor that is ready for it: today
the keeper with its database server.  VIPs and lease stay meanwhile.  The node resigns when the
*worker* reports that it is done and the successor is fit.  If the worker reports a failure, or the
time limit is over, the node leads on and an alarm has the reason.  Only a node that must leave (its
daemon stops) resigns all the same.  A lost lease waits for nothing: then the preparation ends, and
the hard bound applies as always (docs/election.md, "Preparation").
"""

from dataclasses import dataclass
from typing import Final

from watchdog.core.context import NodeContext
from watchdog.core.events import PreparationReported
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import SECOND, Instant

HANDOVER_FAILED: Final = "HANDOVER_FAILED"
PAUSE_MIN_NS: Final = 60 * SECOND
PAUSE_MAX_NS: Final = 3600 * SECOND
"""After a failure a handover that no operator has asked for waits this long. The pause doubles."""


@dataclass(slots=True)
class PendingResignation:
    """A resignation that waits for the worker."""

    no: int
    """Counts the preparations of this process."""
    reason: Reason
    successor: str | None
    """The node that shall lead next; None: the worker chooses one."""
    must: bool
    """This node resigns even if the preparation fails."""
    until_ns: int
    is_pausable: bool
    """Checks or priorities are the reason, so a pause ends it."""
    is_done: bool = False
    """The successor has everything it needs."""


class HandoverPreparation:
    """The preparation of this node, and what its worker has reported."""

    def __init__(self, ctx: NodeContext) -> None:
        self._ctx = ctx
        self.plan: PendingResignation | None = None
        self._said = PreparationReported()
        self._is_answering = False
        self._no = 0
        self._paused_until_ns = 0
        self._pause_ns = PAUSE_MIN_NS

    @property
    def is_needed(self) -> bool:
        """True if something here must end in order before a planned resignation."""
        return self._said.is_needed

    # --- the worker

    def reported(self, event: PreparationReported) -> None:
        """Store the report of the worker."""
        self._said, self._is_answering = event, True

    def lost(self) -> None:
        """The worker is gone. Its last report stays valid, but it prepares nothing."""
        self._is_answering = False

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
        """Let the worker prepare. False if this node may resign at once.

        `is_asked`: by an operator, who is not kept waiting because of earlier failures.
        """
        if not self._said.is_needed or (must and not self._is_answering):
            return False
        if self.plan is not None:
            self.plan.must |= must
            return True
        if not is_asked and not must and now.boot_ns < self._paused_until_ns:
            return True
        if not self._is_answering:
            self._fail(reason, "its keeper does not answer", now)
            return True
        self._no += 1
        until_ns = now.boot_ns + self._ctx.settings.preparation_ns
        self.plan = PendingResignation(self._no, reason, successor, must, until_ns, is_pausable)
        self._ctx.out.clear_alarm(HANDOVER_FAILED)
        self._ctx.out.note("prepares", reason=reason.text, successor=successor)
        return True

    def finished(self, now: Instant) -> PendingResignation | None:
        """The resignation that is due now, with its final successor; None if there is none."""
        plan, said = self.plan, self._said
        if plan is None:
            return None
        if not said.is_needed:  # there is nothing left that could end in order
            plan.successor = None
            return self._end(plan)
        failure = said.failure if said.done == plan.no else ""
        if said.done == plan.no and not failure:
            plan.successor, plan.is_done = said.successor or None, True
            if plan.successor is None or self._is_fit(plan.successor, now):
                return self._end(plan)
        if not self._is_answering:
            failure = "its keeper has ended"
        elif now.boot_ns >= plan.until_ns:
            failure = failure or f"not done within {self._ctx.settings.preparation_ns // SECOND} s"
        if not failure:
            return None
        if plan.must:
            plan.successor, plan.is_done = None, False
            return self._end(plan)
        self.plan = None
        self._fail(plan.reason, failure, now)
        return None

    def _end(self, plan: PendingResignation) -> PendingResignation:
        self.plan = None
        self._paused_until_ns, self._pause_ns = 0, PAUSE_MIN_NS
        return plan

    def _is_fit(self, name: str, now: Instant) -> bool:
        """True if the successor says that it may lead now, not only after the preparation."""
        roster = self._ctx.roster
        hello = roster.peers[name].hello if name in roster.peers else None
        return hello is not None and hello.eligible and roster.is_candidate(name, now)

    def _fail(self, reason: Reason, why: str, now: Instant) -> None:
        self._paused_until_ns = now.boot_ns + self._pause_ns
        self._pause_ns = min(2 * self._pause_ns, PAUSE_MAX_NS)
        text = f"this node leads on, though it should hand over ({reason.text}): {why}"
        self._ctx.out.alarm(HANDOVER_FAILED, text)

    def obey_pause(self) -> None:
        """End a preparation that checks or priorities have caused. The worker undoes it."""
        plan = self.plan
        if plan is None or not plan.is_pausable:
            return
        if plan.must:  # the daemon stops meanwhile, and only this reason is left
            plan.reason = Reason.of(ReasonCode.STOP)
        else:
            self.plan = None

    def drop(self) -> None:
        """The tenure ends for another reason."""
        self.plan = None

    def next_ns(self) -> int | None:
        """BOOTTIME at which this part needs the next step; None if it needs none."""
        return None if self.plan is None else self.plan.until_ns
