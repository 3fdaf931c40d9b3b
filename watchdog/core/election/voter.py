"""The voter role: a voter supports one leader at a time, until its lease expires or is given up.

With each vote and each acknowledged heartbeat, a voter gives a *promise*: "until this expires by my
clock, I support only this leader or candidate". The promise lasts as long as that leader may hold
the VIPs, even if this node is configured with shorter times. Promises are not stored. Instead, a
restarted node does not vote until any promise must have expired (the sit-out).

The proof that two nodes never hold the VIPs together rests on `may_promise` alone
(docs/internals/election.md, "The voter's rule" and "Why two nodes are never on together").

`StableStore` holds the persistent election state (term, vote, longest lease, members) and its disk
writes. A message that relies on a value is sent only when a record with that value is durable. One
write is in flight at a time and all later changes go into the next, so a slow disk never builds up
a backlog. After a failed write, this process no longer trusts the disk (docs/internals/election.md,
"Persistent state").
"""

from collections import OrderedDict, deque
from dataclasses import dataclass
from typing import Final, TypeVar

from watchdog.core.effects import BLOCKED, HardState, Save
from watchdog.core.election.guardian_state import GuardianState
from watchdog.core.members.membership import Membership, votes_of
from watchdog.core.members.roster import INCARNATIONS_MAX, Roster
from watchdog.core.messages import GONE_NO, Beacon, Release, Tenure, Vote
from watchdog.core.settings import LENT_MAX_MS, Settings, covering_ms, promise_covers
from watchdog.timing.instant import MS, SECOND, Instant, elapsed_hi, elapsed_lo

WRITE_TIMEOUT_NS: Final = 10 * SECOND
"""A disk counts as failed if one write takes this long. A write needs at most two syncs."""
SLOW_WRITE_NS: Final = 250 * MS
"""A write counts as slow from this duration on, and then extends PostgreSQL's timeouts."""
MANAGER_SYNCS: Final = 100
"""How many disk syncs a promotion or clean shutdown of PostgreSQL is assumed to need.

On a slow disk, their timeouts are raised to this many times the duration of one sync.
"""
SLOW_WRITE_MAX_NS: Final = 3 * SECOND
"""The cap on a write's duration when timeouts are extended for a slow disk."""
SLOW_WRITE_COUNTS_NS: Final = MANAGER_SYNCS * SLOW_WRITE_MAX_NS
"""How long timeouts stay extended after a slow write: as long as the longest such timeout."""
BAD_DISK_EXIT_NS: Final = 10 * SECOND
"""A non-leader exits this long after a failed write, so that a new process can retry."""


