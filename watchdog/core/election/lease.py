"""The leader's lease: the time for which a quorum is certain not to vote for another node.

The lease counts from the instant at which the acknowledged heartbeat (a "round") was *sent*, so
delay, reordering and duplication can only shorten it (Gray and Cheriton, SOSP 1989). A leader must
start releasing the VIPs when the lease expires. The leader counts as having acknowledged its own
newest heartbeat, but only while its own vote is still promised to itself.
"""

from collections import OrderedDict
from collections.abc import Collection
from typing import Final

from watchdog.child.packets import OpenRound
from watchdog.core.context import NodeContext
from watchdog.core.election.guardian_state import LeaseRound
from watchdog.core.messages import Grant, Tenure
from watchdog.timing.instant import MS, Instant, elapsed_hi

ROUNDS_MAX: Final = 64
"""How many recent heartbeats are remembered. A reply to an older one would be too late."""
VOTERS_NAMED_MAX: Final = 8


class Lease:
    def __init__(self, ctx: NodeContext, tenure: Tenure) -> None:
        self._ctx = ctx
        self.tenure = tenure
        self.start: LeaseRound | None = None
        self._last_round = 0
        self._opening: int | None = None
        self._sent: OrderedDict[int, Instant] = OrderedDict()
        self.newest: LeaseRound | None = None
        self._confirmed: LeaseRound | None = None
        """The newest heartbeat after which a probe was sent that a gateway has answered."""
        self._grants: dict[str, LeaseRound] = {}
        self._stored: dict[str, bytes | None] = {}
        """The digest of the member list on each voter's disk, from its latest acknowledgement."""
        self.refusals: dict[str, str] = {}
        """Why each voter has rejected a heartbeat since its last acknowledgement."""

    def open_round(self, now: Instant) -> OpenRound:
        """Start a lease renewal, which the privileged process must register before it is sent."""
        self._ctx.guardian.asked(now)
        self._last_round += 1
        self._opening = self._last_round
        return OpenRound(self.tenure.no, self._last_round)

    def round_opened(self, no: int, round_no: int, now: Instant) -> bool:
        """Record that renewal `round_no` of candidacy `no` is sent now; False if it is stale."""
        if no != self.tenure.no or round_no != self._opening:
            return False
        self._opening = None
        self._sent[round_no] = now
        if len(self._sent) > ROUNDS_MAX:
            self._sent.popitem(last=False)
        self.newest = LeaseRound(round_no, now)
        self._ctx.voter.give(self.tenure, round_no, now)
        return True

    def counts(self, voter: str, grant: Grant, now: Instant) -> bool:
        """Return False if `grant` is too late, for another candidacy, or from before a restart."""
        if grant.tenure != self.tenure or grant.voter_inc != self._ctx.roster.current_inc(voter):
            return False
        sent = self._sent.get(grant.round)
        return sent == grant.sent and elapsed_hi(now, grant.sent) < self._ctx.timing.soft_ns

    def credit(self, voter: str, grant: Grant, now: Instant) -> bool:
        """Add a voter's acknowledgement to the lease. Return False if it does not count."""
        if not self.counts(voter, grant, now):
            return False
        known = self._grants.get(voter)
        if known is None or grant.round > known.round:
            self._grants[voter] = LeaseRound(grant.round, grant.sent)
            self._stored[voter] = grant.stored
            self.refusals.pop(voter, None)
        return True

    def confirm(self, lease_round: LeaseRound) -> None:
        """Record that a gateway has answered a probe that was sent after `lease_round`."""
        if self._sent.get(lease_round.round) == lease_round.s:
            self._confirmed = lease_round

    def granted_within(self, voter: str, ns: int, now: Instant) -> bool:
        """Return True if `voter` acknowledged a lease renewal that was sent less than `ns` ago."""
        known = self._grants.get(voter)
        return known is not None and elapsed_hi(now, known.s) < ns

    def with_own(self, voters: Collection[str]) -> set[str]:
        """Return `voters`, plus this node if its own vote still supports this lease."""
        is_own = self._ctx.voter.is_promised_to(self.tenure)
        return {*voters, self._ctx.me} if is_own else set(voters)

    def followers(self, now: Instant) -> set[str]:
        """Return the reachable members whose last acknowledgement still supports the lease."""
        soft_ns, roster = self._ctx.timing.soft_ns, self._ctx.roster
        fresh = [name for name in self._grants if self.granted_within(name, soft_ns, now)]
        return self.with_own([name for name in fresh if roster.is_reachable(name, now)])

    def stored_by(self, now: Instant) -> set[str]:
        """Return the members that support the lease and have stored the current member list."""
        ctx, first = self._ctx, self.start.round if self.start else 0
        stored = {name: self._stored[name] for name, r in self._grants.items() if r.round >= first}
        stored[ctx.me] = ctx.store.stored_list
        return {name for name in self.followers(now) if stored.get(name) == ctx.roster.digest}

    def forget(self, voter: str) -> None:
        """Discard a removed member's acknowledgements, as a new member could reuse its name."""
        self._grants.pop(voter, None)
        self.refusals.pop(voter, None)

    def recount(self) -> bool:
        """Count the lease from the newest heartbeat that a quorum has acknowledged.

        Return True if this extends the lease.
        """
        if self.is_granted:
            return False
        rounds = list(self._grants.items())
        if (own := self._own_round()) is not None:
            rounds += [(me, own) for me in self.with_own(())]
        rounds.sort(key=lambda entry: entry[1].round, reverse=True)
        voters = []
        for voter, lease_round in rounds:
            voters.append(voter)
            if self._ctx.roster.weights.has_quorum(voters):
                return self._move_to(lease_round)
        return False

    def _own_round(self) -> LeaseRound | None:
        roster = self._ctx.roster
        if not roster.needs_gateway:
            return self.newest
        answered = filter(None, [self._confirmed, self._grants.get(roster.pair_peer or "")])
        return max(answered, key=lambda one: one.round, default=None)

    def _move_to(self, lease_round: LeaseRound) -> bool:
        if self.start is not None and lease_round.round <= self.start.round:
            return False
        self.start = lease_round
        return True

    def left_ns(self, now: Instant) -> int:
        """Return the remaining time of the lease; 0 or negative if it has expired."""
        if self.start is None:
            return 0
        return self._ctx.timing.soft_ns - elapsed_hi(now, self.start.s)

    @property
    def is_granted(self) -> bool:
        if self.newest is None or self.start is None:
            return False
        return self.start.round >= self.newest.round

    @property
    def expects_grant(self) -> bool:
        """False if the lease rests on a gateway, so that repeating a heartbeat would be useless."""
        roster = self._ctx.roster
        if not roster.needs_gateway or self.newest is None:
            return True
        return self.granted_within(roster.pair_peer or "", self._ctx.timing.soft_ns, self.newest.s)

    @property
    def is_opening(self) -> bool:
        return self._opening is not None

    # --- for the log

    def why_lost(self, now: Instant) -> str:
        """Describe when the last heartbeat was sent and when each voter last acknowledged one.

        Call this as soon as the lease expires. Later it is impossible to tell whether a voter, the
        network or this host was slow.
        """
        voters = [f"{name}: {self._grants_of(name, now)}" for name in self._ctx.roster.peers]
        more = [f"{len(voters) - VOTERS_NAMED_MAX} more"] if len(voters) > VOTERS_NAMED_MAX else []
        if self._ctx.roster.needs_gateway:
            more.append(f"gateway: confirmed {_which(self._confirmed, now)}")
        return "; ".join([self._last_sent(now), *voters[:VOTERS_NAMED_MAX], *more])

    def _last_sent(self, now: Instant) -> str:
        sent = "no round sent" if self.newest is None else f"last round {_ago(self.newest, now)}"
        waits_ms = self._ctx.guardian.unanswered_ns(now) // MS
        return f"{sent}, the guardian silent for {waits_ms} ms" if waits_ms else sent

    def _grants_of(self, voter: str, now: Instant) -> str:
        granted = self._grants.get(voter)
        text = f"granted {_which(granted, now)}"
        refusal = self.refusals.get(voter)
        if refusal is not None:
            return f"{text}, refuses ({refusal})"
        lost = self._ctx.roster.lost_reason(voter, now)
        return text if lost is None else f"{text}, {lost.value}"


def _which(sent: LeaseRound | None, now: Instant) -> str:
    return "none" if sent is None else f"one of {_ago(sent, now)}"


def _ago(sent: LeaseRound, now: Instant) -> str:
    return f"{elapsed_hi(now, sent.s) // MS} ms ago"
