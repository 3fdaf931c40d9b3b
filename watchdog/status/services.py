"""Interprets the services in a status reply for the command line, the web page and the metrics.

A service does not count as a problem if an operator has stopped it, or on a drained standby.
"""

import json
from collections.abc import Iterator
from typing import Final

from watchdog.status.failover import FailoverCode, Impact, Problem, Severity
from watchdog.status.reply import ServiceInstance, ServiceStatus, StatusReply
from watchdog.status.workload_roles import InstanceState

UP: Final = (InstanceState.RUNNING, InstanceState.PROMOTED)
RESET: Final = "repair it, then run `quorumdog service reset {}`"
BROKEN: Final = {"failed": "has failed", "stop_failed": "could not be stopped"}


def services(body: StatusReply) -> list[ServiceStatus]:
    return body["services"]["list"] if body["services"] else []


def states_in_payload(payload: str) -> dict[str, str]:
    """Return the state of each service on a node, by name; {} if `payload` is malformed.

    `payload` is the text that the node's service manager sends to the other nodes.
    """
    try:
        rows = json.loads(payload[payload.index("{") :])["rows"]
        return {
            name: str(row[0]) if row else "unknown" for name, row in rows.items() if name.isascii()
        }
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError):
        return {}


def waiting(body: StatusReply) -> str:
    """Return what the coordinator is waiting for before it starts the next service, or ""."""
    return body["services"]["waiting"] if body["services"] else ""


def is_up(service: ServiceStatus) -> bool:
    """Return whether the service is running, and is promoted if it is configured to be."""
    return service["state"] in ((InstanceState.PROMOTED,) if service["where"] == "promoted" else UP)


def suspended_checks(body: StatusReply) -> list[str]:
    """Return the checks that are ignored because an operator has stopped a service."""
    listed = services(body)
    is_down = any(service["where"] != "everywhere" and not is_up(service) for service in listed)
    if not is_down or not any(service["stopped"] for service in listed):
        return []
    return [check["name"] for check in body["lifecheck"]["checks"] if check["when"] == "escalated"]


def have_started(body: StatusReply, node: str) -> bool:
    """Return True if `node` runs or has promoted every service that a coordinator should."""
    return all(
        node in one["nodes"]
        and one["nodes"][node]["state"] == ("promoted" if one["where"] == "promoted" else "running")
        for one in services(body)
        if one["where"] != "everywhere" and one["stopped"] is None
    )


def failure(body: StatusReply) -> str:
    """Return the service failure that keeps the coordinator from becoming ready, or ""."""
    leader = body["coordinator"] or ""
    for service in services(body):
        here = service["nodes"].get(leader)
        is_needed = service["where"] != "everywhere" and service["stopped"] is None
        if is_needed and here and here["state"] == "stopped" and here["barred_s"] is not None:
            return f"service {service['name']} has failed on {leader}: {here['why']}"
    return ""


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
        failed = [
            one.node for one in broken if one.node and one.code == FailoverCode.SERVICE_FAILED
        ]
        is_nowhere = len(failed) == len(service["nodes"].keys() - ignored) > 1
        if is_nowhere and leader in failed and service["where"] != "everywhere":
            yield _failure_everywhere(name, failed, service["nodes"][leader or ""]["why"])
        if not broken and not is_up(service) and not is_planned and leader:
            state = "not promoted" if service["state"] == "running" else service["state"]
            node = body["local"] if service["where"] == "everywhere" else leader
            text = ": ".join(filter(None, (f"service {name} is {state} on {node}", waiting(body))))
            is_outage = node == leader and state != "unknown"
            severity = Severity.OUTAGE if is_outage else Severity.PROBLEM
            remedy = f"wait, or see quorumdog's log on {node}"
            yield Problem(node, FailoverCode.SERVICE_DOWN, Impact.NONE, text, remedy, severity)


def _failure(name: str, node: str, one: ServiceInstance, *, is_coordinator: bool) -> Problem:
    what = f"service {name} {BROKEN.get(one['state'], BROKEN['failed'])} on {node}"
    action, _, why = one["why"].partition(": ")
    if action == "start" and one["state"] != "stop_failed":
        text = f"service {name} failed to start on {node}: {why}"
    else:
        text = f"{what}: {one['why']}" if one["why"] else what
    code = FailoverCode.SERVICE_FAILED
    remedy = RESET.format(name)
    if one["state"] == "stop_failed":
        code, remedy = FailoverCode.SERVICE_STOP_FAILED, f"kill it on {node}, or reset that machine"
    if is_coordinator:
        return Problem(node, code, Impact.NONE, text, remedy, Severity.OUTAGE, is_detailed=True)
    return Problem(node, code, Impact.LEAD, text, remedy, is_detailed=True)


def _failure_everywhere(name: str, nodes: list[str], why: str) -> Problem:
    """Return one outage for a service that has failed on all `nodes`.

    It replaces the separate problems of those nodes in the output.
    """
    what = f"service {name} is down, because it has failed on every node ({', '.join(nodes)})"
    text, code = f"{what}: {why}" if why else what, FailoverCode.SERVICE_FAILED
    return Problem(None, code, Impact.FAILOVER, text, RESET.format(name), Severity.OUTAGE, (code,))


def _is_broken(service: ServiceStatus, instance: ServiceInstance) -> bool:
    state = instance["state"]
    if service["stopped"] is not None:
        return state == "stop_failed"
    return state in BROKEN or (instance["barred_s"] is not None and state not in UP)
