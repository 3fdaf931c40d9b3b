"""Builds the contents of the web page from the status replies of all nodes, without I/O.

The problems are those that `quorumdog status` lists on the same node. A peer's own status only
adds details, such as its connectivity.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, NamedTuple

from watchdog.conditions import codes
from watchdog.history.causes import Explanation
from watchdog.status import failover, health, services, two_node
from watchdog.status.reply import NodeStatus, StatusReply
from watchdog.status.symptoms import (
    is_elsewhere,
    is_failing,
)
from watchdog.status.workload_roles import RoleCode

STATES: Final = {
    "COORDINATOR": "Coordinator",
    "STANDBY": "Standby",
    "LOADING": "Starting",
    "WAITING_FOR_QUORUM": "Waiting for a quorum",
    "IN_NW_TROUBLE": "Network trouble",
}
"""The label of each node state on the web page."""
NOT_READY: Final = "Standby, not ready"
WITNESS: Final = "witness"
COUNTS: Final = ("no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine")


class Severity(IntEnum):
    """The severity of a finding. The highest one determines the page's headline."""

    WELL = 0
    NOTE = 1
    """The finding is informational; `quorumdog status` still exits with 0."""
    CARE = 2
    """Degraded: the VIPs are held, but something is broken."""
    FAULT = 3
    """Clients are affected, or the state of the cluster is unknown."""


LEVELS: Final[Mapping[str, Severity]] = {
    codes.Severity.OUTAGE: Severity.FAULT,
    codes.Severity.PROBLEM: Severity.CARE,
    codes.Severity.WARNING: Severity.NOTE,
    codes.Severity.NOTE: Severity.NOTE,
}


class NodeReport(NamedTuple):
    """The status that one node has returned, or the error `why` if it returned none."""

    name: str
    status: StatusReply | None
    why: str = ""


class ProblemRow(NamedTuple):
    level: Severity
    title: str
    text: str = ""


class CheckRow(NamedTuple):
    level: Severity
    name: str
    verdict: str
    detail: str


class MaintenanceRow(NamedTuple):
    """A drain, a pause, a stopped service or a scheduled switchover."""

    kind: str
    node: str
    """The drained node, the stopped service or the switchover target; "" if not applicable."""
    by: str
    reason: str
    until: str
    """The expiry time in UTC; "" if there is none."""


class NodeRow(NamedTuple):
    """A node and its checks on the web page. `checks_why` explains an empty list of checks."""

    level: Severity
    name: str
    address: str
    state: str
    note: str
    checks: tuple[CheckRow, ...]
    checks_why: str
    is_drained: bool
    served_at: str


class LinkRow(NamedTuple):
    """The connectivity from one node to another. `is_heard` is None if unknown."""

    is_heard: bool | None
    rtt_ms: float | None = None
    loss_percent: float = 0


class VipRow(NamedTuple):
    """A VIP and the node that holds it: "" if no node does, None if unknown."""

    address: str
    holder: str | None


@dataclass(frozen=True, slots=True)
class Overview:
    """The contents of the web page. Problems are sorted by severity, moves by recency."""

    local: str
    """The node that serves the page."""
    seen_by: str
    """The node whose status the page is based on; "" if no node returned one."""
    cluster: str
    leader: str | None
    """The coordinator: "" if there is none, None if it is not known."""
    is_ready: bool
    """Whether the coordinator has its VIPs up and its takeover hook has succeeded."""
    successors: tuple[str, ...]
    """The nodes that could take over now."""
    failover: str
    """The failover readiness in one line; "" if the node does not report it."""
    quorum: str
    two_node: str
    """The `two_node` mode, and which node may lead alone; "" if no mode is configured."""
    loss_bytes: float | None
    """The WAL that a PostgreSQL failover would lose now; None if unknown or not applicable."""
    problems: tuple[ProblemRow, ...]
    maintenance: tuple[MaintenanceRow, ...]
    vips: tuple[VipRow, ...]
    nodes: tuple[NodeRow, ...]
    links: Mapping[tuple[str, str], LinkRow]
    """The connectivity by (receiving node, sending node)."""
    moves: tuple[Explanation, ...]
    silent: str
    """A message about the histories that could not be read; "" if all were read."""
    at_ms: int


