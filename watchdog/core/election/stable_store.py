"""The persistent election state (term, vote, longest lease, members) and its disk writes.

A message that relies on a value is sent only when a record with that value is durable. One write is
in flight at a time and all later changes go into the next, so a slow disk never builds up a
backlog. After a failed write, this process no longer trusts the disk (docs/election.md, "Persistent
state").
"""

from typing import Final

from watchdog.core.effects import BLOCKED, HardState, Save
from watchdog.core.members.membership import Membership, votes_of
from watchdog.core.settings import Settings
from watchdog.timing.instant import MS, SECOND, Instant, elapsed_hi, elapsed_lo

BAD_DISK_EXIT_NS: Final = 10 * SECOND
"""A non-leader exits this long after a failed write, so that a new process can retry."""


class StableStore:
    def __init__(self, settings: Settings, loaded: HardState | None, now: Instant) -> None:
        self._settings = settings
        self._longest_at = now
        """The latest time at which this node may have supported a lease of `max_promise_ms`."""
        self.seq = loaded.seq if loaded else 0
        self.term = loaded.term if loaded else 0
        self.voted_for = loaded.voted_for if loaded else None
        self.max_promise_ms = loaded.max_promise_ms if loaded else 0
        self.old_members = settings.old_members or _unfinished(settings, loaded)
        self._list = settings.first_list()
        self.durable = loaded
        """The newest record known to be on disk; None if nothing there can be trusted."""
        self._started = loaded
        """The newest record submitted to the disk. A power failure leaves it or the one before."""
        self.has_written = False
        """Whether this process has made a record durable."""
        self.is_held = False
        """Suspends writes. A node that lost its state must not write before it has recovered,
        because its next process would trust the record."""
        self._in_flight: tuple[Save, Instant] | None = None
        self._ticket = 0
        self._is_dirty = False
        self.failed_at: Instant | None = None

    def touch(self) -> None:
        self._is_dirty = True

    def vote(self, term: int, node: str) -> None:
        """Cast this node's only vote of `term` for `node`."""
        if (term, node) == (self.term, self.voted_for):
            return
        assert term > self.term or (term == self.term and self.voted_for is None), "second vote"
        self.term, self.voted_for, self._is_dirty = term, node, True

    def adopt(self, term: int, voted_for: str | None = None) -> None:
        """Advance to `term`. Its vote is unused unless `voted_for` is given."""
        assert term >= self.term, "terms only rise"
        if term > self.term or voted_for is not None:
            self.term, self.voted_for, self._is_dirty = term, voted_for, True

    def promise(self, promise_ms: int, now: Instant) -> None:
        """Record how long this node will not vote for another, so that a restart honours it."""
        if promise_ms >= self.max_promise_ms:
            self._longest_at = now
        if promise_ms > self.max_promise_ms:
            self.max_promise_ms, self._is_dirty = promise_ms, True

    def forget_longer_promises(self, now: Instant, promise_ms: int) -> None:
        """Lower the stored no-voting time to `promise_ms` once all longer leases have expired."""
        longest = self.max_promise_ms
        if longest <= promise_ms:
            return
        if elapsed_lo(now, self._longest_at) > longest * MS:
            self.max_promise_ms, self._is_dirty = promise_ms, True

    def membership_accepted(self) -> None:
        self.old_members, self._is_dirty = (), True

    def use(self, membership: Membership) -> None:
        """Store a new member list. Later coordinators must have a term above the list's term."""
        self._list = membership, membership.digest(self._settings.cluster_id)
        self.old_members, self._is_dirty = (), True
        self.adopt(max(self.term, membership.term))

    def replace_members(self, membership: Membership, term: int) -> None:
        """Store a new member list for the next process, and mark the vote of `term` as used."""
        self.use(membership)
        self.is_held = False
        self.adopt(term, BLOCKED)

    def raise_seq(self, seq: int) -> None:
        """Give the next state record a higher version than `seq`, which a peer remembers."""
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
        return HardState(
            seq=self.seq,
            term=self.term,
            voted_for=self.voted_for,
            max_promise_ms=self.max_promise_ms,
            digest=digest,
            members=votes_of(membership.seats),
            old_members=self.old_members,
            membership=membership if membership.is_stored else None,
        )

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

    def holds_term(self, term: int) -> bool:
        return self.durable is not None and self.durable.term >= term

    def holds_vote(self, term: int, node: str) -> bool:
        record = self.durable
        return record is not None and (record.term, record.voted_for) == (term, node)

    def holds_promise(self, promise_ms: int) -> bool:
        """Return True if the disk will make a restarted node abstain for at least `promise_ms`.

        Unlike terms, this number can also fall, so a write in progress may lower it again.
        """
        records = (self.durable, self._started)
        return all(record and record.max_promise_ms >= promise_ms for record in records)

    def is_bad(self, now: Instant) -> bool:
        """Return True if a disk write has failed, or takes longer than a vote binds this node."""
        if self.failed_at is not None:
            return True
        if self._in_flight is None:
            return False
        return elapsed_hi(now, self._in_flight[1]) >= self._settings.timing.promise_ns

    def is_lost(self, now: Instant) -> bool:
        """Return True if the disk has been failing for so long that the process should exit."""
        if self.failed_at is not None:
            return elapsed_hi(now, self.failed_at) >= BAD_DISK_EXIT_NS
        if self._in_flight is None:
            return False
        patience_ns = self._settings.timing.promise_ns + BAD_DISK_EXIT_NS
        return elapsed_hi(now, self._in_flight[1]) >= patience_ns


def _unfinished(settings: Settings, loaded: HardState | None) -> tuple[tuple[str, int], ...]:
    """Return the old member list of a change that an earlier process did not finish."""
    if loaded is None or loaded.digest != settings.first_list()[1]:
        return ()
    return loaded.old_members
