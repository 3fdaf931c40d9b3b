"""The voter role: a voter supports one leader at a time, until its lease expires or is given up.

With each vote and each acknowledged heartbeat, a voter gives a *promise*: "until this expires by my
clock, I support only this leader or candidate". The promise lasts as long as that leader may hold
the VIPs, even if this node is configured with shorter times. Promises are not stored. Instead, a
restarted node does not vote until any promise must have expired (the sit-out).

The proof that two nodes never hold the VIPs together rests on `may_promise` alone
(docs/internals/election.md, "The voter's rule" and "Why two nodes are never on together").
"""

from collections import OrderedDict
from dataclasses import dataclass
from typing import TypeVar

from watchdog.core.election.guardian_state import GuardianState
from watchdog.core.election.stable_store import StableStore
from watchdog.core.members.roster import INCARNATIONS_MAX, Roster
from watchdog.core.messages import GONE_NO, Beacon, Release, Tenure, Vote
from watchdog.core.settings import LENT_MAX_MS, Settings, covering_ms, promise_covers
from watchdog.timing.instant import MS, Instant, elapsed_lo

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
        """The tenure that got this process's latest promise, even if that has ended."""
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
        """The longest time that any known node, as leader, needs voters to reject other nodes."""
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
        promise = self.promise
        if promise is None or promise.tenure.node not in self._roster.peers:
            return None
        return promise.tenure.node

    def is_promised_to(self, tenure: Tenure) -> bool:
        return self.promise is not None and self.promise.tenure == tenure

    def may_promise(self, tenure: Tenure, round_no: int, digest: bytes) -> bool:
        """Return True if this voter may support `tenure`. This check prevents two VIP holders."""
        mine = tenure.node == self._me
        if self.is_amnesiac or not self._agrees_on_members(tenure, digest):
            return False
        if not (mine or self._guardian.is_off) or self.is_released(tenure):
            return False
        if not mine and tenure.inc != self._roster.current_inc(tenure.node):
            return False
        if (tenure.no, round_no) <= self._last_granted(tenure):
            return False
        return self.promise is None or self.promise.tenure.node == tenure.node

    def _agrees_on_members(self, tenure: Tenure, digest: bytes) -> bool:
        """Return True if `digest` matches our member list, or we already support `tenure`."""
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
        self._unrank(tenure)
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
        """Stop reserving this node's vote for `node`, a successor that cannot take over."""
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