def overview(
    local: str,
    views: Sequence[NodeReport],
    moves: Sequence[Explanation],
    silent: str,
    at_ms: int,
) -> Overview:
    """Build the contents of the web page. `views` lists every member, in configuration order."""
    by_name = {view.name: view for view in views}
    base = by_name[local].status or next((view.status for view in views if view.status), None)
    links = {
        (one.name, other.name): _link(one, other.name, base)
        for one in views
        for other in views
        if one is not other
    }
    title = f"The node process of {local} does not answer"
    problems = (
        [] if by_name[local].status else [ProblemRow(Severity.FAULT, title, by_name[local].why)]
    )
    if base is not None:
        problems += _problems(base)
    return Overview(
        local=local,
        seen_by=base["local"] if base else "",
        cluster=base["cluster"] if base else "",
        leader=_leader(base),
        is_ready=base is not None and base["coordinator_ready"],
        successors=_successors(base) if base else (),
        failover=failover.headline(base["failover"]) if base and base["failover"] else "",
        quorum=_quorum(base) if base else "",
        two_node=two_node.summary(base) if base else "",
        loss_bytes=_loss_bytes(views),
        problems=tuple(problems),
        maintenance=tuple(_maintenance(base)) if base else (),
        vips=tuple(_vips(base, by_name)) if base else (),
        nodes=tuple(_nodes(base, by_name)) if base else (),
        links=links if base else {},
        moves=tuple(moves),
        silent=silent,
        at_ms=at_ms,
    )


def count(number: int, thing: str) -> str:
    """Format a count with its noun, such as `three nodes`."""
    word = COUNTS[number] if number < len(COUNTS) else str(number)
    return f"{word} {thing}{'' if number == 1 else 's'}"


# --- the problems


def _problems(base: StatusReply) -> Iterator[ProblemRow]:
    for one in health.problems(base):
        yield ProblemRow(LEVELS.get(one["severity"], Severity.CARE), one["text"], one["remedy"])


# --- the nodes


def _nodes(base: StatusReply, views: Mapping[str, NodeReport]) -> Iterator[NodeRow]:
    listed = health.problems(base)
    faulty = {one["node"] for one in listed if LEVELS.get(one["severity"]) is not Severity.NOTE}
    unfit = {one["node"] for one in listed if one["blocks_switchover"]}
    for row in base["nodes"]:
        name, role, state = row["name"], row["role"], row["state"] or ""
        view = views.get(name, NodeReport(name, None, "it is not in this node's configuration"))
        checks, is_reached = (*_services(base, name), *_checks(row, view)), row["reachable"]
        word, is_noted = STATES.get(state, "Not known"), row["drained"]
        if not is_reached:
            word = "Not reachable"
        elif state == "STANDBY" and role == WITNESS:
            word = "Witness"
        elif state == "STANDBY" and name in unfit and not row["drained"]:
            word, is_noted = NOT_READY, True
        level = Severity.NOTE if is_noted else Severity.WELL
        yield NodeRow(
            level=Severity.CARE if name in faulty else level,
            name=name,
            address=row["address"],
            state=f"Drained: {word.lower()}" if row["drained"] else word,
            note=f"PostgreSQL: {row['postgresql']['role']}" if row["postgresql"] else "",
            served_at="" if name == base["coordinator"] else row["last_served_at"] or "",
            checks=checks,
            checks_why=_no_checks(view) if is_reached and not checks and role != WITNESS else "",
            is_drained=row["drained"],
        )


def _services(base: StatusReply, node: str) -> Iterator[CheckRow]:
    for service in services.services(base):
        if instance := service["nodes"].get(node):
            level = Severity.WELL if instance["state"] in services.UP else Severity.NOTE
            level = Severity.CARE if instance["state"] in services.BROKEN else level
            failures = f"fail count {instance['fail_count']}" if instance["fail_count"] else ""
            detail = "; ".join(filter(None, (instance["why"], failures))) or service["agent"]
            yield CheckRow(level, service["name"], instance["state"].replace("_", " "), detail)


