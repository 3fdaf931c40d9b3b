"""Formats the service table and the notes below it, for `status` and `service`."""

import math
from collections.abc import Iterator
from typing import Final

from watchdog.cli.common.table import fitted
from watchdog.status import services
from watchdog.status.reply import ServiceInstance, ServiceStatus, StatusReply
from watchdog.status.services import UP

HEADINGS: Final = ("SERVICE", "STATE", "NODE", "FAILED", "PROBE HERE", "AGENT")
SPARE: Final = ("AGENT", "PROBE HERE")
AGENT_WIDTH_MIN: Final = 24


def table(body: StatusReply, width: int) -> Iterator[str]:
    """Yield the lines of the service table, if any. The caller may truncate them."""
    if rows := [_row(service) for service in services.services(body)]:
        yield from fitted(HEADINGS, rows, width, SPARE, least=AGENT_WIDTH_MIN)


def lines(body: StatusReply) -> Iterator[str]:
    if waiting := services.waiting(body):
        yield f"services: {waiting}"
    yield from stop_lines(body)
    yield from instance_lines(body)


def stop_lines(body: StatusReply) -> Iterator[str]:
    """Yield the services that an operator has stopped, and the checks that this suspends."""
    if checks := ", ".join(services.suspended_checks(body)):
        yield f"these checks do not count while a service is stopped: {checks}"
    for service in services.services(body):
        name = service["name"]
        if service["stopped"] is not None:
            by = ": ".join(filter(None, (service["stopped"]["by"], service["stopped"]["reason"])))
            yield f"service {name} is stopped by {by} (`quorumdog service start {name}` starts it)"


def instance_lines(body: StatusReply) -> Iterator[str]:
    """Yield the lag, failures and bans of each service on each node."""
    for service in services.services(body):
        name, leader = service["name"], body["coordinator"]
        if service["state"] == "unknown" and leader and leader not in service["nodes"]:
            advice = "if the service is new, run `quorumdog reload` there"
            yield f"service {name}: the coordinator {leader} does not report it; {advice}"
        for node, row in service["nodes"].items():
            details = ["it is still syncing, and cannot take over yet"] if row["syncing"] else []
            details += filter(None, [_lag(row, service["lag_unit"])])
            details += [row["why"]] if row["why"] else []
            details += [f"fail count {row['fail_count']}"] if row["fail_count"] else []
            if row["barred_s"] is not None:
                end = f"`quorumdog service reset {name}` lifts the ban"
                details.append(f"it is banned there for {_pause(row['barred_s'])} ({end})")
            if details:
                yield f"service {name} on {node}: {'; '.join(details)}"


def nodes_of(service: ServiceStatus) -> str:
    """Return the nodes on which a service runs; unpromoted instances follow in parentheses."""
    up = [node for node, row in service["nodes"].items() if row["state"] in UP]
    if service["where"] == "everywhere" or not service["node"] or service["state"] == "stopped":
        return ", ".join(up)
    others = ", ".join(node for node in up if node != service["node"])
    return f"{service['node']} (also runs on {others})" if others else service["node"]


def _row(service: ServiceStatus) -> tuple[str, ...]:
    probe = "-"
    if service["probe_ms"] is not None and service["probe_timeout_ms"] is not None:
        probe = f"{service['probe_ms']:.0f} ms of {service['probe_timeout_ms'] / 1000:g} s"
    state, nodes = service["state"].replace("_", " "), nodes_of(service) or "-"
    return service["name"], state, nodes, _failures(service), probe, service["agent"]


def _lag(row: ServiceInstance, unit: str) -> str:
    lag, why = row["lag"], row["lag_why"]
    if lag is None:
        return why and f"its replication position is unknown ({why})"
    if not lag:
        return why
    age = f" and {_pause(row['lag_s'])}" if row["lag_s"] else ""
    return f"it is {lag:,.0f} {unit[:-1] if lag == 1 else unit}{age} behind{why and f' ({why})'}"


def _failures(service: ServiceStatus) -> str:
    counts = ((node, row["fail_count"]) for node, row in service["nodes"].items())
    return ", ".join(f"{count} on {node}" for node, count in counts if count) or "0"


def _pause(seconds: float) -> str:
    return f"{seconds:.0f} s" if seconds < 120 else f"{math.ceil(seconds / 60)} min"
