"""Deposes a leader that the health checks of a quorum report dead.

A report never shortens a lease. A voter may only *stop renewing* the lease, which is always safe.
It does so while a quorum reports the leader dead and some eligible node is not reported dead, but
for at most twice `timing.promise_ns`. If the next leader is also reported dead within a minute,
only an alarm is raised, because a blocked health-check port must not cause repeated failovers.
"""

from typing import Final

from watchdog.core.context import NodeContext
from watchdog.core.health.eligibility import Eligibility
from watchdog.core.messages import ResignRequest, Tenure
from watchdog.timing.instant import SECOND, Instant

QUIET_NS: Final = 60 * SECOND
REQUEST_VALID_NS: Final = 2 * SECOND
WANDERING: Final = "VERDICTS_WANDER"


class PeerHealthPolicy:
    def __init__(self, ctx: NodeContext, eligibility: Eligibility) -> None:
        self._ctx = ctx
        self._eligibility = eligibility
        self.dead: set[str] = set()
        self._withholding: tuple[str, int] | None = None
        self._deposed_ns: int | None = None
        self._requests: dict[str, tuple[Tenure, int]] = {}
        self._asked_ns = -QUIET_NS
        self._asked: str | None = None

    def _callers(self, subject: str, now: Instant) -> list[str]:
        """Return the reachable voters that report `subject` dead."""
        roster = self._ctx.roster
        callers = [self._ctx.me] if subject in self.dead else []
        for name, peer in roster.peers.items():
            hello = peer.hello
            if hello and subject in hello.verdicts and roster.is_reachable(name, now):
                callers.append(name)
        return callers

    def is_called_dead(self, subject: str, now: Instant) -> bool:
        """Return True if a quorum reports `subject` dead."""
        return self._ctx.roster.weights.has_quorum(self._callers(subject, now))

    def _has_alternative(self, leader: str, now: Instant) -> bool:
        ctx = self._ctx
        if self._eligibility.is_eligible(now) and not self.is_called_dead(ctx.me, now):
            return True
        others = (name for name in ctx.roster.peers if name != leader)
        return any(
            ctx.roster.is_candidate(name, now) and not self.is_called_dead(name, now)
            for name in others
        )

    def decide_to_withhold(self, leader: str, now: Instant) -> bool:
        """Return True if this voter should stop renewing the lease of a leader reported dead."""
        if self._eligibility.maintenance.is_paused or not self.is_called_dead(leader, now):
            self._ctx.out.clear_alarm(WANDERING)
            self._withholding = None
            return False
        if not self._has_alternative(leader, now):
            self._withholding = None
            return False
        if self._withholding is None or self._withholding[0] != leader:
            quiet_since = self._deposed_ns
            if quiet_since is not None and now.boot_ns - quiet_since < QUIET_NS:
                text = f"{leader} is called dead by a quorum, soon after another leader: ignored"
                self._ctx.out.alarm(WANDERING, text)
                return False
            self._withholding = (leader, now.boot_ns)
        began_ns = self._withholding[1]
        return now.boot_ns - began_ns <= 2 * self._ctx.timing.promise_ns

    def ask_to_resign(self, leader: str, tenure: Tenure, now: Instant) -> None:
        """Ask a leader that is reported dead to resign, at most once per heartbeat interval."""
        if now.boot_ns - self._asked_ns < self._ctx.timing.beacon_ns:
            return
        self._asked_ns, self._asked = now.boot_ns, leader
        request = ResignRequest(tenure.no, None, "called dead by a quorum", by_verdict=True)
        self._ctx.send(leader, request, now)

    def resign_requested(self, peer: str, tenure: Tenure, now: Instant) -> bool:
        """Count a voter's request that this leader resign. Return True once a quorum has asked."""
        if self._eligibility.maintenance.is_paused:
            return False  # the voter does not know of the pause yet
        self._requests[peer] = (tenure, now.boot_ns)
        fresh = {
            name
            for name, (asked, at_ns) in self._requests.items()
            if asked == tenure and now.boot_ns - at_ns < REQUEST_VALID_NS
        }
        return self._ctx.roster.weights.has_quorum(fresh | (self.dead & {self._ctx.me}))

    def promise_ended(self, holder: str, now: Instant) -> None:
        """Record whether `holder` lost its lease because it was reported dead."""
        self._ctx.out.clear_alarm(WANDERING)
        is_withheld = self._withholding is not None and self._withholding[0] == holder
        if is_withheld or self._was_asked(holder, now):
            self._withholding = self._asked = None
            self._deposed_ns = now.boot_ns

    def _was_asked(self, holder: str, now: Instant) -> bool:
        """Return True if this node recently asked `holder` to resign for being reported dead."""
        valid_ns = REQUEST_VALID_NS + self._ctx.timing.promise_ns
        return self._asked == holder and now.boot_ns - self._asked_ns < valid_ns
