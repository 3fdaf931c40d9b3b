"""Online membership changes by joint consensus, driven by the coordinator.

The coordinator issues the next member list only when a quorum has stored the current list and
supports the coordinator's lease. A change of voters goes through a joint list, which needs a quorum
of both the old and the new voters. So if two lists are in use at once, their quorums share a voter.
A new node is first added without a vote (docs/internals/election.md, "Changes without a stop").
"""

from dataclasses import dataclass
from typing import Final

from watchdog.core.components import NodeComponents
from watchdog.core.effects import CommandReply
from watchdog.core.election.leadership import Leadership, LeadershipPhase
from watchdog.core.members.lists import MemberLists, listed
from watchdog.core.members.membership import (
    MemberChange,
    Membership,
    Seats,
    are_same,
    objection_to,
    votes_of,
)
from watchdog.core.messages import MembersRequest, ResignReply
from watchdog.quorum import Weights
from watchdog.timing.instant import SECOND, Instant

WAIT_NS: Final = 8 * SECOND
"""How long a change waits for the disks of the voters, in addition to four leases."""
BY_MAX: Final = 128
NO_LEADER: Final = (
    "no coordinator is known here, and only a quorum can change the members: see `quorumdog status`"
)
NOT_STORED: Final = "no quorum has stored the list in time"
BUSY: Final = "another change of the members is under way; try again in a moment"
OUTDATED: Final = "the members have changed in the meantime; check them, and try again"
UNCONFIRMED: Final = "it may still take effect: `quorumdog status` shows the members"


@dataclass(slots=True)
class _PendingChange:
    asker: str
    request: MembersRequest
    until_ns: int
    is_begun: bool = False
    delay: str = NOT_STORED


