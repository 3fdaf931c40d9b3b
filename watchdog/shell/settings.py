"""Settings of the election, from the plan and the stored record.

A node obeys the members in its record until the operator accepts those in the file. Otherwise two
lists of members could each have a quorum at the same time.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from watchdog.core.effects import HardState
from watchdog.core.events import Reconfigured
from watchdog.core.members.membership import Membership, are_same
from watchdog.core.settings import Member, Settings, is_before_left_out
from watchdog.plan.model import MemberPlan, Plan
from watchdog.shell.members import in_file, seats_of
from watchdog.timing.instant import MS, SECOND

CONSENT_WAIT_NS: Final = 30 * SECOND
"""A standby replays all WAL that it has before it takes writes."""


class MembershipError(Exception):
    """The members cannot be changed now. The text says why and what to do."""


def settings_for(plan: Plan, record: HardState | None) -> Settings:
    """Settings of this node. Raises MembershipError for a change during another one."""
    node = plan.node
    if record is not None and record.membership is not None:
        return _with_list(plan, record, record.membership)
    if record is None or record.digest == node.digest:
        return _settings(plan, node.members)
    if not node.accept_membership or is_before_left_out(node.stored_term, record.term):
        return _obeying(plan, record)
    _refuse_unfinished(record)
    return replace(_settings(plan, node.members), old_members=record.members)


def _with_list(plan: Plan, record: HardState, stored: Membership) -> Settings:
    """Settings with the stored list, or with the file's if the operator has accepted that.

    The acceptance is about the list at the start of the daemon. Otherwise a restart of the node
    process would take a later `quorumdog node` command back.
    """
    node = plan.node
    settings, seats = _settings(plan, node.members), seats_of(node.members)
    is_accepted = node.accept_membership and node.stored_list == (stored.era, stored.number)
    if not is_accepted or stored.before or are_same(seats, stored.seats):
        return replace(settings, membership=stored)
    _refuse_unfinished(record)
    return replace(settings, membership=stored.replaced_by(seats), old_members=record.members)


def _refuse_unfinished(record: HardState) -> None:
    if record.old_members:
        # The stored list was never obeyed. So waiting for *its* members would protect nothing.
        started = ", ".join(name for name, _ in record.members)
        raise MembershipError(
            f"the change to the members {started} is not finished yet, so another one cannot "
            f"begin: start this node with that list until `quorumdog status` shows it obeyed"
        )


def _obeying(plan: Plan, record: HardState) -> Settings:
    """Settings with the members of `record`, which was stored since the daemon started.

    If the file does not have all of them, the stored record was damaged, and the file counts.
    """
    known = {member.name: member for member in plan.node.members}
    if not known.keys() >= dict(record.members).keys():
        return _settings(plan, plan.node.members)
    order = list(known)
    weighed = (replace(known[name], weight=weight) for name, weight in record.members)
    members = sorted(weighed, key=lambda member: order.index(member.name))
    return replace(_settings(plan, members), digest=record.digest)


def _settings(plan: Plan, members: Iterable[MemberPlan]) -> Settings:
    node = plan.node
    lifecheck = node.lifecheck
    return Settings(
        name=node.name,
        cluster_id=node.cluster_id,
        members=tuple(
            Member(m.name, m.weight, m.priority, m.is_witness, order, m.address, m.port)
            for order, m in enumerate(members)
        ),
        file_seats=seats_of(in_file(plan)),
        digest=node.digest,
        timing=plan.timing,
        config_digests=node.config_digests,
        failback=plan.failback,
        has_vip=bool(plan.vips),
        takeover=plan.takeover,
        follows_service=lifecheck.follows,
        has_keeper=(node.postgresql is not None or node.has_runner) and not node.is_witness,
        has_services=node.has_runner and not node.is_witness,
        has_two_managers=node.has_runner and node.postgresql is not None,
        consent_wait_ns=CONSENT_WAIT_NS if node.postgresql and node.postgresql.takes_over else 0,
        preparation_ns=node.handover_ms * MS,
        on_loss_release=lifecheck.is_expected and lifecheck.on_loss == "release",
        lifecheck_deadtime_ns=lifecheck.deadtime_ms * MS,
    )


def reconfigured(plan: Plan) -> Reconfigured:
    """What the election takes from the plan of a reload."""
    settings = _settings(plan, plan.node.members)
    return Reconfigured(
        priorities=tuple((member.name, member.priority) for member in plan.node.file_members),
        config_digests=settings.config_digests,
        failback=settings.failback,
        failback_delay_ns=settings.timing.failback_delay_ns,
        escalation_timeout_ns=settings.timing.escalation_timeout_ns,
        has_vip=settings.has_vip,
        takeover=settings.takeover,
        follows_service=settings.follows_service,
        on_loss_release=settings.on_loss_release,
        lifecheck_deadtime_ns=settings.lifecheck_deadtime_ns,
        file_seats=settings.file_seats,
    )
