"""Adopts a newer member list, received from a peer or issued by this node.

The list takes effect immediately, and is stored with the next state write. This node still honours
the current lease, even if its holder was removed (docs/internals/election.md, "Changes without a
stop").
"""

from typing import Final

from watchdog.core.components import NodeComponents
from watchdog.core.effects import Send, UseMembers
from watchdog.core.election.bootstrap import RecoveryState
from watchdog.core.election.hello_sender import HelloSender
from watchdog.core.election.leadership import Leadership, LeadershipPhase
from watchdog.core.health.local import LocalHealth
from watchdog.core.members.membership import FILE_OUTDATED, MemberRole, Membership, Seats, are_same
from watchdog.core.members.vote_removal import VoteRemoval
from watchdog.core.messages import Hello
from watchdog.core.settings import is_before_left_out
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import Instant

NOT_A_MEMBER: Final = "NOT_A_MEMBER"
REMOVED_TEXT: Final = (
    "this machine is not a cluster member: stop and disable its service, or add it with "
    "`quorumdog node add` on a member"
)
OUTDATED_TEXT: Final = (
    "the file of this node has other members than the cluster: correct it, then `quorumdog reload`"
)


class MemberLists:
    def __init__(
        self,
        parts: NodeComponents,
        health: LocalHealth,
        hello_sender: HelloSender,
        vote_removal: VoteRemoval,
    ) -> None:
        self._parts = parts
        self._health = health
        self._hello_sender = hello_sender
        self._vote_removal = vote_removal
        self.update_alarms()

    def hello_received(self, peer: str, hello: Hello, now: Instant) -> None:
        parts, theirs, ours = self._parts, hello.membership, self._parts.roster.membership
        if theirs is None or not parts.roster.is_trusted(peer, hello):
            return
        if parts.bootstrap.recovery is RecoveryState.ACCEPTING:
            if self._was_missed(theirs) and self._vote_removal.allows(theirs, now):
                self.use(theirs, now)
        elif theirs > ours and self._vote_removal.allows(theirs, now):
            active, is_rival = parts.active, hello.leader == peer and parts.deciding_vote.is_held
            if is_rival and active is not None and hello.term > active.term:
                parts.yield_to_peer(peer, hello.term, now)
            self._follow(theirs, now)

    def _was_missed(self, theirs: Membership) -> bool:
        """Return True if a peer's list shows that the change we are making is already complete."""
        stored, accepted = self._parts.store.durable, self._parts.roster.membership.seats
        if stored is not None and stored.membership is not None and theirs <= stored.membership:
            return False
        return theirs.number > 0 and not theirs.before and are_same(theirs.seats, accepted)

    def _follow(self, theirs: Membership, now: Instant) -> None:
        parts, leadership, ours = self._parts, self._parts.leadership, self._parts.roster.membership
        has_same_votes = theirs.digest(parts.ctx.settings.cluster_id) == parts.roster.digest
        if has_same_votes and (leadership is None or theirs.term <= leadership.term):
            self.use(theirs, now)
        elif self._has_left_out_since(theirs):
            self.use(
                theirs.replaced_by(ours.seats, leadership.term if leadership else parts.store.term),
                now,
            )
        elif leadership is not None and self._was_abandoned(theirs, leadership):
            self.confirm(leadership, now)
        else:
            parts.resign(Reason.of(ReasonCode.MEMBERS_CHANGED), now)
            self.use(theirs, now)

    def _has_left_out_since(self, theirs: Membership) -> bool:
        """Return True if we revoked votes (`form --without`) after the list `theirs` was made."""
        roster = self._parts.roster
        if roster.membership.is_stored or not roster.left_out or not theirs.number:
            return False
        if not any(seat.weight and seat.name in roster.left_out for seat in theirs.present):
            return False
        return bool(roster.me.weight) and is_before_left_out(theirs.term, self._parts.store.term)

    def _was_abandoned(self, theirs: Membership, leadership: Leadership) -> bool:
        """Return True if `theirs` is an earlier coordinator's change that never committed."""
        ours = self._parts.roster.membership
        is_next = theirs.era == ours.era and theirs.number <= ours.number + 1
        return (
            is_next
            and theirs.term < leadership.epoch
            and leadership.phase is not LeadershipPhase.RESIGNING
        )

    def confirm(self, leadership: Leadership, now: Instant) -> None:
        """Reissue the member list in this term, overriding earlier leaders' unfinished changes."""
        ours = self._parts.roster.membership
        self.use(ours._replace(term=leadership.term, number=max(1, ours.number)), now)

    def use(self, membership: Membership, now: Instant) -> None:
        parts, was = self._parts, self._parts.roster.membership
        parts.candidacy.abandon(now)
        gone = parts.roster.use(membership)
        parts.store.use(membership)
        parts.deciding_vote.update(now)
        parts.bootstrap.members_changed(now)
        parts.maintenance.members_changed([parts.ctx.me, *parts.roster.peers], now)
        for name in gone:
            self._health.removed(name, now)
            if parts.leadership is not None:
                parts.leadership.forget(name)
            parts.out.put(Send(name, self._hello_sender.hello(now)))  # it learns of its removal
        parts.out.put(UseMembers(membership))
        if membership.present != was.present:
            parts.out.log("members_changed", members=listed(membership.present))
        self.update_alarms()

    def update_alarms(self) -> None:
        parts, roster = self._parts, self._parts.roster
        is_out = roster.standing in (MemberRole.LEAVING, MemberRole.REMOVED)
        if roster.standing is MemberRole.REMOVED:
            parts.out.alarm(NOT_A_MEMBER, REMOVED_TEXT)
        else:
            parts.out.clear_alarm(NOT_A_MEMBER)
        if roster.membership.is_stored and not (is_out or parts.bootstrap.matches_config_file):
            parts.out.alarm(FILE_OUTDATED, OUTDATED_TEXT)
        else:
            parts.out.clear_alarm(FILE_OUTDATED)
        self._vote_removal.update_alarm()


def listed(seats: Seats) -> str:
    return ", ".join(f"{s.name}={s.address}{' (joining)' if s.joining else ''}" for s in seats)
