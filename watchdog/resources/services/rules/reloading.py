"""Moves a node from the services that it manages to those of a reloaded configuration.

A service is *outgoing* if it was removed, or changed in a way that needs a restart. It keeps its
old definition until it has stopped. New definitions are used only when all outgoing services have
stopped, because a new service may be an old one under another name.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Final

from watchdog.plan.services import ServicePlan
from watchdog.resources.services.rules.events import Reloaded
from watchdog.resources.services.rules.lifecycle import step
from watchdog.resources.services.rules.payload import RunnerPeer
from watchdog.resources.services.rules.state import ServiceState

ADOPTION_MS: Final = 30_000
"""If a reload adds a service whose unit is already running, quorumdog has this long to take control
of the unit. Otherwise the unit is stopped."""


def reconciled(
    services: Mapping[str, ServiceState], wanted: Sequence[ServicePlan]
) -> list[ServiceState]:
    """Take the next step towards `wanted`, and return the services to manage now, in start order.

    Repeat the call while any service `is_outgoing`.
    """
    plans = {plan.name: plan for plan in wanted}
    services = {
        name: step(
            x, Reloaded(x.plan, name not in plans or plans[name].instance != x.plan.instance)
        )
        for name, x in services.items()
    }
    busy = [x for x in services.values() if x.is_outgoing and x.status != "stopped"]
    stuck = [x for x in busy if x.state == "stop_failed"]
    # A service that runs on every node must not hold up the others if it cannot be stopped.
    if busy and (not stuck or any(service.is_exclusive for service in busy)):
        return [
            x if x.is_outgoing else step(x, Reloaded(_interim_plan(x.plan, plans[name], services)))
            for name, x in services.items()
        ]
    found = {plan.name: _next_state(services.get(plan.name), plan) for plan in wanted}
    for service in busy:
        name = service.plan.name
        after = plans[name].after if name in plans else service.plan.after
        plan = replace(service.plan, after=tuple(x for x in after if x in found))
        found[name] = step(service, Reloaded(plan, is_outgoing=True))
    return list(found.values())


def _interim_plan(old: ServicePlan, new: ServicePlan, present: Collection[str]) -> ServicePlan:
    """Return the definition of an unchanged service while a reload still stops other services.

    It has a subset of the old dependencies, so the old start order remains valid. A service
    that gets a new service as dependency has to restart anyway, and stops in the old order.
    """
    if any(name not in present for name in new.after):
        return replace(new, after=old.after)
    return replace(new, after=tuple(name for name in old.after if name in new.after))


def _next_state(service: ServiceState | None, plan: ServicePlan) -> ServiceState:
    if service is None:
        return ServiceState(plan, may_adopt=is_adoptable(plan))
    if service.is_outgoing:
        return ServiceState(plan, starts=service.starts)
    return step(service, Reloaded(plan))


def is_adoptable(plan: ServicePlan) -> bool:
    """Return True if the coordinator may keep a newly added service that is already up there.

    That is safe only for a systemd unit, whose cgroup has all processes and can be tied to the
    lease. The unit counts as stopped, and gets a regular start, which leaves it running.
    """
    return plan.kind == "systemd" and plan.where == "coordinator"


def is_adoption_over(
    service: ServiceState, needs: Sequence[ServiceState], now: int, *, may_start: bool
) -> bool:
    """Return True if the grace period of a newly added service, which may be running, has ended.

    The period ends when quorumdog starts the service, or when it becomes clear that this node
    cannot start it. In the second case, a running instance is probed again and then stopped.
    """
    is_late = service.found_ms is not None and now - service.found_ms >= ADOPTION_MS
    lacks_dependency = any(x.status == "stopped" and x.found_ms is None for x in needs)
    return service.epoch > 0 or not may_start or is_late or lacks_dependency or service.is_outgoing


def renamed_on(peer: RunnerPeer, name: str, known: Collection[str]) -> str:
    """Return a service that is active on `peer` and may be `name` before a renaming; or "".

    Nodes reload at different times, so a renamed service could otherwise run twice. `known` has the
    names of this node's services.
    """
    if peer.payload is None or name in peer.payload.rows:
        return ""
    stuck = [other for other, row in peer.payload.rows.items() if row.state == "stop_failed"]
    active = stuck if peer.payload.active is None else peer.payload.active
    return next((other for other in active if other not in known), "")