def _no_checks(view: NodeReport) -> str:
    return "No checks" if view.status else f"Its checks are not known: {view.why}"


def _checks(node: NodeStatus, view: NodeReport) -> Iterator[CheckRow]:
    for row in view.status["lifecheck"]["checks"] if view.status else node["checks"].values():
        verdict = row["verdict"] or "unknown"
        level = Severity.WELL if verdict == "up" else Severity.NOTE
        level = Severity.CARE if is_failing(row) else level
        detail = row["pending"] or row["reason"]
        if changed := row["changed"]:
            detail = f"{detail} (manual override: {changed})"
        yield CheckRow(level, row["name"], "not here" if is_elsewhere(row) else verdict, detail)


# --- connectivity and cluster facts


def _link(listener: NodeReport, speaker: str, base: StatusReply | None) -> LinkRow:
    """Return whether `listener` receives from `speaker`, from the status of either node."""
    if listener.status is not None:
        beats = listener.status["lifecheck"]["heartbeat"]
        loss = next((beat["loss_in_percent"] for beat in beats if beat["node"] == speaker), None)
        for row in listener.status["nodes"]:
            if row["name"] == speaker:
                return LinkRow(row["reachable"], row["rtt_ms"], loss or 0)
    beats = base["lifecheck"]["heartbeat"] if base and base["local"] == speaker else []
    return LinkRow(next((b["heard_by_it"] for b in beats if b["node"] == listener.name), None))


def _loss_bytes(views: Iterable[NodeReport]) -> float | None:
    """Return the WAL bytes that a failover would lose, which only the primary's node reports."""
    servers = (view.status["postgresql"] for view in views if view.status)
    return next(
        (one["loss_bytes"] for one in servers if one and one["role"] == RoleCode.PRIMARY), None
    )


def _maintenance(base: StatusReply) -> Iterator[MaintenanceRow]:
    for row in base["planned_work"]:
        node, until = row["node"] or "", row["until"] or ""
        yield MaintenanceRow(row["kind"], node, row["by"], row["reason"], until)
    for service in services.services(base):
        if stop := service["stopped"]:
            yield MaintenanceRow("service", service["name"], stop["by"], stop["reason"], "")


def _leader(base: StatusReply | None) -> str | None:
    if base is None or (base["coordinator"] is None and not base["quorum"]["ok"]):
        return None
    return base["coordinator"] or ""


def _successors(base: StatusReply) -> tuple[str, ...]:
    if base["failover"] and base["coordinator"]:
        return tuple(base["failover"]["candidates"])
    eligible = (row["name"] for row in base["nodes"] if row["reachable"] and row["eligible"])
    return tuple(name for name in eligible if name != base["coordinator"])


def _quorum(base: StatusReply) -> str:
    votes = f"{base['quorum']['have']} vote{'' if base['quorum']['have'] == 1 else 's'}"
    return f"{votes}, {base['quorum']['need']} needed"


def _vips(base: StatusReply, views: Mapping[str, NodeReport]) -> Iterator[VipRow]:
    """Yield each VIP with the node that holds it, according to the nodes' own status replies.

    If the coordinator sent no reply, it counts as the holder if the status `base` shows it as
    ready.
    """
    routed = {one["address"] for one in base["external"]}
    for one in base["external"]:
        yield VipRow(one["address"], base["coordinator"] if one["arrived"] else None)
    for vip in base["vips"]:
        address = vip["address"]
        if address.partition("/")[0] in routed:
            continue
        holders = [
            view.name
            for view in views.values()
            if view.status
            and any(v["held"] and v["address"] == address for v in view.status["vips"])
        ]
        leader = base["coordinator"] or ""
        is_silent = leader in views and views[leader].status is None
        if not holders and is_silent and base["coordinator_ready"]:
            holders = [leader]
        is_known = bool(holders) or base["quorum"]["ok"]
        yield VipRow(address.partition("/")[0], ", ".join(holders) if is_known else None)
