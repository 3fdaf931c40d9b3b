"""Bootstrap and recovery: how a node with empty, lost or outdated state regains its vote.

An empty data directory looks the same in a new cluster and after a disk replacement, so both cases
follow the same rules. A node without durable state (*amnesiac*) first waits until any lease that it
may have supported has expired (the sit-out). Then it queries its peers; replies to requests sent
before that do not count. A node with intact state also queries its peers at startup, because its
state file may be an old copy (docs/internals/election.md, "Bootstrap and lost state").
"""

from enum import Enum
from typing import Final

from watchdog.conditions import alarm_texts
from watchdog.conditions.alarms import AlarmName
from watchdog.core.context import NodeContext
from watchdog.core.effects import BLOCKED
from watchdog.core.members.membership import MemberEntries, are_same
from watchdog.core.messages import StateReply, StateRequest
from watchdog.quorum import Weights
from watchdog.timing.instant import MS, Instant, elapsed_lo

WALL_SPREAD_MAX_MS: Final = 2000


class RecoveryState(Enum):
    """Whether this node can rely on its stored state."""

    INTACT = "intact"
    AMNESIAC = "amnesiac"
    ACCEPTING = "accepting a new membership"


class Bootstrap:
    """Queries the peers after a start, and decides when this node may trust its state and vote."""

    def __init__(self, ctx: NodeContext, *, amnesiac: bool, now: Instant, wall_ms: int) -> None:
        self._ctx = ctx
        self._started = now
        self._wall_ms = wall_ms
        self.recovery = RecoveryState.AMNESIAC if amnesiac else RecoveryState.INTACT
        if not amnesiac and ctx.store.old_members:
            self.recovery = RecoveryState.ACCEPTING
        self._old_weights = Weights(dict(ctx.store.old_members))
        self._answers: dict[str, StateReply] = {}
        self._with_other_list: set[str] = set()
        self._answered_by: set[str] = set()
        """The peers that have replied to the latest query, whatever their member list."""
        self._rid = 0
        self._is_asked = False
        self.is_forced = False
        self._first_asked_ns = now.boot_ns
        self._has_waited_longest = False
        """Whether every lease that this node may have supported before it started has expired."""
        self._asked_since: dict[str, Instant] = {}
        """When each connected peer was first sent the current request."""
        self._is_written = False
        self._is_counted = False
        self._asked_ns = now.boot_ns
        self._loaded_seq = ctx.store.seq
        self._began_intact = not amnesiac
        self._least_term = ctx.store.term
        ctx.voter.is_amnesiac = self.recovery is not RecoveryState.INTACT
        if amnesiac:
            ctx.store.durable = None
            ctx.store.is_held = True
        elif self.recovery is RecoveryState.ACCEPTING:
            # Keep the old member list on disk until another node relies on the change.
            ctx.store.is_held = not self._is_list_stored
            ctx.store.touch()

    @property
    def _is_list_stored(self) -> bool:
        """True if the new member list that this node is switching to is on its disk."""
        durable = self._ctx.store.durable
        if durable is None or durable.membership != self._ctx.settings.membership:
            return False
        return durable.digest == self._ctx.roster.digest

    @property
    def _file_entries(self) -> MemberEntries:
        settings = self._ctx.settings
        return settings.file_entries or tuple(member.entry for member in settings.members)

    @property
    def matches_config_file(self) -> bool:
        """True if the configuration file lists the current members.

        The weight of a member whose vote was revoked is not compared.
        """
        entries = self._ctx.roster.membership.entries
        left_out = {entry.name for entry in entries if not entry.weight}
        file = tuple(s._replace(weight=0) if s.name in left_out else s for s in self._file_entries)
        return are_same(file, entries)

    def members_changed(self, now: Instant) -> None:
        """Handle a new member list during recovery. The peers' earlier replies no longer count."""
        if self.recovery is RecoveryState.ACCEPTING:
            self._become_intact(now)
        elif self.recovery is RecoveryState.AMNESIAC:
            self._restart_query()
            self._is_asked = False

    @property
    def is_over(self) -> bool:
        """True once the election state is trusted and this process has written it to disk."""
        store = self._ctx.store
        return (
            self.recovery is RecoveryState.INTACT
            and store.has_written
            and store.holds_term(self._least_term)
        )

    def unix_ms(self, now: Instant) -> int:
        """Return the wall-clock time, which is read once at startup and advanced by BOOTTIME."""
        return self._wall_ms + (now.boot_ns - self._started.boot_ns) // MS

    def force(self) -> bool:
        """Stop waiting for missing nodes (`quorumdog form`). Return False if not bootstrapping."""
        if self.recovery is not RecoveryState.AMNESIAC:
            return False
        self.is_forced = True
        return True

    def may_form(self, now: Instant) -> bool:
        """Return True if `quorumdog form` would succeed now: a quorum agrees on the members."""
        if self.recovery is not RecoveryState.AMNESIAC or self._with_other_list:
            return False
        has_quorum = self._ctx.roster.weights.has_quorum([self._ctx.me, *self._answers])
        return has_quorum and not self._ctx.voter.is_sitting_out(now)

    def waiting_for(self) -> list[str]:
        if self.recovery is RecoveryState.INTACT:
            return []
        is_accepting = self.recovery is RecoveryState.ACCEPTING
        return sorted(self._joined_peers() - (self._moved if is_accepting else {*self._answers}))

    @property
    def _moved(self) -> set[str]:
        """The nodes that have stored the new list. One without state may return to the old list."""
        return {self._ctx.me, *(name for name, reply in self._answers.items() if reply.seq)}

    def _joined_peers(self) -> set[str]:
        """Return the peers that may have voted or led under the current member list."""
        membership = self._ctx.roster.membership
        joined = {s.name for s in (*membership.before, *membership.entries) if not s.joining}
        return joined & set(self._ctx.roster.peers)

    # --- sending queries

    def tick(self, now: Instant) -> None:
        """Poll the peers for their election state while this node starts up or recovers."""
        sitting_out = self._ctx.voter.is_sitting_out(now)
        if self.recovery is RecoveryState.INTACT:
            if not sitting_out:
                if not self._is_written:
                    self._write_once()
                return
        elif sitting_out:
            return
        if self._is_asked and now.boot_ns - self._asked_ns < self._ctx.timing.beacon_ns:
            return
        if not self._is_asked:
            self._restart_query()
            self._first_asked_ns = now.boot_ns
        self._asked_ns = now.boot_ns
        linked = (name for name, peer in self._ctx.roster.peers.items() if peer.is_linked)
        self._asked_since = {name: self._asked_since.get(name, now) for name in linked}
        request = StateRequest(self._rid, self._ctx.store.durable_seq)
        self._ctx.broadcast(request, now)
        self._recover_if_possible(now)

    def _write_once(self) -> None:
        """Write the state once, so that a broken disk is noticed before others rely on it."""
        self._is_written = True
        self._ctx.store.touch()

    def _restart_query(self) -> None:
        self._rid += 1
        self._is_asked = True
        self._answers.clear()
        self._answered_by.clear()
        self._with_other_list.clear()
        self._asked_since.clear()

    def next_ns(self, now: Instant) -> int | None:
        """Return the BOOTTIME at which to ask the peers for their election state, if any."""
        sitting_out = self._ctx.voter.is_sitting_out(now)
        if self.recovery is RecoveryState.INTACT:
            if not sitting_out:
                return None
        elif sitting_out:
            return None
        return self._asked_ns + (self._ctx.timing.beacon_ns if self._is_asked else 0)

    # --- answering queries

    def answer(self, peer: str, request: StateRequest, now: Instant) -> None:
        """Answer a peer's query with this node's election state.

        The reply includes the newest record number that the peer's earlier processes reported. If
        the peer has loaded an older record, its state file was restored from a backup.
        """
        ctx = self._ctx
        if self.recovery is RecoveryState.ACCEPTING and not ctx.store.has_written:
            # The new member list must be on disk before another node relies on it.
            ctx.store.is_held = ctx.store.is_held and ctx.roster.peers[peer].hello is None
            return
        known = ctx.roster.peers[peer]
        known.remembered_seq = max(known.remembered_seq, request.seq)
        reply = StateReply(
            rid=request.rid,
            inc=ctx.inc,
            seq=ctx.store.durable_seq,
            term=ctx.store.term,
            max_promise_ms=max(ctx.store.max_promise_ms, ctx.voter.needed_ms),
            amnesiac=self.recovery is not RecoveryState.INTACT,
            digest=ctx.roster.digest,
            wall_ms=max(0, self.unix_ms(now)),
            remembered_seq=known.earlier_seq,
        )
        ctx.send(peer, reply, now)

    # --- processing replies

    def answered(self, peer: str, reply: StateReply, now: Instant) -> None:
        """Process a peer's STATE reply, and recover if there are enough replies."""
        ctx = self._ctx
        if reply.rid != self._rid or not self._is_asked:
            return
        rolled_back = self._began_intact and reply.remembered_seq > self._loaded_seq
        ctx.store.raise_seq(reply.remembered_seq)
        if self.recovery is RecoveryState.INTACT:
            if ctx.voter.is_sitting_out(now):
                ctx.voter.prolong_sitout(reply.max_promise_ms, now)
            if rolled_back:
                self._found_rolled_back(peer, now)
            return
        if ctx.voter.prolong_sitout(reply.max_promise_ms, now):
            ctx.store.promise(reply.max_promise_ms, now)
            self._is_asked = False
            return
        self._answered_by.add(peer)
        if reply.digest != ctx.roster.digest:
            self._record_other_list(peer, reply)
            return
        self._with_other_list.discard(peer)
        self._answers[peer] = reply
        self._compare_clocks(peer, reply, now)
        self._recover_if_possible(now)

    def _found_rolled_back(self, peer: str, now: Instant) -> None:
        self._ctx.out.raise_alarm(alarm_texts.STATE_ROLLED_BACK.report(peer=peer))
        if self._ctx.voter.is_sitting_out(now):
            self.recovery = RecoveryState.AMNESIAC
            self._ctx.voter.is_amnesiac = True
            self._ctx.store.is_held = True
            self._is_asked = False

    def _record_other_list(self, peer: str, reply: StateReply) -> None:
        if reply.amnesiac and self.recovery is RecoveryState.AMNESIAC:
            return
        self._answers.pop(peer, None)
        if self._ctx.roster.membership.number:
            return  # one node will adopt the other's member list from its status message
        self._with_other_list.add(peer)
        others = ", ".join(sorted(self._with_other_list))
        self._ctx.out.raise_alarm(alarm_texts.MEMBERS_DIFFER.report(peers=others))

    def _compare_clocks(self, peer: str, reply: StateReply, now: Instant) -> None:
        """Raise an alarm if the peer's wall clock differs by more than the reply's delay."""
        asked_ms = self.unix_ms(self._asked_since.get(peer, now))
        spread_ms = max(reply.wall_ms - self.unix_ms(now), asked_ms - reply.wall_ms)
        if spread_ms > WALL_SPREAD_MAX_MS:
            self._ctx.out.raise_alarm(
                alarm_texts.WALL_CLOCKS_DIFFER.report(peer=peer, seconds=spread_ms / 1000)
            )

    def _recover_if_possible(self, now: Instant) -> None:
        if self.recovery is RecoveryState.ACCEPTING:
            self._accept_if_moved(now)
        elif self.recovery is RecoveryState.AMNESIAC and not self._with_other_list:
            self._recover_from_answers(now)

    def _accept_if_moved(self, now: Instant) -> None:
        """Switch to the new member list once the nodes still on the old list cannot form a quorum.

        The nodes that have switched may still support leases under the old list. To let those
        expire, this node first refrains from voting for as long as it would after a restart.
        """
        voter, store = self._ctx.voter, self._ctx.store
        if voter.is_sitting_out(now) or not self._old_weights.meets_every_quorum(self._moved):
            return
        if not store.has_written:
            store.is_held = False
            return
        if not self._is_counted:
            self._is_counted = True
            voter.restart_sitout(now)
            return
        store.membership_accepted()
        # Each election under the old member list is known to at least one member that has switched.
        highest = max([reply.term for reply in self._answers.values()], default=0)
        if highest > store.term:
            store.adopt(highest, BLOCKED)
        self._become_intact(now)

    def _recover_from_answers(self, now: Instant) -> None:
        """Rebuild the lost election state from the peers' replies, if enough have arrived."""
        if self._ctx.voter.is_sitting_out(now) or not self._has_outlived_promises(now):
            return
        ctx, weights = self._ctx, self._ctx.roster.weights
        remembering = [name for name, reply in self._answers.items() if not reply.amnesiac]
        terms = [reply.term for reply in self._answers.values()]
        # With the deciding vote of a pair, this node may have used terms that its peer never saw.
        may_have_led_alone = bool(ctx.settings.two_node and ctx.roster.pair_peer)
        if remembering and weights.meets_every_quorum(remembering):
            terms += [self.unix_ms(now), ctx.guardian.last_epoch] if may_have_led_alone else []
            self._recover(max(terms), now)
            return
        is_late = now.boot_ns - self._first_asked_ns >= ctx.timing.beacon_ns
        remembered = remembering and is_late  # recovery that keeps the term goes first
        is_enough = (remembered and self._is_list_known()) or self._have_all_answered()
        if weights.has_quorum([ctx.me, *self._answers]) and (is_enough or self.is_forced):
            # A new disk often comes with a new machine, whose clock may be years behind.
            walls = [reply.wall_ms for reply in self._answers.values()]
            self._recover(max([*terms, *walls, ctx.guardian.last_epoch, self.unix_ms(now)]), now)

    def _is_list_known(self) -> bool:
        """Return True if the member list is not changing and matches the configuration file.

        Otherwise a newer list may exist that this node forgot when it lost its disk.
        """
        roster = self._ctx.roster
        return not roster.is_changing and self.matches_config_file

    def _have_all_answered(self) -> bool:
        """True if all voters and configured nodes replied, which rules out a newer member list."""
        membership = self._ctx.roster.membership
        asked = {s.machine for s in membership.present if s.name in (self._ctx.me, *self._answers)}
        return not self.waiting_for() and all(
            entry.machine in asked for entry in self._file_entries
        )

    def _has_outlived_promises(self, now: Instant) -> bool:
        """Return True if every lease that this node may have supported before restarting is over.

        A member that replies to the state query reports its lease duration, and this node has
        already waited that long. A silent member could be leader with any timing, so the longest
        possible lease is assumed.
        """
        peers = self._ctx.roster.peers
        silent = [
            n for n in self._joined_peers() - self._answered_by if not peers[n].member.witness
        ]
        if not silent or self._has_waited_longest:
            return True
        if elapsed_lo(now, self._started) >= self._ctx.voter.longest_ms * MS:
            self._has_waited_longest, self._is_asked = True, False  # only later replies count
        return False

    def _recover(self, term: int, now: Instant) -> None:
        store = self._ctx.store
        # This node may have voted in that term before it lost its state, so it must not vote again.
        store.adopt(max(term, store.term, self._ctx.guardian.last_epoch), BLOCKED)
        store.promise(self._ctx.timing.promise_ms, now)
        self._least_term = store.term
        if store.old_members:  # a damaged record still names the members that may be a quorum
            self.recovery, store.is_held = RecoveryState.ACCEPTING, False
            store.touch()
        else:
            self._become_intact(now)
        self._ctx.out.log("recovered", term=store.term, answers=",".join(sorted(self._answers)))

    def _become_intact(self, now: Instant) -> None:
        self.recovery = RecoveryState.INTACT
        voter, store = self._ctx.voter, self._ctx.store
        voter.is_amnesiac = False
        voter.free_since = now
        self._ctx.out.clear_alarm(AlarmName.MEMBERS_DIFFER)
        if store.term < self._ctx.guardian.last_epoch:
            store.adopt(self._ctx.guardian.last_epoch, BLOCKED)
        store.is_held = False
        store.touch()
