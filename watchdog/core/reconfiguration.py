"""Applies the settings of a configuration reload to a running node.

These settings only decide which node should lead. Members, weights and lease durations are
unchanged, and a `two_node` mode takes effect only by agreement with the peer. So a reload is safe
in every phase of an election. Peers learn a new priority from the periodic status message.
"""

from dataclasses import replace

from watchdog.core.components import NodeComponents
from watchdog.core.events import LIFECHECK, Reconfigured
from watchdog.core.health.local import LocalHealth
from watchdog.core.settings import Member
from watchdog.resources.api import KEEPER, RUNNER
from watchdog.timing.instant import Instant


def reconfigure(
    parts: NodeComponents, health: LocalHealth, event: Reconfigured, now: Instant
) -> None:
    old, priorities = parts.ctx.settings, dict(event.priorities)

    def ranked(member: Member) -> Member:
        return replace(member, priority=priorities.get(member.name, member.priority))

    timing = replace(
        old.timing,
        failback_delay_ns=event.failback_delay_ns,
        escalation_timeout_ns=event.escalation_timeout_ns,
    )
    parts.ctx.use(
        replace(
            old,
            members=tuple(map(ranked, old.members)),
            timing=timing,
            file_seats=event.file_seats or old.file_seats,
            config_digests=event.config_digests,
            failback=event.failback,
            has_vip=event.has_vip,
            takeover=event.takeover,
            follows_service=event.follows_service,
            on_loss_release=event.on_loss_release,
            lifecheck_deadtime_ns=event.lifecheck_deadtime_ns,
            two_node=event.two_node,
            fence_delay_ns=event.fence_delay_ns,
            has_replicated_data=event.has_replicated_data,
        )
    )
    parts.roster.priorities |= priorities
    parts.roster.me = ranked(parts.roster.me)
    for peer in parts.roster.peers.values():
        peer.member = ranked(peer.member)
    if (old.failback, old.timing.failback_delay_ns) != (event.failback, event.failback_delay_ns):
        parts.handover.restart_failback()
    if event.preparation_ns is not None:
        parts.preparation.extend(event.preparation_ns - old.preparation_ns)
        parts.ctx.use(replace(parts.ctx.settings, preparation_ns=event.preparation_ns))
    if event.has_services and not old.has_services:
        _add_service_runner(parts)
    if not event.follows_service:
        parts.sources.stop_following(LIFECHECK)
    elif parts.leadership is None:  # a coordinator stays until the new check has a result
        parts.sources.follow(LIFECHECK)
    health.reconfigured(now)


def _add_service_runner(parts: NodeComponents) -> None:
    """Make takeovers wait for a service runner. A coordinator stays while that process starts."""
    old = parts.ctx.settings
    parts.ctx.use(replace(old, has_keeper=True, has_services=True, has_two_managers=old.has_keeper))
    manager = RUNNER if old.has_keeper else KEEPER
    parts.resources.expect(manager)
    if parts.leadership is None:
        parts.eligibility.ready_epoch = 0
        parts.sources.follow(manager)
    elif not old.has_keeper:
        parts.eligibility.ready_epoch = parts.leadership.epoch
