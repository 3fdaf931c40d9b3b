"""The leader role: heartbeats, lease renewal and acquiring the VIPs.

The leader sends a heartbeat every interval, or sooner if no quorum has acknowledged the last one.
After each lease renewal it asks the privileged (guardian) process to keep the VIPs longer. If a
member is stuck in a higher term, the leader is re-elected above that term without an outage.

The leader acquires the VIPs only when a quorum has acknowledged a heartbeat and enough of the lease
is left. It must also be eligible, its resource managers must be ready, the removal of VIPs that it
held earlier must be confirmed, and no other host may answer for a VIP.
"""

from dataclasses import dataclass, field
from enum import Enum
from typing import Final

from watchdog.core.context import NodeContext
from watchdog.core.election.candidacy import Ballot
from watchdog.core.election.guardian_state import LeaseRound
from watchdog.core.election.stable_store import WRITE_TIMEOUT_NS
from watchdog.core.health.eligibility import Eligibility
from watchdog.core.health.vip_probe import VipProbe
from watchdog.core.messages import Beacon, Grant, Nack, Tenure, Vote
from watchdog.status.reasons import ReasonCode
from watchdog.timing.instant import SECOND, Instant, elapsed_hi

PROBE_GRACE_NS: Final = 2 * SECOND
"""Extra time that a new leader gets to acquire the VIPs while another host answers for one."""


class LeadershipPhase(Enum):
    ELECTED = "elected"
    ESCALATING = "escalating"
    ESCALATED = "escalated"
    RESIGNING = "resigning"


@dataclass(slots=True)
class Reelection:
    """A re-election of the current leader in a higher term. It leads in the old term meanwhile."""

    term: int
    since: Instant
    votes: set[str] = field(default_factory=set)
    is_open: bool = False


