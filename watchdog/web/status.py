"""Checks the fields of a status reply that answers depend on. Pure.

Rule: the process at the socket may be an older version or another program. A status without a
needed field is refused. Metrics and the page read the rest of the reply with `rows`, `text` and
`amount`, which ignore values of a wrong type.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

SCHEMA: Final = 1
TEXT_SIZE_MAX: Final = 200
WHOLE_MAX: Final = (1 << 63) - 1
ROWS_MAX: Final = 500
"""Maximum number of elements that are used of one list; a cluster has fewer nodes and checks."""


class StatusError(ValueError):
    """A needed field is missing or invalid; the text names it."""


@dataclass(frozen=True, slots=True)
class HealthStatus:
    """The status of this node, with what it knows about the cluster."""

    local: str
    state: str
    phase: str
    coordinator: str | None
    epoch: int
    is_on: bool
    lease_left_s: float
    has_quorum: bool
    weight_have: int
    weight_need: int
    memory: str
    unfit: str
    uplink: str
    is_healthy: bool
    """False while the lifecheck reports this node as dead."""
    body: Mapping[str, Any]
    """The whole reply as received."""


def parse(body: Mapping[str, Any]) -> HealthStatus:
    """Parse a status reply. Raises StatusError."""
    if body.get("schema") != SCHEMA:
        raise StatusError(f"its status has schema {str(body.get('schema'))[:TEXT_SIZE_MAX]}, not 1")
    local = _text(body, "local")
    quorum = body.get("quorum")
    if not isinstance(quorum, dict):
        raise StatusError("its status lacks quorum")
    return HealthStatus(
        local=local,
        state=_text(body, "state"),
        phase=_text(body, "phase"),
        coordinator=None if body.get("coordinator") is None else _text(body, "coordinator"),
        epoch=_whole(body, "epoch"),
        is_on=_fact(body, "escalated"),
        lease_left_s=_whole(body, "lease_left_ms") / 1000,
        has_quorum=_fact(quorum, "ok"),
        weight_have=_whole(quorum, "have"),
        weight_need=_whole(quorum, "need"),
        memory=_text(body, "memory"),
        unfit=_text(body, "unfit"),
        uplink=_text(body, "uplink"),
        is_healthy=_fact(_own_row(body, local), "healthy"),
        body=body,
    )


def _own_row(body: Mapping[str, Any], local: str) -> Mapping[str, Any]:
    rows = body.get("nodes")
    for row in rows if isinstance(rows, list) else []:
        if isinstance(row, dict) and row.get("name") == local:
            return row
    raise StatusError("its status has no row of itself in nodes")


def _text(body: Mapping[str, Any], field: str) -> str:
    value = body.get(field)
    if not isinstance(value, str):
        raise StatusError(f"its status lacks {field}")
    return " ".join(value.split())[:TEXT_SIZE_MAX]


def _whole(body: Mapping[str, Any], field: str) -> int:
    value = body.get(field)
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value <= WHOLE_MAX:
        raise StatusError(f"its status lacks {field}")
    return value


def _fact(body: Mapping[str, Any], field: str) -> bool:
    value = body.get(field)
    if not isinstance(value, bool):
        raise StatusError(f"its status lacks {field}")
    return value


def rows(value: object) -> list[Mapping[str, Any]]:
    """Return the objects in a list; [] if it is no list."""
    found = value[:ROWS_MAX] if isinstance(value, list) else []
    return [row for row in found if isinstance(row, dict)]


def text(value: object) -> str:
    """Return the value if it is a string, otherwise ""."""
    return value if isinstance(value, str) else ""


def amount(value: object) -> float | None:
    """Return the value as a float; None if it is not a number."""
    if not isinstance(value, int | float):
        return None
    try:
        return float(value)
    except OverflowError:
        return None
