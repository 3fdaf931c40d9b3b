"""The candidate role: a pre-vote (Ongaro 9.6) followed by a vote.

Priority decides who starts first, never whether an election can succeed: the node of rank r starts
r time slots after the last lease ended. Voters reject a node in favour of a better candidate only
for a short time (docs/internals/election.md, "The candidate and the leader"). A candidate that
finds no quorum gives up, and tells its voters that they may vote for another node. It waits as long
as its own disk, or the disks of a quorum that supports it, are still writing the votes.
"""

from dataclasses import dataclass, field
from enum import Enum
from typing import Final

from watchdog.child.packets import OpenRound
from watchdog.core.context import NodeContext
from watchdog.core.election.lease import Lease
from watchdog.core.election.stable_store import WRITE_TIMEOUT_NS
from watchdog.core.health.eligibility import Eligibility
from watchdog.core.messages import Beacon, Grant, PreVote, PreVoteReply, Release, Tenure, Vote
from watchdog.quorum import VoteResult
from watchdog.timing.instant import MS, Instant

RID_BITS: Final = 40
BALLOT_MAX_NS: Final = 2 * WRITE_TIMEOUT_NS
"""How long a candidacy may wait for disks: first for this node's, then for those of the voters."""


class CandidacyPhase(Enum):
    PRE_VOTE = "prevote"
    VOTE = "candidate"


@dataclass(slots=True)
class PreBallot:
    """The tally of a pre-vote, which changes no state on any node."""

    rid: int
    next_term: int
    granted: set[str]
    refused: set[str] = field(default_factory=set)


@dataclass(slots=True)
class Ballot:
    term: int
    tenure: Tenure
    lease: Lease
    transfer: Tenure | None
    since: Instant
    votes: set[str] = field(default_factory=set)
    round_ns: int | None = None
    """BOOTTIME of the latest vote request; None until this node's own vote is on disk."""
    until_ns: int | None = None
    """BOOTTIME at which the candidacy times out, unless voters are still writing their votes."""


