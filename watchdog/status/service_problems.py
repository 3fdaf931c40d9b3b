"""Finds the failed and missing services in a status reply.

A service does not count as a problem if an operator has stopped it, or on a drained standby.
"""

from collections.abc import Iterator

from watchdog.conditions import services as conditions
from watchdog.conditions.codes import Code
from watchdog.conditions.model import Problem
from watchdog.status import drbd, legacy_reasons
from watchdog.status.reply import ServiceInstance, ServiceStatus, StatusReply
from watchdog.status.services import BROKEN, UP, is_up, services, waiting
from watchdog.status.workload_roles import InstanceState


def problems(body: StatusReply) -> Iterator[Problem]:
    """Yield a problem for each failed instance, and for each service that is unexpectedly down."""
    leader = body["coordinator"]
    ignored = {row["name"] for row in body["nodes"] if row["drained"]} - {leader}
    has_stop = False
    for service in services(body):
        name, is_stopped = service["name"], service["stopped"] is not None
        has_stop |= is_stopped  # services that are ordered `after` it stop as well
        is_planned = is_stopped or (has_stop and not waiting(body))
        broken = [
            _failure(name, node, one, is_coordinator=node == leader)
            for node, one in service["nodes"].items()
            if node not in ignored and _is_broken(service, one)
        ]
        yield from broken
        yield from drbd.problems(service)
        if service["fallback"]:
            yield conditions.SERVICE_FALLBACK.at(leader, service=name)
        failed = [one.node for one in broken if one.node and one.code == Code.SERVICE_FAILED]
        is_nowhere = len(failed) == len(service["nodes"].keys() - ignored) > 1
        if is_nowhere and leader in failed and service["where"] != "everywhere":
            why = service["nodes"][leader or ""]["why"]
            yield conditions.FAILED_EVERYWHERE.at(None, service=name, peers=failed, detail=why)
        if not broken and not is_up(service) and not is_planned and leader:
            state = (
                "not promoted" if service["state"] == InstanceState.RUNNING else service["state"]
            )
            node = body["local"] if service["where"] == "everywhere" else leader
            is_outage = node == leader and service["state"] != InstanceState.UNKNOWN
            down = conditions.SERVICE_DOWN if is_outage else conditions.SERVICE_DOWN_WITHOUT_OUTAGE
            yield down.at(node, service=name, state=state, step=waiting(body))


def _failure(name: str, node: str, one: ServiceInstance, *, is_coordinator: bool) -> Problem:
    why = one["why"]
    if one["state"] == InstanceState.STOP_FAILED:
        usual = conditions.INSTANCE_NOT_STOPPED
        outage = conditions.INSTANCE_NOT_STOPPED_ON_COORDINATOR
    elif (error := _start_error(one)) is not None:
        usual, outage, why = conditions.START_FAILED, conditions.START_FAILED_ON_COORDINATOR, error
    else:
        usual, outage = conditions.INSTANCE_FAILED, conditions.INSTANCE_FAILED_ON_COORDINATOR
    return (outage if is_coordinator else usual).at(node, service=name, detail=why)


def _start_error(instance: ServiceInstance) -> str | None:
    """Return the error without the name of the action; None unless the start has failed."""
    action, why = instance["failed_action"], instance["why"]
    if action is None:
        return legacy_reasons.start_error(why)
    return why[len(f"{action}: ") :] if action == "start" else None


def _is_broken(service: ServiceStatus, instance: ServiceInstance) -> bool:
    state = instance["state"]
    if service["stopped"] is not None:
        return state == InstanceState.STOP_FAILED
    return state in BROKEN or (instance["barred_s"] is not None and state not in UP)