class Leadership:
    def __init__(
        self,
        ctx: NodeContext,
        eligibility: Eligibility,
        probe: VipProbe,
        ballot: Ballot,
        now: Instant,
    ) -> None:
        self._ctx = ctx
        self._eligibility = eligibility
        self._probe = probe
        self.lease = ballot.lease
        self.tenure: Tenure = ballot.tenure
        self.term = ballot.term
        self.epoch = ballot.term
        self.phase = LeadershipPhase.ELECTED
        self.was_on = False
        self.is_armed = False
        """The hook that runs after adding the VIPs has succeeded, so services should be up."""
        self.on_since_ns: int | None = None
        """BOOTTIME at which the VIPs were up and the escalation hook started."""
        self._escalation_from_ns = now.boot_ns
        self._asked_ns = now.boot_ns
        self._waited_ns = 0
        """The total time that the privileged process took for requests that it then refused."""
        self._beacon_voters: set[str] = set()
        self._beacon_ns = now.boot_ns
        self._extended_to: LeaseRound | None = None
        self._asked_with: LeaseRound | None = None
        """The lease renewal of the last request to add the VIPs. A retry needs a later one."""
        self._reelection: Reelection | None = None
        self._reelected: Instant | None = None
        self.lease.recount()  # the votes already count toward the lease

    # --- heartbeats and their acknowledgements

    def beacon(self, now: Instant) -> None:
        self._beacon_ns = now.boot_ns
        self._ctx.out.put(self.lease.open_round(now))

    def tick(self, now: Instant) -> None:
        """Start a lease renewal if one is due, and check periodically for VIP conflicts."""
        if self.phase is LeadershipPhase.RESIGNING:
            return
        if self.phase is LeadershipPhase.ESCALATED:
            self._probe.recheck(now)
        if now.boot_ns >= self._round_due_ns() and not self.lease.is_opening:
            self.beacon(now)
        self.vote_is_durable(now)

    def _round_due_ns(self) -> int:
        """Return the BOOTTIME of the next heartbeat; sooner if no quorum answered the last one."""
        timing = self._ctx.timing
        is_repeated = not self.lease.is_granted and self.lease.expects_grant
        gap_ns = timing.repeat_ns if is_repeated else timing.beacon_ns
        return self._beacon_ns + gap_ns

    def round_opened(self, no: int, round_no: int, now: Instant) -> None:
        """Send heartbeat `round_no` of candidacy `no`, now that the guardian has registered it."""
        if self.phase is LeadershipPhase.RESIGNING or not self.lease.round_opened(
            no, round_no, now
        ):
            return
        ctx = self._ctx
        beacon = Beacon(
            term=self.term,
            tenure=self.tenure,
            round=round_no,
            sent=now,
            hard_ms=ctx.timing.hard_ms,
            digest=ctx.roster.digest,
            epoch=self.epoch,
        )
        if self._reelection is not None and self._reelection.is_open:
            self._ask_votes(self._reelection, round_no, now)
        ctx.broadcast(beacon, now)
        self.act_on_lease(now)

    def granted(self, peer: str, grant: Grant, now: Instant) -> None:
        if self.phase is LeadershipPhase.RESIGNING or not self.lease.credit(peer, grant, now):
            return
        if not grant.is_vote:
            self._beacon_voters.add(peer)
        elif self._reelection is not None and grant.term == self._reelection.term:
            self._count_reelection(self._reelection, peer)
        self.act_on_lease(now)

    def has_beacon_quorum(self) -> bool:
        """Return True if a quorum has acknowledged a heartbeat since this node was elected."""
        return self._ctx.roster.weights.has_quorum(self.lease.with_own(self._beacon_voters))

    def forget(self, peer: str) -> None:
        self.lease.forget(peer)
        self._beacon_voters.discard(peer)
        if self._reelection is not None:
            self._reelection.votes.discard(peer)

    # --- the lease and the guardian

    def act_on_lease(self, now: Instant) -> None:
        """Recompute the lease, then prolong the hold on the VIPs or acquire them if allowed."""
        if self.phase is LeadershipPhase.RESIGNING:
            return
        moved = self.lease.recount()
        start = self.lease.start
        if start is None or self.lease.left_ns(now) <= 0:
            return
        if self.phase is LeadershipPhase.ELECTED:
            self._escalate_if_allowed(start, now)
        elif moved or self._extended_to != start:
            self._extend(start)  # also while the guardian is still writing the epoch to disk

    @property
    def _may_be_promoting(self) -> bool:
        """True if adding the VIPs may be waiting for the promotion of the local PostgreSQL."""
        return self.phase is LeadershipPhase.ESCALATING and self._ctx.settings.consent_wait_ns > 0

    def _extend(self, start: LeaseRound) -> None:
        self._extended_to = start
        self._ctx.out.put(self._ctx.guardian.extend(self.tenure.no, self.epoch, start))

    def _escalate_if_allowed(self, start: LeaseRound, now: Instant) -> None:
        ctx, timing = self._ctx, self._ctx.timing
        if not ctx.guardian.is_connected or not ctx.guardian.is_off or start == self._asked_with:
            return
        if self.lease.left_ns(now) < timing.min_left_ns or not self.has_beacon_quorum():
            return
        if not self._eligibility.may_lead(now) or not self._eligibility.is_ready_for(self.epoch):
            return
        if not self._probe.allows_escalation(now):
            return
        self.phase = LeadershipPhase.ESCALATING
        self._extended_to = self._asked_with = start
        self._asked_ns = now.boot_ns
        ctx.out.put(ctx.guardian.escalate(self.tenure.no, self.epoch, start, now))

    def escalated(self, now: Instant) -> None:
        if self.phase is LeadershipPhase.ESCALATING:
            self.phase = LeadershipPhase.ESCALATED
            self.was_on = True
            self.on_since_ns = now.boot_ns
            self._ctx.out.log("escalated", epoch=self.epoch, term=self.term)
            self._probe.follow_up(now)
            self.act_on_lease(now)

    def probe_ended(self, now: Instant) -> None:
        """Try to acquire the VIPs with a fresh timeout, as the address conflict probe has ended."""
        self._escalation_from_ns = now.boot_ns
        self.act_on_lease(now)

    def managers_ready(self, now: Instant) -> None:
        """Try to acquire the VIPs with a fresh timeout, as the resource managers are now ready."""
        self._escalation_from_ns = now.boot_ns
        self.act_on_lease(now)

    def refused(self, now: Instant) -> None:
        """Handle the guardian's refusal to add the VIPs: retry after the next lease renewal.

        Each renewal creates a short-lived nftables entry, without which the VIPs cannot be added.
        The entry of the refused renewal may have expired. A retry with that renewal could take so
        long that the next renewal's entry expires too.
        """
        if self.phase is LeadershipPhase.ESCALATING:
            self.phase = LeadershipPhase.ELECTED
            self._waited_ns += now.boot_ns - self._asked_ns
            self.act_on_lease(now)

    def reason_to_resign(self, now: Instant) -> ReasonCode | None:
        timing = self._ctx.timing
        if self.phase is LeadershipPhase.RESIGNING:
            return None
        if self.lease.start is not None and self.lease.left_ns(now) <= 0:
            return ReasonCode.LEASE_LOST
        if self._ctx.guardian.unanswered_ns(now) >= timing.soft_ns:
            return ReasonCode.GUARDIAN_SILENT
        if self.phase is not LeadershipPhase.ESCALATED and now.boot_ns >= self._escalation_end_ns():
            return ReasonCode.NOT_ESCALATED
        return None

    def _escalation_end_ns(self) -> int:
        """Return the BOOTTIME deadline for adding the VIPs, allowing for slow disk writes."""
        is_asked = self.phase is LeadershipPhase.ESCALATING
        disk_ns = WRITE_TIMEOUT_NS if is_asked else min(self._waited_ns, WRITE_TIMEOUT_NS)
        end_ns = self._escalation_from_ns + self._ctx.timing.vote_wait_ns + disk_ns
        if self._may_be_promoting or not self._eligibility.is_ready_for(self.epoch):
            end_ns += self._ctx.store.stretched(self._ctx.settings.consent_wait_ns)
        return end_ns + (PROBE_GRACE_NS if self._probe.is_answered() else 0)

    # --- re-election in place

    def reelect(self, nack: Nack, now: Instant) -> None:
        """Have this leader re-elected in a term above that of the voter that rejected it."""
        timing = self._ctx.timing
        if self._reelected is not None and elapsed_hi(now, self._reelected) < timing.soft_ns:
            return
        if self.lease.left_ns(now) <= 0:
            return
        if self._reelection is not None and self._reelection.term > nack.term:
            return  # starting again would discard the disk writes that are in progress
        self.reelect_above(nack.term, now)

    def reelect_above(self, term: int, now: Instant) -> None:
        """Start a re-election of this leader in a term above `term`."""
        store = self._ctx.store
        store.vote(max(store.term, term) + 1, self._ctx.me)
        self._reelected = now
        self._reelection = Reelection(store.term, now)

    def pending_term(self) -> int | None:
        return self._reelection.term if self._reelection else None

    def vote_is_durable(self, now: Instant) -> None:
        """Request votes for a re-election once this node's own vote is on disk."""
        pending = self._reelection
        if pending is None or pending.is_open:
            return
        is_durable = self._ctx.store.holds_vote(pending.term, self._ctx.me)
        if is_durable and not self.lease.is_opening:
            pending.is_open = True
            self.beacon(now)

    def _ask_votes(self, pending: Reelection, round_no: int, now: Instant) -> None:
        ctx = self._ctx
        vote = Vote(
            term=pending.term,
            tenure=self.tenure,
            round=round_no,
            sent=now,
            hard_ms=ctx.timing.hard_ms,
            digest=ctx.roster.digest,
        )
        for peer in ctx.roster.peers:
            if peer not in pending.votes:
                ctx.send(peer, vote, now)

    def _count_reelection(self, pending: Reelection, peer: str) -> None:
        pending.votes.add(peer)
        if self._ctx.roster.weights.has_quorum(self.lease.with_own(pending.votes)):
            self._ctx.out.log("reelected", term=pending.term, was=self.term, epoch=self.epoch)
            self.term = pending.term
            self._reelection = None

    # --- time

    def next_ns(self, now: Instant) -> int:
        lease, soft_ns = self.lease, self._ctx.timing.soft_ns
        first_ns = now.boot_ns + soft_ns - self._ctx.guardian.unanswered_ns(now)
        if not lease.is_opening:
            first_ns = min(first_ns, self._round_due_ns())
        if lease.start is not None:
            first_ns = min(first_ns, now.boot_ns + lease.left_ns(now))
        if self.phase is not LeadershipPhase.ESCALATED:
            first_ns = min(first_ns, self._escalation_end_ns())
        return first_ns