class MemberChanges:
    """Processes `quorumdog node`, and finishes the changes that any coordinator has begun."""

    def __init__(self, parts: NodeComponents, lists: MemberLists) -> None:
        self._parts = parts
        self._lists = lists
        self._wait_ns = WAIT_NS + 4 * parts.ctx.timing.soft_ns
        self._pending: _PendingChange | None = None
        self._forwarded: _PendingChange | None = None
        """A command that was forwarded to the coordinator and is not answered yet."""

    # --- commands

    def ordered(self, rid: int, change: MemberChange, by: str, now: Instant) -> None:
        """Handle a `quorumdog node` command given here, forwarding it to the coordinator."""
        parts, leader = self._parts, self._parts.coordinator()
        request = MembersRequest(rid, change.base, change.seats, by[:BY_MAX])
        objection = objection_to(change.seats) or objection_to(change.base)
        objection = objection or self._objection_of_peers(now) or (BUSY if self._forwarded else "")
        if objection or leader is None:
            parts.out.put(CommandReply(rid, ok=False, text=objection or NO_LEADER))
        elif leader == parts.ctx.me:
            self.requested(leader, request, now)
        else:
            self._forwarded = _PendingChange(
                parts.ctx.me, request, now.boot_ns + self._wait_ns + SECOND
            )
            parts.ctx.send(leader, request, now)

    def requested(self, asker: str, request: MembersRequest, now: Instant) -> None:
        leadership = self._parts.active
        order = _PendingChange(asker, request, now.boot_ns + self._wait_ns)
        if leadership is None:
            self._answer(order, "the coordinator has changed; try again", now, ok=False)
        elif objection := BUSY if self._pending else self._objection_to(request, leadership, now):
            self._answer(order, objection, now, ok=False)
        else:
            self._pending = order

    def answered(self, reply: ResignReply, now: Instant) -> None:
        if self._forwarded is not None and self._forwarded.request.rid == reply.rid:
            self._answer(self._forwarded, reply.reason, now, ok=reply.ok)

    def _answer(self, order: _PendingChange, text: str, now: Instant, *, ok: bool) -> None:
        if order is self._pending:
            self._pending = None
        if order is self._forwarded:
            self._forwarded = None
        self._parts.handover.answer(order.asker, order.request.rid, text, now, ok=ok)

    def _objection_to(self, request: MembersRequest, leadership: Leadership, now: Instant) -> str:
        roster, me = self._parts.roster, self._parts.ctx.me
        if not are_same(request.base, roster.membership.seats):
            return OUTDATED
        seats = self._with_joining(request.seats)
        if objection := objection_to(seats) or self._objection_of_peers(now):
            return objection
        if not any(s.name == me and not (s.joining or s.witness) for s in seats):
            return f"{me} is the coordinator: it must hand over first (`quorumdog switchover`)"
        following = leadership.lease.followers(now)
        if not Weights(dict(votes_of(seats))).has_quorum(following):
            away = ", ".join(name for name, _ in votes_of(seats) if name not in following)
            return f"the members that stay would have no quorum, because {away} cannot vote now"
        return ""

    def _objection_of_peers(self, now: Instant) -> str:
        roster = self._parts.roster
        if old := roster.earlier_versions(now):
            return f"an earlier version runs on {', '.join(old)}: upgrade it first"
        for name, peer in roster.peers.items():
            if peer.hello is not None and peer.hello.address not in ("", peer.member.endpoint):
                return f"the files have different addresses for {name}: correct that first"
        return ""

    def _with_joining(self, seats: Seats) -> Seats:
        """Return the member list `seats`, with `joining` set on each member that gains a vote."""
        voters = _voters(self._parts.roster.membership.seats)
        return tuple(s._replace(joining=s.weight > 0 and s.machine not in voters) for s in seats)

    # --- the steps of a change

    @property
    def is_in_progress(self) -> bool:
        return bool(self._pending or self._forwarded or self._parts.roster.is_changing)

    def tick(self, now: Instant) -> None:
        """Advance or time out a membership change. This runs often enough without its own timer."""
        if not self.is_in_progress:
            self._cancel_unfinished(now)
            return
        leadership, order = self._parts.active, self._pending
        if self._forwarded is not None and now.boot_ns >= self._forwarded.until_ns:
            text = f"the coordinator did not answer; {UNCONFIRMED}"
            self._answer(self._forwarded, text, now, ok=False)
        if order is not None and (leadership is None or now.boot_ns >= order.until_ns):
            why = order.delay if leadership else "the coordinator has changed"
            result = UNCONFIRMED if order.is_begun else "the members were not changed"
            self._answer(order, f"{why}; {result}", now, ok=False)
        elif leadership is not None:
            self._advance(leadership, now)

    def _cancel_unfinished(self, now: Instant) -> None:
        """Reissue the member list in this term, cancelling an earlier leader's unfinished change.

        Otherwise that change could take effect when the earlier leader returns. This is done only
        after the VIPs are up, so that it does not delay a failover.
        """
        leadership, membership = self._parts.leadership, self._parts.roster.membership
        if leadership is None or leadership.phase is not LeadershipPhase.ESCALATED:
            return
        if membership.number and not self._is_confirmed(membership, leadership):
            self._lists.confirm(leadership, now)

    def _advance(self, leadership: Leadership, now: Instant) -> None:
        membership = self._parts.roster.membership
        if not self._is_confirmed(membership, leadership):
            self._lists.confirm(leadership, now)
            return
        stored_by = leadership.lease.stored_by(now)
        if not self._is_committed(stored_by):
            return
        if self._pending is not None and self._pending.is_begun:
            self._answer(self._pending, "a quorum has stored the change", now, ok=True)
        if membership.before:
            self._make(membership.seats, leadership, now)
        elif self._pending is not None:
            self._begin(self._pending, leadership, now)
        else:
            self._give_votes(stored_by & self._members_with_records(leadership), leadership, now)

    @staticmethod
    def _is_confirmed(membership: Membership, leadership: Leadership) -> bool:
        return membership.number > 0 and membership.term >= leadership.epoch

    def _is_committed(self, stored_by: set[str]) -> bool:
        """Return True if a quorum has stored the member list, which rules out all earlier lists."""
        return self._parts.roster.weights.has_quorum(stored_by)

    def _begin(self, order: _PendingChange, leadership: Leadership, now: Instant) -> None:
        request = order.request
        if objection := self._objection_to(request, leadership, now):
            self._answer(order, objection, now, ok=False)
            return
        votes = dict(votes_of(self._with_joining(request.seats)))
        if not Weights(votes).has_quorum(knowing := self._members_with_records(leadership)):
            names = ", ".join(name for name in votes if name not in knowing)
            order.delay = f"the keeper of {names} has not stored which server is the primary"
            settings = self._parts.ctx.settings
            if settings.has_two_managers:
                order.delay += ", or its service runner has not stored where services may run"
            elif settings.has_services:
                order.delay = f"the service runner of {names} has not stored where services may run"
            return
        if not self._keeps_quorum(self._with_joining(request.seats), leadership, now):
            order.delay = f"this change needs {self._parts.roster.pair_peer}, which is absent"
            return
        order.is_begun, order.delay = True, NOT_STORED
        members = listed(request.seats)
        self._parts.out.log("members_ordered", members=members, by=request.by, on=order.asker)
        self._make(self._with_joining(request.seats), leadership, now)

    def _members_with_records(self, leadership: Leadership) -> set[str]:
        """Return the members that have stored which server is primary and where services may run.

        These members must form a quorum of the next member list. Otherwise a later quorum could
        accept an outdated primary, or forget a node that has to be fenced.
        """
        parts, resources = self._parts, self._parts.resources
        if (
            not parts.eligibility.is_ready_for(leadership.epoch)
            or not resources.are_records_complete
        ):
            return set()
        peers = parts.roster.peers
        return {parts.ctx.me, *(name for name in peers if resources.has_records(peers[name].hello))}

    def _give_votes(self, stored_by: set[str], leadership: Leadership, now: Instant) -> None:
        """Give a vote to each joining member that has stored the member list."""
        seats = self._parts.roster.membership.seats
        joined = tuple(s._replace(joining=s.joining and s.name not in stored_by) for s in seats)
        if joined != seats and self._keeps_quorum(joined, leadership, now):
            self._make(joined, leadership, now)

    def _make(self, seats: Seats, leadership: Leadership, now: Instant) -> None:
        self._lists.use(self._next_list(seats, leadership), now)

    def _next_list(self, seats: Seats, leadership: Leadership) -> Membership:
        """Return the list that leads to `seats`, which is a joint list if the voters change."""
        was = self._parts.roster.membership
        before = () if _voters(seats) == _voters(was.seats) else was.seats
        return Membership(was.era, leadership.term, was.number + 1, seats, before)

    def _keeps_quorum(self, seats: Seats, leadership: Leadership, now: Instant) -> bool:
        """Return False if the change would void a deciding vote on which the lease depends."""
        if not self._parts.deciding_vote.is_held:
            return True
        weights = self._next_list(seats, leadership).weights(self._parts.ctx.me)
        return weights.has_quorum(leadership.lease.followers(now))


def _voters(seats: Seats) -> dict[tuple[str, str, int], int]:
    return {seat.machine: seat.weight for seat in seats if seat.weight and not seat.joining}
