"""The services in a status, as the command line, the page and the metrics read them. Pure.

Rule: the status may come from another version, so a value of a wrong type counts as missing.  A
service that an operator has stopped is no problem, and neither is anything on a drained standby.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple, TypeVar

UP: Final = ("running", "promoted")
BROKEN: Final = {"failed": "has failed", "stop_failed": "could not be stopped"}
ROWS_MAX: Final = 64
T = TypeVar("T")


class ServiceInstance(NamedTuple):
    """A service on one node."""

    state: str
    fail_count: int
    starts: int
    why: str
    barred_s: float | None
    """For how long this node is not asked to run it."""


class StopRequest(NamedTuple):
    """The order of an operator that keeps a service stopped."""

    by: str
    reason: str


class ServiceStatus(NamedTuple):
    """A service in the cluster; the probe is that of the node that answers."""

    name: str
    agent: str
    where: str
    state: str
    node: str
    stop: StopRequest | None
    probe_ms: float | None
    probe_timeout_ms: float | None
    places: Mapping[str, ServiceInstance]

    @property
    def is_up(self) -> bool:
        """True if it does what it is meant to do."""
        return self.state == "promoted" if self.where == "promoted" else self.state in UP


def services(body: Mapping[str, Any]) -> list[ServiceStatus]:
    """Return the services in the order of their start."""
    rows = _get(body.get("services"), "list", list)
    return [_service(row) for row in rows[:ROWS_MAX] if isinstance(row, dict)]


def waiting(body: Mapping[str, Any]) -> str:
    """Return what the coordinator waits for before it goes on with the services; or ""."""
    return _get(body.get("services"), "waiting", str)


def suspended_checks(body: Mapping[str, Any]) -> list[str]:
    """Return the checks that do not count, because an operator has stopped a service."""
    found = services(body)
    is_down = any(one.where != "everywhere" and not one.is_up for one in found)
    if not is_down or not any(one.stop for one in found):
        return []
    checks = _get(body.get("lifecheck"), "checks", list)
    return [_get(row, "name", str) for row in checks if _get(row, "when", str) == "escalated"]


def failure(body: Mapping[str, Any]) -> str:
    """Return the failure that keeps the coordinator from becoming ready soon; or ""."""
    leader = _get(body, "coordinator", str)
    for service in services(body):
        place = service.places.get(leader)
        is_needed = service.where != "everywhere" and service.stop is None
        if is_needed and place and place.state == "stopped" and place.barred_s is not None:
            return f"service {service.name} has failed on {leader}: {place.why}"
    return ""


def problems(body: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield what is wrong, each with its reason if that is known."""
    rows = _get(body, "nodes", list)
    drained = {
        _get(row, "name", str) for row in rows if isinstance(row, dict) and row.get("drained")
    }
    has_stop = False
    for service in services(body):
        has_stop |= service.stop is not None  # those that are `after` it stop, too
        is_planned = service.stop is not None or (has_stop and not waiting(body))
        found = [
            (
                f"service {service.name} {BROKEN.get(place.state, BROKEN['failed'])} on {node}",
                place.why,
            )
            for node, place in service.places.items()
            if (node not in drained or node == body.get("coordinator"))
            and _is_broken(service, place)
        ]
        yield from found
        if not found and not service.is_up and not is_planned and body.get("coordinator"):
            state = "not promoted" if service.state == "running" else service.state
            yield f"service {service.name} is {state}", waiting(body)


def _is_broken(service: ServiceStatus, place: ServiceInstance) -> bool:
    if service.stop is not None:
        return place.state == "stop_failed"
    return place.state in BROKEN or (place.barred_s is not None and place.state not in UP)


def _service(row: Mapping[str, Any]) -> ServiceStatus:
    stop = _get(row, "stopped", dict)
    places = list(_get(row, "nodes", dict).items())[:ROWS_MAX]
    return ServiceStatus(
        name=_get(row, "name", str),
        agent=_get(row, "agent", str),
        where=_get(row, "where", str),
        state=_get(row, "state", str) or "unknown",
        node=_get(row, "node", str),
        stop=StopRequest(_get(stop, "by", str), _get(stop, "reason", str)) if stop else None,
        probe_ms=_number(row, "probe_ms"),
        probe_timeout_ms=_number(row, "probe_timeout_ms"),
        places={node: _place(place) for node, place in places if isinstance(place, dict)},
    )


def _place(row: Mapping[str, Any]) -> ServiceInstance:
    return ServiceInstance(
        state=_get(row, "state", str) or "unknown",
        fail_count=_get(row, "fail_count", int),
        starts=_get(row, "starts", int),
        why=_get(row, "why", str),
        barred_s=_number(row, "barred_s"),
    )


def _get(row: object, key: str, kind: type[T]) -> T:
    value = row.get(key) if isinstance(row, dict) else None
    return value if isinstance(value, kind) else kind()


def _number(row: Mapping[str, Any], key: str) -> float | None:
    value = row.get(key)
    return value if isinstance(value, int | float) and 0 <= value < 1 << 63 else None
