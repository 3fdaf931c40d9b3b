"""Moves a node from the services that it manages to those of a reloaded configuration.

A service is *outgoing* if it was removed, or changed in a way that needs a restart. It keeps its
old definition until it has stopped. New definitions are used only when all outgoing services have
stopped, because a new service may be an old one under another name.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Final

from watchdog.plan.services import ServicePlan
from watchdog.resources.services.rules.payload import RunnerPeer
from watchdog.resources.services.rules.state import ServiceState

ADOPTION_MS: Final = 30_000
"""If a reload adds a service whose unit is already running, quorumdog has this long to take control
of the unit. Otherwise the unit is stopped."""


def reconciled(
    services: Mapping[str, ServiceState], wanted: Sequence[ServicePlan]
) -> list[ServiceState]:
    """Take the next step towards `wanted`, and return the services to manage now, in start order.

    Services that stay are updated in place. Repeat the call while any service `is_outgoing`.
    """
    plans = {plan.name: plan for plan in wanted}
    for name, service in services.items():
        service.is_outgoing = name not in plans or plans[name].instance != service.plan.instance
        service.must_restart |= service.is_outgoing and service.status != "stopped"
    busy = [x for x in services.values() if x.is_outgoing and x.status != "stopped"]
    stuck = [x for x in busy if x.state == "stop_failed"]
    # A service that runs on every node must not hold up the others if it cannot be stopped.
    if busy and (not stuck or any(service.is_exclusive for service in busy)):
        for name, service in services.items():
            if not service.is_outgoing:
                after = _interim_dependencies(service.plan, plans[name], services)
                service.redefine(replace(plans[name], after=after))
        return list(services.values())
    found = {plan.name: _next_state(services.get(plan.name), plan) for plan in wanted}
    for service in busy:
        name = service.plan.name
        after = plans[name].after if name in plans else service.plan.after
        service.redefine(replace(service.plan, after=tuple(x for x in after if x in found)))
        found[name] = service
    return list(found.values())


def _interim_dependencies(
    old: ServicePlan, new: ServicePlan, present: Collection[str]
) -> tuple[str, ...]:
    """Return the dependencies of an unchanged service while a reload still stops other services.

    The result is a subset of the old dependencies, so the old start order remains valid. A service
    that gets a new service as dependency has to restart anyway, and stops in the old order.
    """
    if any(name not in present for name in new.after):
        return old.after
    return tuple(name for name in old.after if name in new.after)


def _next_state(service: ServiceState | None, plan: ServicePlan) -> ServiceState:
    if service is not None and not service.is_outgoing:
        service.redefine(plan)
        return service
    created = ServiceState(plan)
    if service is None:
        allow_adoption(created)
    else:
        created.starts = service.starts
    return created


def allow_adoption(service: ServiceState) -> None:
    """Let the coordinator keep a newly added service running if it is already up there.

    That is safe only for a systemd unit, whose cgroup has all processes and can be tied to the
    lease. The unit counts as stopped, and gets a regular start, which leaves it running.
    """
    service.may_adopt = service.plan.kind == "systemd" and service.plan.where == "coordinator"


def review_adoption(
    service: ServiceState, needs: Sequence[ServiceState], now: int, *, may_start: bool
) -> None:
    """End the grace period of a newly added service that may already be running, when it is due.

    The period ends when quorumdog starts the service, or when it becomes clear that this node
    cannot start it. In the second case, a running instance is probed again and then stopped.
    """
    if not service.may_adopt:
        return
    found_ms = None if service.epoch else service.found_ms
    is_late = found_ms is not None and now - found_ms >= ADOPTION_MS
    lacks_dependency = any(x.status == "stopped" and x.found_ms is None for x in needs)
    if service.epoch or not may_start or is_late or lacks_dependency or service.is_outgoing:
        service.may_adopt, service.found_ms = False, None
        if found_ms is not None:
            service.state, service.confirmed_probe = "unknown", ""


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
