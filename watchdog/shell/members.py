"""Copies the current member list into the validated configuration (`Plan`). No I/O.

The election core owns the member list, and every component gets a `Plan` with that list. Components
thus need not know whether the list came from the configuration file or from `quorumdog node`.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from watchdog.core.members.membership import MemberEntries, MemberEntry, Membership
from watchdog.plan.model import STORED_NOTICE, MemberPlan, Plan

PRIORITY: Final = 1
"""The default node priority in the configuration file."""


def member_entries(members: Iterable[MemberPlan]) -> MemberEntries:
    return tuple(MemberEntry(m.name, m.address, m.port, m.weight, m.is_witness) for m in members)


def in_file(plan: Plan) -> tuple[MemberPlan, ...]:
    return plan.node.file_members or plan.node.members


def with_members(plan: Plan, membership: Membership) -> Plan:
    """Return `plan` with the current members, plus this node even if it is not a member."""
    if not membership.is_stored:
        return plan
    node = plan.node
    own = next(member for member in node.members if member.name == node.name)
    configured = {member.name: member for member in in_file(plan)}
    members = {
        entry.name: _member(entry, configured.get(entry.name)) for entry in membership.present
    }
    members[own.name] = replace(members.get(own.name, own), address=own.address, port=own.port)
    notices = tuple(text for text in node.notices if not text.startswith(STORED_NOTICE))
    present = tuple(members.values())
    updated = replace(node, members=present, file_members=in_file(plan), notices=notices)
    return replace(plan, node=updated)


def is_outside(plan: Plan, membership: Membership) -> bool:
    """True if this machine was removed or replaced, or has not been added yet."""
    own = plan.node.name, plan.node.address, plan.node.port
    return membership.is_stored and all(entry.machine != own for entry in membership.present)


def _member(entry: MemberEntry, configured: MemberPlan | None) -> MemberPlan:
    member = MemberPlan(
        entry.name, entry.address, entry.port, entry.weight, PRIORITY, entry.witness
    )
    if configured is None:
        return member
    # After `node replace`, the file may still describe the former machine.
    second_address = configured.second_address if configured.address == entry.address else ""
    return replace(
        member,
        priority=configured.priority,
        pgpool_port=configured.pgpool_port,
        second_address=second_address,
    )