class Candidacy:
    def __init__(self, ctx: NodeContext, eligibility: Eligibility) -> None:
        self._ctx = ctx
        self._eligibility = eligibility
        self.pre: PreBallot | None = None
        self.ballot: Ballot | None = None
        self._no = 0
        self._hint = 0
        self._retry_ns = 0
        self._jitter_ns = 0
        self.redraw()

    @property
    def poll(self) -> CandidacyPhase | None:
        if self.ballot is not None:
            return CandidacyPhase.VOTE
        return CandidacyPhase.PRE_VOTE if self.pre is not None else None

    def redraw(self) -> None:
        """Choose a new random delay before this node campaigns, and clear the retry timer."""
        self._jitter_ns = self._ctx.rng.randrange(self._ctx.timing.jitter_ns + 1)
        self._retry_ns = 0

    def hint(self, term: int) -> None:
        """Record the term from a peer's rejection, so that the next candidacy uses a higher one."""
        self._hint = max(self._hint, term)

    def next_term(self) -> int:
        return max(self._ctx.store.term, self._hint) + 1

    # --- when to start

    def start_ns(self, now: Instant) -> int:
        """Return the earliest BOOTTIME at which this node may request pre-votes."""
        ctx, timing = self._ctx, self._ctx.timing
        free_ns = ctx.voter.free_since.boot_ns
        rank = len(ctx.roster.better_than(self._eligibility.order(now), now))
        start = max(free_ns + rank * timing.slot_ns + self._jitter_ns, self._retry_ns)
        if self._eligibility.is_standing_down(now):
            start = max(start, free_ns + timing.window_ns)
        return start

    def may_start(self, now: Instant) -> bool:
        """Return True if this node may campaign as soon as its start delay has passed."""
        ctx = self._ctx
        return (
            ctx.voter.promise is None
            and ctx.roster.is_quorum_connected(now)
            and self._eligibility.is_eligible(now)
        )

    def is_reserved_for_another(self) -> bool:
        reserve = self._ctx.voter.reserve
        return reserve is not None and reserve.node != self._ctx.me

    def yield_to_preferred(self, now: Instant) -> None:
        """Delay this node's first candidacy after bootstrap, so that a preferred node can win.

        The preferred node itself does not wait. If it is not eligible, the election starts a bit
        later.
        """
        timing, me = self._ctx.timing, self._ctx.roster.me
        members = (peer.member for peer in self._ctx.roster.peers.values())
        better = sum(
            not m.witness and (m.priority, -m.order) > (me.priority, -me.order) for m in members
        )
        if better:
            delay_ns = timing.beacon_ns + timing.window_ns + (better - 1) * timing.slot_ns
            self._retry_ns = now.boot_ns + delay_ns + self._jitter_ns

    # --- pre-vote

    def ask_pre_votes(self, now: Instant) -> bool:
        """Request pre-votes from all peers. Return True if this node alone is a quorum."""
        ctx, rng, timing = self._ctx, self._ctx.rng, self._ctx.timing
        self.pre = PreBallot(rng.getrandbits(RID_BITS), self.next_term(), {ctx.me})
        self._retry_ns = now.boot_ns + rng.randrange(timing.retry_min_ns, timing.retry_max_ns + 1)
        if ctx.roster.weights.has_quorum([ctx.me]):
            return True
        ask = PreVote(
            rid=self.pre.rid,
            next_term=self.pre.next_term,
            tenure=Tenure(ctx.me, ctx.inc, self._no + 1),
            priority=self._eligibility.priority,
            hard_ms=timing.hard_ms,
            digest=ctx.roster.digest,
        )
        ctx.broadcast(ask, now)
        return False

    def answer_pre_vote(self, peer: str, ask: PreVote, now: Instant) -> None:
        """Reply whether this node would vote for `peer`, without changing any state."""
        ctx = self._ctx
        reason = self._refusal_of(peer, ask, now)
        left_ms = -(-ctx.voter.promise_left_ns(now) // MS)
        reply = PreVoteReply(ask.rid, not reason, ctx.store.term, reason, max(0, left_ms))
        ctx.send(peer, reply, now)

    def _refusal_of(self, peer: str, ask: PreVote, now: Instant) -> str:
        voter = self._ctx.voter
        if self.ballot is not None:
            return "candidate"
        if voter.promise is not None:
            return "promised"
        as_vote = Vote(ask.next_term, ask.tenure, 0, now, ask.hard_ms, ask.digest)
        if not voter.may_vote(as_vote, now):
            return "refused"
        if voter.reserve is None and now.boot_ns < self._window_end_ns():
            roster = self._ctx.roster
            order = roster.order_of(peer)
            others = [name for name in roster.better_than(order, now) if name != peer]
            if others or (
                self._eligibility.is_eligible(now) and self._eligibility.order(now) > order
            ):
                return "better"
        return ""

    def _window_end_ns(self) -> int:
        return self._ctx.voter.free_since.boot_ns + self._ctx.timing.window_ns

    def count_pre_vote(self, peer: str, reply: PreVoteReply, now: Instant) -> bool:
        """Count a pre-vote reply. Return True if the pre-vote is won."""
        if not reply.ok and reply.term > self._ctx.store.term:
            self.hint(reply.term)
        pre = self.pre
        if pre is None or reply.rid != pre.rid:
            return False
        if not reply.ok:
            pre.refused.add(peer)
            if reply.retry_ms:
                self._retry_ns = min(self._retry_ns, now.boot_ns + reply.retry_ms * MS + MS // 2)
        else:
            pre.granted.add(peer)
        result = self._ctx.roster.weights.tally(pre.granted, pre.refused)
        if result is VoteResult.LOST:
            self.pre = None
        return result is VoteResult.WON

    # --- vote

    def stand(self, now: Instant, transfer: Tenure | None = None) -> None:
        """Become a candidate and vote for this node. Peers are asked once that vote is on disk."""
        ctx = self._ctx
        self.pre = None
        self._no += 1
        tenure = Tenure(ctx.me, ctx.inc, self._no)
        ctx.store.vote(self.next_term(), ctx.me)
        self._hint = 0
        ctx.voter.give(tenure, 0, now)
        lease = Lease(ctx, tenure)
        self.ballot = Ballot(ctx.store.term, tenure, lease, transfer, now)
        ctx.out.log("stands", term=ctx.store.term, tenure=self._no)
        self.vote_is_durable(now)

    def yield_to(self, rival: Vote | Beacon, now: Instant) -> None:
        """Abandon the candidacy if the sender of `rival` is further ahead in the election.

        A leader is ahead of every candidate. A candidate is ahead of one that still waits for its
        disk, whose vote for itself no peer has seen, and which may therefore vote again.
        """
        ballot = self.ballot
        if ballot is None or rival.term < ballot.term or rival.digest != self._ctx.roster.digest:
            return
        if self._ctx.voter.is_released(rival.tenure):
            return
        if ballot.round_ns is None:
            self.abandon(now)
            self._ctx.store.withdraw_own_vote(ballot.term)
        elif isinstance(rival, Beacon):
            self.abandon(now)

    def vote_is_durable(self, now: Instant) -> None:
        """Start requesting the peers' votes if this node's own vote has just reached the disk."""
        ballot = self.ballot
        if ballot is None or ballot.round_ns is not None:
            return
        if self._ctx.store.holds_vote(ballot.term, self._ctx.me):
            self._open(ballot, now)

    def _open(self, ballot: Ballot, now: Instant) -> None:
        ballot.round_ns = now.boot_ns
        ask: OpenRound = ballot.lease.open_round(now)
        self._ctx.out.put(ask)

    def round_opened(self, no: int, round_no: int, now: Instant) -> bool:
        """Send vote request `round_no` of candidacy `no`. Return True if the election is won."""
        ballot = self.ballot
        if ballot is None or not ballot.lease.round_opened(no, round_no, now):
            return False
        ctx = self._ctx
        if ballot.until_ns is None:
            ballot.until_ns = now.boot_ns + ctx.timing.vote_wait_ns
        vote = Vote(
            term=ballot.term,
            tenure=ballot.tenure,
            round=round_no,
            sent=now,
            hard_ms=ctx.timing.hard_ms,
            digest=ctx.roster.digest,
            transfer=ballot.transfer,
        )
        # Also to those who have voted: their promises must last until the slowest disk is done.
        ctx.broadcast(vote, now)
        return self._is_won(ballot)

    def count_vote(self, peer: str, grant: Grant, now: Instant) -> bool:
        ballot = self.ballot
        if ballot is None or not ballot.lease.credit(peer, grant, now):
            return False
        if grant.is_vote and grant.term == ballot.term:
            ballot.votes.add(peer)
        return self._is_won(ballot)

    def _is_won(self, ballot: Ballot) -> bool:
        return self._ctx.roster.weights.has_quorum(ballot.lease.with_own(ballot.votes))

    # --- timeouts

    def tick(self, now: Instant) -> None:
        """Abandon a candidacy that has timed out, or repeat the vote request."""
        ballot = self.ballot
        if ballot is None:
            return
        if self._ctx.voter.promise is None or self._is_over(ballot, now):
            self.abandon(now)
        elif ballot.round_ns is None:
            self._ctx.voter.give(ballot.tenure, 0, now)  # the write may outlast a promise
        elif self._is_round_due(ballot, now):
            self._open(ballot, now)

    def _is_round_due(self, ballot: Ballot, now: Instant) -> bool:
        if ballot.round_ns is None or ballot.lease.is_opening:
            return False
        return now.boot_ns - ballot.round_ns >= self._ctx.timing.beacon_ns

    def _is_over(self, ballot: Ballot, now: Instant) -> bool:
        is_overdue = now.boot_ns - ballot.since.boot_ns >= BALLOT_MAX_NS
        if ballot.until_ns is None:
            return is_overdue or self._ctx.store.is_bad(now)
        if now.boot_ns < ballot.until_ns:
            return False
        if is_overdue or not self._is_supported(ballot, now):
            return True
        ballot.until_ns = now.boot_ns + self._ctx.timing.vote_wait_ns
        return False

    def _is_supported(self, ballot: Ballot, now: Instant) -> bool:
        """Return True if a quorum has voted for this node, or is writing such a vote to disk.

        A voter reports the term and the candidate in its status message before the write ends.
        """
        roster = self._ctx.roster
        writing = {
            name
            for name, peer in roster.peers.items()
            if peer.hello is not None
            and (peer.hello.term, peer.hello.leader) == (ballot.term, self._ctx.me)
            and roster.is_reachable(name, now)
        }
        return roster.weights.has_quorum(ballot.lease.with_own(ballot.votes | writing))

    def abandon(self, now: Instant) -> None:
        """Cancel the pre-vote or the candidacy, and free the voters to vote for another node."""
        self.pre = None
        ballot, self.ballot = self.ballot, None
        if ballot is None:
            return
        timing, rng = self._ctx.timing, self._ctx.rng
        release = Release(ballot.tenure, ballot.term, None, gone=False)
        self._ctx.voter.release(release, now)
        self._ctx.broadcast(release, now)
        self.redraw()
        self._retry_ns = now.boot_ns + rng.randrange(timing.retry_min_ns, timing.retry_max_ns + 1)

    def next_ns(self, now: Instant) -> int | None:
        """Return the BOOTTIME at which the candidacy must start, retry or time out, if any."""
        ballot = self.ballot
        if ballot is None:
            if not self.may_start(now) or self.is_reserved_for_another():
                return None
            return self.start_ns(now)
        ends = [ballot.until_ns or now.boot_ns + self._ctx.timing.beacon_ns]
        if ballot.round_ns is not None and not ballot.lease.is_opening:
            ends.append(ballot.round_ns + self._ctx.timing.beacon_ns)
        return min(ends)
