"""The table of `status`: a row per node, and only the columns that the cluster has a use for."""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from watchdog.cli.common.table import NONE, cut, fitted, rough_size
from watchdog.status import services
from watchdog.status.reply import CheckStatus, NodeStatus, StatusReply
from watchdog.status.symptoms import is_elsewhere, is_failing

SPARE: Final = ("TIMELINE", "ADDRESS", "LAG", "SERVICES", "CHECKS", "POSTGRESQL")
"""The columns that are omitted on a narrow terminal, in this order."""


def node_table(body: StatusReply, width: int) -> list[str]:
    """Return the lines of the table. Services are counted if their names do not fit `width`."""
    lines = _lines(body, width, is_compact=False)
    if any(len(line) > width for line in lines):
        lines = _lines(body, width, is_compact=True)
    return [cut(line, width) for line in lines]


def _lines(body: StatusReply, width: int, *, is_compact: bool) -> list[str]:
    rows = [_cells(row, body, is_compact=is_compact) for row in body["nodes"]]
    headings = [name for first in rows[:1] for name in first if any(row[name] for row in rows)]
    cells = [[row[name] or NONE for name in headings] for row in rows]
    return [*fitted(headings, cells, width, SPARE if is_compact else (), indent="")]


def _cells(row: NodeStatus, body: StatusReply, *, is_compact: bool) -> dict[str, str]:
    name, server = row["name"], row["postgresql"]
    has_servers = any(one["postgresql"] for one in body["nodes"])
    witness = "witness" if row["role"] == "witness" else ""
    marks = (
        "" if has_servers else witness,
        "drained" if row["drained"] else "",
        "" if row["reachable"] else "unreachable",
    )
    is_shared = sum(one["address"] == row["address"] for one in body["nodes"]) > 1
    lag = server["lag_bytes"] if server else None
    # The last report of an unreachable node may be outdated.
    checks = row["checks"].values() if row["reachable"] else ()
    states = _service_states(row, body) if row["reachable"] else {}
    named = (_marked(one, "" if state == "running" else state) for one, state in states.items())
    return {
        "  NODE": f"{'*' if name == body['coordinator'] else ' '} {name}",
        "ADDRESS": endpoint(row) if is_shared else row["address"],
        "STATE": _marked(row["state"] or "unknown", *marks),
        "POSTGRESQL": server["role"] if server else witness if has_servers else "",
        "TIMELINE": str(server["timeline"] or "") if server else "",
        "LAG": "" if lag is None else rough_size(lag),
        "CHECKS": _counted(filter(None, map(_check_state, checks))),
        "SERVICES": _counted(states.values()) if is_compact else ", ".join(named),
    }


def endpoint(row: NodeStatus) -> str:
    address = row["address"]
    return f"[{address}]:{row['port']}" if ":" in address else f"{address}:{row['port']}"


def _check_state(check: CheckStatus) -> str:
    """Return the state of a check, or "" if it does not apply to its node at present."""
    if is_failing(check):
        return "down"
    if is_elsewhere(check):
        return "elsewhere"
    return "" if check["verdict"] == "disarmed" else check["verdict"]


def _service_states(row: NodeStatus, body: StatusReply) -> dict[str, str]:
    """Return the state of each service on a node, except those that are stopped on a standby."""
    states = dict(row["services"] or {})
    for service in services.services(body):
        if instance := service["nodes"].get(row["name"]):
            is_banned = instance["state"] == "stopped" and instance["barred_s"] is not None
            state = "syncing" if instance["syncing"] else instance["state"]
            states[service["name"]] = "failed" if is_banned else state
    return {
        name: state.replace("_", " ")
        for name, state in states.items()
        if state != "stopped" or row["name"] == body["coordinator"]
    }


def _marked(text: str, *marks: str) -> str:
    return f"{text} ({', '.join(filter(None, marks))})" if any(marks) else text


def _counted(states: Iterable[str]) -> str:
    return ", ".join(f"{count} {state}" for state, count in sorted(Counter(states).items()))