class StableStore:
    """The election state in memory, and how much of it has reached the disk."""

    def __init__(self, settings: Settings, loaded: HardState | None, now: Instant) -> None:
        self._settings = settings
        self._longest_at = now
        """When this node last made a promise that lasts as long as `max_promise_ms`."""
        self.seq = loaded.seq if loaded else 0
        self.term = loaded.term if loaded else 0
        self.voted_for = loaded.voted_for if loaded else None
        self.next_vote: str | None = None
        """The node for which a vote in the next term is stored in advance. It is not cast yet."""
        self.max_promise_ms = loaded.max_promise_ms if loaded else 0
        self.old_members = settings.old_members or _unfinished(settings, loaded)
        self._list = settings.first_list()
        is_same_list = loaded is not None and loaded.digest == self._list[1]
        self.two_node = loaded.two_node if loaded and is_same_list else ""
        """The `two_node` mode on which this node and its peer have agreed; "" if none."""
        self.durable = loaded
        """The newest record known to be on disk; None if nothing there can be trusted."""
        self._started = loaded
        """The newest record whose write has begun.

        After a power failure, the disk has either this record or `durable`.
        """
        self.has_written = False
        """Whether this process has made a record durable."""
        self.is_held = False
        """Suspends writes. A node that lost its state must not write before it has recovered,
        because its next process would trust the record."""
        self._in_flight: tuple[Save, Instant] | None = None
        self.workload_sync_ns = 0
        """How long a sync takes on PostgreSQL's disks; 0 if they are not slow."""
        self._took_ns = deque([0], maxlen=2)
        """The durations of the latest writes."""
        self._slow_until_ns: int | None = None
        self._ticket = 0
        self._is_dirty = False
        self.failed_at: Instant | None = None

    def touch(self) -> None:
        """Have the state written again, even if it has not changed."""
        self._is_dirty = True

    def vote(self, term: int, node: str) -> None:
        """Cast this node's only vote of `term` for `node`."""
        if (term, node) == (self.term, self.voted_for):
            return
        assert term > self.term or (term == self.term and self.voted_for is None), "second vote"
        self._set_vote(term, node)

    def store_next_vote(self, node: str) -> None:
        """Write a vote for `node` in the next term now, so that casting it needs no write.

        This process remains free to vote for another node. After a restart the vote counts as cast.
        """
        if node != self.next_vote:
            self.next_vote, self._is_dirty = node, True

    def withdraw_own_vote(self, term: int) -> None:
        """Take back this node's vote for itself in `term`. Only safe if no peer has seen it."""
        if (self.term, self.voted_for) == (term, self._settings.name):
            self._set_vote(term, None)

    def _set_vote(self, term: int, node: str | None) -> None:
        before = self._vote_to_store
        if term > self.term:
            self.next_vote = None
        self.term, self.voted_for = term, node
        self._is_dirty |= self._vote_to_store != before

    @property
    def _vote_to_store(self) -> tuple[int, str | None]:
        return (self.term + 1, self.next_vote) if self.next_vote else (self.term, self.voted_for)

    def adopt(self, term: int, voted_for: str | None = None) -> None:
        """Advance to `term`. This node has not voted in a new term unless `voted_for` is given."""
        assert term >= self.term, "terms only rise"
        if term > self.term or voted_for is not None:
            self._set_vote(term, voted_for)

    def promise(self, promise_ms: int, now: Instant) -> None:
        """Store for how long this node must not vote for another node, even if it restarts."""
        if promise_ms >= self.max_promise_ms:
            self._longest_at = now
        if promise_ms > self.max_promise_ms:
            self.max_promise_ms, self._is_dirty = promise_ms, True

    def forget_longer_promises(self, now: Instant, promise_ms: int) -> None:
        """Shorten the stored wait after a restart to `promise_ms`, once that is safe.

        It is safe when every longer promise of this node has expired.
        """
        longest = self.max_promise_ms
        if longest <= promise_ms:
            return
        if elapsed_lo(now, self._longest_at) > longest * MS:
            self.max_promise_ms, self._is_dirty = promise_ms, True

    def agree_on(self, two_node: str) -> None:
        if two_node != self.two_node:
            self.two_node, self._is_dirty = two_node, True

    def membership_accepted(self) -> None:
        self.old_members, self._is_dirty = (), True

    def use(self, membership: Membership) -> None:
        """Store a new member list, and advance to the term in which it was issued if higher."""
        if membership.pair != self._list[0].pair:
            self.two_node = ""
        self._list = membership, membership.digest(self._settings.cluster_id)
        self.old_members, self._is_dirty = (), True
        self.adopt(max(self.term, membership.term))

    def replace_members(self, membership: Membership, term: int) -> None:
        """Store a member list to use after a restart, and block any further vote in `term`."""
        self.use(membership)
        self.is_held = False
        self.adopt(term, BLOCKED)

    def raise_seq(self, seq: int) -> None:
        """Number the next state record above `seq`, a record number that a peer has seen."""
        self.seq = max(self.seq, seq)

    def next_save(self, now: Instant) -> Save | None:
        """Return the next write, if there are changes and no write is in flight."""
        if not self._is_dirty or self.is_held:
            return None
        if self._in_flight is not None or self.failed_at is not None:
            return None
        self.seq += 1
        self._ticket += 1
        save = Save(self._ticket, self._record())
        self._in_flight, self._is_dirty = (save, now), False
        self._started = save.record
        return save

    def _record(self) -> HardState:
        membership, digest = self._list
        term, voted_for = self._vote_to_store
        return HardState(
            seq=self.seq,
            term=term,
            voted_for=voted_for,
            max_promise_ms=self.max_promise_ms,
            digest=digest,
            members=votes_of(membership.entries),
            old_members=self.old_members,
            membership=membership if membership.is_stored else None,
            two_node=self.two_node,
        )

    def time_write(self, now: Instant) -> None:
        """Record the duration of the write in progress, which has just ended."""
        if self._in_flight is None:
            return
        took_ns = elapsed_hi(now, self._in_flight[1])
        self._took_ns.append(min(took_ns, SLOW_WRITE_MAX_NS))
        if took_ns >= SLOW_WRITE_NS:
            self._slow_until_ns = now.boot_ns + SLOW_WRITE_COUNTS_NS

    def forget_slow_writes(self, now: Instant) -> None:
        """Discard old durations. Writes are rare, and the disk may have recovered since."""
        if self._slow_until_ns is not None and now.boot_ns >= self._slow_until_ns:
            self._took_ns, self._slow_until_ns = deque([0], maxlen=2), None

    @property
    def slow_write_ns(self) -> int:
        """The duration of the slower of the last two writes; 0 if both were fast or are old."""
        took_ns = max(self._took_ns)
        return took_ns if took_ns >= SLOW_WRITE_NS else 0

    def stretched(self, limit_ns: int) -> int:
        """Return the timeout `limit_ns`, raised if recent disk writes were slow; 0 remains 0."""
        sync_ns = max(self.slow_write_ns, self.workload_sync_ns)
        return limit_ns and max(limit_ns, MANAGER_SYNCS * sync_ns)

    def saved(self, ticket: int) -> None:
        if self._in_flight is not None and self._in_flight[0].ticket == ticket:
            self.durable = self._in_flight[0].record
            self._in_flight = None
            self.has_written = True

    def save_failed(self, ticket: int, now: Instant) -> None:
        """Record a failed write. This process will not write again."""
        if self._in_flight is not None and self._in_flight[0].ticket == ticket:
            self._in_flight, self.failed_at, self._is_dirty = None, now, True

    @property
    def durable_seq(self) -> int:
        """The version number of the last state record that reached the disk; 0 if none has."""
        return self.durable.seq if self.durable else 0

    @property
    def stored_list(self) -> bytes | None:
        """The digest of the member list on disk; None if it is the configured list."""
        return self.durable.digest if self.durable and self.durable.membership else None

    @property
    def durable_two_node(self) -> str:
        """The `two_node` mode agreed with the peer; "" unless it would survive a power failure."""
        records = (self.durable, self._started)
        return self.two_node if all(r and r.two_node == self.two_node for r in records) else ""

    def holds_term(self, term: int) -> bool:
        return self.durable is not None and self.durable.term >= term

    def holds_vote(self, term: int, node: str) -> bool:
        """Return True if this vote is on disk, and no write in progress replaces it."""
        records = (self.durable, self._started)
        return all(r and (r.term, r.voted_for) == (term, node) for r in records)

    def holds_promise(self, promise_ms: int) -> bool:
        """Return True if the state on disk bars voting for at least `promise_ms` after a restart.

        A write in progress is checked too, because the stored duration can decrease, unlike a term.
        """
        records = (self.durable, self._started)
        return all(record and record.max_promise_ms >= promise_ms for record in records)

    @property
    def is_settled(self) -> bool:
        """True if every change is on disk."""
        return not self._is_dirty and self._in_flight is None and self.failed_at is None

    def is_bad(self, now: Instant) -> bool:
        """Return True if a disk write has failed or timed out."""
        if self.failed_at is not None:
            return True
        if self._in_flight is None:
            return False
        return elapsed_hi(now, self._in_flight[1]) >= WRITE_TIMEOUT_NS

    def is_lost(self, now: Instant) -> bool:
        """Return True if the disk has been failing for so long that the process should exit."""
        if self.failed_at is not None:
            return elapsed_hi(now, self.failed_at) >= BAD_DISK_EXIT_NS
        if self._in_flight is None:
            return False
        return elapsed_hi(now, self._in_flight[1]) >= WRITE_TIMEOUT_NS + BAD_DISK_EXIT_NS


