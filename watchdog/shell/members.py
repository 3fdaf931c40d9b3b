"""Puts the present members into the plan of the node process. Pure.

The core owns the list. The daemon gives all its parts one plan whose `members` are that list, so
no part needs to know whether it comes from the file or from `quorumdog node`.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from watchdog.core.members.membership import MemberEntry, Membership, Seats
from watchdog.plan.model import STORED_NOTICE, MemberPlan, Plan

PRIORITY: Final = 1
"""The default of the file."""


def seats_of(members: Iterable[MemberPlan]) -> Seats:
    """The members of a plan as the core lists them."""
    return tuple(MemberEntry(m.name, m.address, m.port, m.weight, m.is_witness) for m in members)


def in_file(plan: Plan) -> tuple[MemberPlan, ...]:
    """The members in the file, at the start or at the last reload."""
    return plan.node.file_members or plan.node.members


def with_members(plan: Plan, membership: Membership) -> Plan:
    """The plan with the members that take part now, and with this node even if it is none."""
    if not membership.is_stored:
        return plan
    node = plan.node
    own = next(member for member in node.members if member.name == node.name)
    known = {member.name: member for member in in_file(plan)}
    members = {seat.name: _member(seat, known.get(seat.name)) for seat in membership.present}
    members[own.name] = replace(members.get(own.name, own), address=own.address, port=own.port)
    notices = tuple(text for text in node.notices if not text.startswith(STORED_NOTICE))
    present = tuple(members.values())
    made = replace(node, members=present, file_members=in_file(plan), notices=notices)
    return replace(plan, node=made)


def is_outside(plan: Plan, membership: Membership) -> bool:
    """True if this machine was removed or replaced, or has not been added yet."""
    own = plan.node.name, plan.node.address, plan.node.port
    return membership.is_stored and all(seat.machine != own for seat in membership.present)


def _member(seat: MemberEntry, known: MemberPlan | None) -> MemberPlan:
    member = MemberPlan(seat.name, seat.address, seat.port, seat.weight, PRIORITY, seat.witness)
    if known is None:
        return member
    return replace(member, priority=known.priority, pgpool_port=known.pgpool_port)