def _unfinished(settings: Settings, loaded: HardState | None) -> tuple[tuple[str, int], ...]:
    """Return the old member list of a change that an earlier process did not finish."""
    if loaded is None or loaded.digest != settings.first_list()[1]:
        return ()
    return loaded.old_members


T = TypeVar("T")


@dataclass(slots=True)
class Promise:
    """A voter's commitment to support no other leader for `ms` after `since`.

    It expires only when that time has passed on both CLOCK_BOOTTIME and CLOCK_MONOTONIC_RAW.
    """

    tenure: Tenure
    round: int
    since: Instant
    ms: int


@dataclass(frozen=True, slots=True)
class VoteReservation:
    """Reserves this node's vote for `node`, the successor in a handover, until `until_ns`."""

    node: str
    until_ns: int


class Voter:
    """Decides which vote requests and heartbeats this node may grant, and keeps its promise."""

    def __init__(
        self,
        settings: Settings,
        store: StableStore,
        roster: Roster,
        guardian: GuardianState,
        now: Instant,
    ) -> None:
        self._me = settings.name
        self._timing = settings.timing
        self._store = store
        self._roster = roster
        self._guardian = guardian
        self.is_amnesiac = False
        self.promise: Promise | None = None
        self.last_supported: Tenure | None = None
        """The leader or candidate that this process last supported, even if that has expired."""
        self.reserve: VoteReservation | None = None
        self.free_since = now
        """When this node became free to vote. The candidates' start delays count from then."""
        self._sitout_since = now
        self._sitout_ns = max(self._timing.promise_ns, store.max_promise_ms * MS)
        self._is_sitting_out = True
        self._released: dict[str, OrderedDict[bytes, int]] = {}
        self._granted: dict[str, OrderedDict[bytes, tuple[int, int]]] = {}

    # --- the wait after a start: an earlier process may have promised its vote to a leader

    def is_sitting_out(self, now: Instant) -> bool:
        """Return True while a lease that this node supported before a restart may be valid."""
        return self.sitout_left_ns(now) > 0

    def sitout_left_ns(self, now: Instant) -> int:
        """Return how much longer this node must not vote after its restart; 0 if it may vote."""
        if not self._is_sitting_out:
            return 0
        return max(0, self._sitout_ns - elapsed_lo(now, self._sitout_since))

    def restart_sitout(self, now: Instant) -> None:
        """Restart the period in which this node must not vote, for example after a suspend."""
        self._sitout_ns = max(self._sitout_ns, self._store.max_promise_ms * MS)
        self._sitout_since, self._is_sitting_out = now, True

    def prolong_sitout(self, max_promise_ms: int, now: Instant) -> bool:
        """Extend the no-voting period to `max_promise_ms`. Return False if already long enough."""
        if max_promise_ms * MS <= self._sitout_ns:
            return False
        self._sitout_ns = max_promise_ms * MS
        self._is_sitting_out = elapsed_lo(now, self._sitout_since) < self._sitout_ns
        return True

    # --- the promise not to vote for another node

    @property
    def needed_ms(self) -> int:
        """The longest promise that any known member would need from this voter if it led."""
        hellos = [peer.hello or peer.old_hello for peer in self._roster.peers.values()]
        hard_ms = max([hello.hard_ms for hello in hellos if hello is not None], default=0)
        return min(self.length_ms(hard_ms), self.longest_ms)

    @property
    def longest_ms(self) -> int:
        """The longest time for which this voter will promise not to vote for another node."""
        return max(self._timing.promise_ms, LENT_MAX_MS)

    def length_ms(self, hard_ms: int) -> int:
        """Return for how many ms a voter must refuse other candidates after supporting a leader.

        `hard_ms` is how long that leader may keep the VIPs. It can differ between nodes during a
        rolling configuration change.
        """
        return max(self._timing.promise_ms, covering_ms(hard_ms))

    def promise_left_ns(self, now: Instant) -> int:
        """Return how much longer this voter must not vote for another node; 0 or less if free."""
        if self.promise is None:
            return 0
        return self.promise.ms * MS - elapsed_lo(now, self.promise.since)

    def expire(self, now: Instant) -> str | None:
        """Lift the restrictions on this node's vote that have timed out.

        If the lease that this voter supported has expired, return its holder. That node does not
        count as a candidate until its next status message.
        """
        if self._is_sitting_out and not self.is_sitting_out(now):
            self._is_sitting_out = False
            self.free_since = now
        if self.reserve is not None and now.boot_ns >= self.reserve.until_ns:
            self.reserve = None
        if self.promise is None or self.promise_left_ns(now) > 0:
            return None
        holder = self.promise.tenure.node
        self.promise = None
        self.free_since = now
        if holder in self._roster.peers:
            self._roster.peers[holder].is_ranked = False
        return holder

    def next_ns(self, now: Instant) -> int | None:
        """Return the BOOTTIME at which the next restriction on this node's vote expires, if any."""
        end_ns = None
        if self.promise is not None:
            end_ns = now.boot_ns + self.promise_left_ns(now)
        if self._is_sitting_out and (left_ns := self.sitout_left_ns(now)) > 0:
            sitout_ns = now.boot_ns + left_ns
            end_ns = sitout_ns if end_ns is None else min(end_ns, sitout_ns)
        if self.reserve is not None:
            end_ns = self.reserve.until_ns if end_ns is None else min(end_ns, self.reserve.until_ns)
        return end_ns

    def follows(self) -> str | None:
        """Return the peer to which this node's vote is promised, if any."""
        promise = self.promise
        if promise is None or promise.tenure.node not in self._roster.peers:
            return None
        return promise.tenure.node

    def is_promised_to(self, tenure: Tenure) -> bool:
        return self.promise is not None and self.promise.tenure == tenure

    def may_promise(self, tenure: Tenure, round_no: int, digest: bytes) -> bool:
        """Return True if this voter may support the candidate or leader that `tenure` identifies.

        This check is what prevents two nodes from holding the VIPs at the same time.
        """
        mine = tenure.node == self._me
        if self.is_amnesiac or not self._agrees_on_members(tenure, digest):
            return False
        # A node that may still have the VIPs must not help another one to acquire them.
        if not (mine or self._guardian.is_off) or self.is_released(tenure):
            return False
        if not mine and tenure.inc != self._roster.current_inc(tenure.node):
            return False
        # A delayed request must not replace the promise that was given to a newer one.
        if (tenure.no, round_no) <= self._last_granted(tenure):
            return False
        return self.promise is None or self.promise.tenure.node == tenure.node

    def _agrees_on_members(self, tenure: Tenure, digest: bytes) -> bool:
        """Return True if the requester's member list, whose hash is `digest`, is acceptable.

        It must equal this node's list, unless this voter already supports the requester. That
        exception lets a leader keep its lease while it changes the members.
        """
        return self._is_own_list(digest) or self.is_promised_to(tenure)

    def _is_own_list(self, digest: bytes) -> bool:
        return digest == self._roster.digest

    def may_vote(self, vote: Vote, now: Instant) -> bool:
        """Return True if the vote request can be granted: no rival lease, and one vote per term."""
        store, node = self._store, vote.tenure.node
        if self.is_sitting_out(now) or store.is_bad(now) or not self._is_own_list(vote.digest):
            return False
        if self.reserve is not None and self.reserve.node != node:
            return False
        if not promise_covers(self.longest_ms, vote.hard_ms):
            return False
        if not self.may_promise(vote.tenure, vote.round, vote.digest):
            return False
        free = store.voted_for is None or store.voted_for == node
        return vote.term > store.term or (vote.term == store.term and free)

    def refusal_of(self, beacon: Beacon, now: Instant) -> str:
        """Return why this heartbeat must be rejected, or "" if it can be acknowledged."""
        store = self._store
        if not self._agrees_on_members(beacon.tenure, beacon.digest):
            return "members"
        if not promise_covers(self.longest_ms, beacon.hard_ms):
            return "promise"
        known = self.is_promised_to(beacon.tenure) and store.voted_for == beacon.tenure.node
        if beacon.term < store.term and not known:
            return "term"
        if store.is_bad(now) and not store.holds_term(beacon.term):
            return "storage"
        if not self.may_promise(beacon.tenure, beacon.round, beacon.digest):
            return "promised"
        return ""

    def is_copy(self, tenure: Tenure, round_no: int) -> bool:
        """Return True if a vote request or heartbeat repeats the one that this voter supports."""
        held = self.promise
        return held is not None and held.tenure == tenure and held.round == round_no

    @property
    def required_sitout_ms(self) -> int:
        """The minimum time for which this node must not vote after a restart."""
        own_ms = self._timing.promise_ms
        return own_ms if self.promise is None else max(own_ms, self.promise.ms)

    def give(self, tenure: Tenure, round_no: int, now: Instant, hard_ms: int = 0) -> None:
        """Make or renew the promise to support only this leader, without checking the voting rules.

        `hard_ms` is how long the leader may keep the VIPs; 0 if the leader is this node.
        """
        length_ms = self.length_ms(hard_ms)
        self.promise = Promise(tenure, round_no, now, length_ms)
        self.last_supported = tenure
        self._store.promise(length_ms, now)
        self._remember(self._granted, tenure, (tenure.no, round_no))

    # --- a leader gives up its lease

    def is_released(self, tenure: Tenure) -> bool:
        """Return True if `tenure.node` has permanently given up this candidacy or leadership."""
        known = self._released.get(tenure.node)
        return known is not None and known.get(tenure.inc, -1) >= tenure.no

    def release(self, release: Release, now: Instant) -> bool:
        """Record that a node has given up its lease. Return True if that frees this node's vote."""
        tenure = release.tenure
        is_first = not self.is_released(tenure)
        if is_first:
            self._remember(self._released, tenure, tenure.no)
        held = self.promise
        hit = held is not None and held.tenure.inc == tenure.inc and held.tenure.no <= tenure.no
        if hit:
            self.promise = None
            self.free_since = now
        # Only the first copy removes the sender from the candidates, because its next HELLO may
        # already have restored it. A process that has exited cannot return.
        if is_first or tenure.no == GONE_NO:
            self._unrank(tenure)
        if is_first and release.reason:  # only a leader that resigns gives a reason
            self.cancel_reservation(tenure.node)
        successor = release.successor
        if successor is not None and is_first and self.promise is None:
            self.reserve = VoteReservation(successor, now.boot_ns + self._timing.reserve_ns)
        return hit

    def _unrank(self, tenure: Tenure) -> None:
        peer = self._roster.peers.get(tenure.node)
        if peer is None:
            return
        if peer.inc == tenure.inc:
            peer.is_ranked = False
        if tenure.no == GONE_NO:
            peer.retire(tenure.inc)
            self.cancel_reservation(tenure.node)

    def cancel_reservation(self, node: str) -> None:
        """Stop reserving this node's vote for `node`, which cannot take over or has resigned."""
        if self.reserve is not None and self.reserve.node == node:
            self.reserve = None

    def _last_granted(self, tenure: Tenure) -> tuple[int, int]:
        known = self._granted.get(tenure.node)
        return known.get(tenure.inc, (-1, -1)) if known is not None else (-1, -1)

    @staticmethod
    def _remember(table: dict[str, OrderedDict[bytes, T]], tenure: Tenure, value: T) -> None:
        known = table.setdefault(tenure.node, OrderedDict())
        known[tenure.inc] = value
        known.move_to_end(tenure.inc)
        while len(known) > INCARNATIONS_MAX:
            known.popitem(last=False)
