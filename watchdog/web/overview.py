"""Builds the contents of the web page from the status replies of all nodes, without I/O.

Problems are sorted by severity. The page shows a problem whenever `quorumdog status` on the same
node would exit with a non-zero code. A peer is described by its own status if that is available,
and otherwise as the local node sees it.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, NamedTuple

from watchdog.history.causes import Explanation
from watchdog.status import failover, legacy, postgresql, services, two_node
from watchdog.status.health import (
    SETTLED,
    coded_warnings,
    is_elsewhere,
    is_failing,
    is_removed,
    is_taking_over,
    working_nodes,
)
from watchdog.status.reasons import ReasonCode
from watchdog.status.reply import AlarmStatus, NodeStatus, StatusReply

STATES: Final = {
    "COORDINATOR": "Coordinator",
    "STANDBY": "Standby",
    "LOADING": "Starting",
    "WAITING_FOR_QUORUM": "Waiting for a quorum",
    "IN_NW_TROUBLE": "Network trouble",
}
"""The label of each node state on the web page."""
INELIGIBLE: Final = "Standby, ineligible"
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
    """No node holds the VIPs, or the state of the cluster is unknown."""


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
    """The two-node mode and who has the deciding vote; "" if no mode is configured."""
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
        problems += _problems(base, by_name, links)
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
        problems=tuple(sorted(dict.fromkeys(problems), key=lambda one: -one.level)),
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


def _problems(
    base: StatusReply, views: Mapping[str, NodeReport], links: Mapping[tuple[str, str], LinkRow]
) -> Iterator[ProblemRow]:
    nodes = base["nodes"]
    if is_removed(base):
        why = "It does not vote and never holds a virtual address. Open the page of a member."
        yield ProblemRow(Severity.FAULT, f"{base['local']} is not a member of the cluster", why)
        return
    yield from _leadership(base, nodes)
    yield from _absent_vips(views.get(base["coordinator"] or ""))
    for what, why in services.problems(base):
        yield ProblemRow(Severity.CARE, f"The {what}", why)
    missing = {row["name"] for row in nodes if row["drained"] or not row["reachable"]}
    for row in working_nodes(base):
        name = row["name"]
        yield from _node_problems(base, row, views.get(name, NodeReport(name, None)))
    for one in postgresql.in_status(base):
        yield ProblemRow(Severity.CARE, f"PostgreSQL on {one.node}: {one.cause}", one.remedy)
    yield from _link_problems(links, missing)
    yield from _failover_problems(base)
    yield from _warnings(views.values())


def _failover_problems(base: StatusReply) -> Iterator[ProblemRow]:
    """Yield a table row for each obstacle to a failover that the page does not show elsewhere."""
    readiness, degrading = base["failover"], failover.degradations(base)
    if readiness is None:
        return
    for one in readiness["problems"]:
        if one in degrading and one is failover.main_problem(readiness):
            yield ProblemRow(Severity.CARE, f"Failover is not ready: {one['text']}", one["remedy"])
        elif one in degrading:
            yield ProblemRow(Severity.CARE, one["text"], one["remedy"])
        elif one["code"] in failover.WITHOUT_ALARM or one is failover.single_point_of_failure(base):
            yield ProblemRow(Severity.NOTE, one["text"], one["remedy"])


def _warnings(views: Iterable[NodeReport]) -> Iterator[ProblemRow]:
    """Yield each distinct warning that is not an alarm, with the nodes that report it."""
    reporters: dict[str, list[str]] = {}
    for view in views:
        for code, warning in coded_warnings(view.status) if view.status else ():
            if warning and code != "alarm":
                reporters.setdefault(warning, []).append(view.name)
    for warning, names in reporters.items():
        yield ProblemRow(Severity.NOTE, warning, ", ".join(names))


def _leadership(base: StatusReply, nodes: Sequence[NodeStatus]) -> Iterator[ProblemRow]:
    leader = base["coordinator"]
    if not base["quorum"]["ok"]:
        quorum = base["quorum"]
        votes = f"It counts {count(quorum['have'], 'vote')}, and needs {quorum['need']}."
        why = f"{votes} It cannot be the coordinator, and does not know whether another node is."
        advice = "; ".join(two_node.takeover_advice(base))
        advice = f"It is {advice}" if advice else "Check the other nodes."
        yield ProblemRow(Severity.FAULT, f"{base['local']} has no quorum", f"{why} {advice}")
    elif leader is None:
        reached = [row for row in nodes if row["reachable"] and row["role"] != WITNESS]
        known = "; ".join(f"{row['name']}: {_reason(row)}" for row in reached if row["reason"])
        title = "No coordinator"
        if any(row["reason_code"] is ReasonCode.POSTGRESQL for row in reached):
            title = "No coordinator, because PostgreSQL has no primary"
        elif reached and all(row["elsewhere"] for row in reached):
            title = "No coordinator, because the service that the VIPs follow is on no node"
        yield ProblemRow(
            Severity.FAULT, title, f"No node has the virtual addresses. {known}".strip()
        )
    elif is_taking_over(base):
        why = "Its virtual addresses are not up yet, or its escalation hook has not succeeded."
        yield ProblemRow(
            Severity.CARE, f"{leader} is still taking over", services.waiting(base) or why
        )


def _reason(row: NodeStatus) -> str:
    is_postgresql = row["reason_code"] is ReasonCode.POSTGRESQL
    return legacy.detail(row["reason"]) if is_postgresql else row["reason"]


def _absent_vips(leader: NodeReport | None) -> Iterator[ProblemRow]:
    if leader is not None and leader.status is not None and leader.status["escalated"]:
        for vip in leader.status["vips"]:
            if not vip["held"]:
                why = "This address is missing from the coordinator's interface."
                yield ProblemRow(Severity.FAULT, f"{vip['address']} is on no node", why)


def _node_problems(base: StatusReply, row: NodeStatus, view: NodeReport) -> Iterator[ProblemRow]:
    name, state, reason = row["name"], row["state"] or "", row["reason"]
    failed = [check for check in _checks(view) if check.level is Severity.CARE]
    is_shown = any(check.detail and check.detail in reason for check in failed)
    is_alone = name == base["local"] and not base["quorum"]["ok"]
    if not row["reachable"]:
        yield ProblemRow(Severity.CARE, f"{name} is not reachable", reason)
    elif state not in SETTLED and not is_alone:
        word = STATES.get(state, "state not known").lower()
        yield ProblemRow(Severity.CARE, f"{name}: {word}", "" if is_shown else reason)
    for alarm in _alarms(view):
        title = f"Alarm on {name}: {alarm['name']}"
        yield ProblemRow(Severity.CARE, title, alarm["text"])
    if not _alarms(view):
        for code in row["alarms"]:
            yield ProblemRow(
                Severity.CARE, f"Alarm on {name}: {code}", f"`quorumdog status` on {name}"
            )
    for check in failed:
        yield ProblemRow(Severity.CARE, f"The check {check.name} is down on {name}", check.detail)
    if row["healthy"] is False and not failed:
        yield ProblemRow(Severity.CARE, f"{name} is unhealthy", reason)
    if accusers := row["called_dead_by"]:
        yield ProblemRow(Severity.CARE, f"{name} is called dead by {', '.join(accusers)}")
    if view.status is None:
        return
    lifecheck = view.status["lifecheck"]
    if lifecheck["expected"] and not lifecheck["verdict"]:
        yield ProblemRow(
            Severity.CARE, f"The checks of {name} have no result", "Its lifecheck is not reporting."
        )
    if view.status["memory"] != "intact":
        why = "It does not vote until it has recovered its state from the other nodes."
        yield ProblemRow(Severity.CARE, f"The stored state of {name} is not usable", why)
    if base["local"] != name and view.status["coordinator"] != base["coordinator"]:
        seen = view.status["coordinator"] or "no coordinator"
        yield ProblemRow(Severity.NOTE, f"it sees another coordinator: {seen}", name)


def _link_problems(
    links: Mapping[tuple[str, str], LinkRow], missing: set[str]
) -> Iterator[ProblemRow]:
    for (one, other), link in links.items():
        if link.is_heard is not False or {one, other} & missing:
            continue
        if links[other, one].is_heard is not False:
            yield ProblemRow(Severity.CARE, f"{one} does not hear {other}")
        elif one < other:
            yield ProblemRow(Severity.CARE, f"{one} and {other} do not hear each other")


def _alarms(view: NodeReport) -> list[AlarmStatus]:
    return view.status["alarms"] if view.status else []


# --- the nodes


def _nodes(base: StatusReply, views: Mapping[str, NodeReport]) -> Iterator[NodeRow]:
    unready = {problem.node for problem in postgresql.in_status(base)}
    for row in base["nodes"]:
        name, role, state = row["name"], row["role"], row["state"] or ""
        view = views.get(name, NodeReport(name, None, "it is not in this node's configuration"))
        checks, is_reached = (*_services(base, name), *_checks(view)), row["reachable"]
        is_ok = is_reached and state in SETTLED and row["healthy"] is not False
        has_alarms = bool(row["alarms"] or _alarms(view))
        failed = [check for check in checks if check.level is Severity.CARE]
        reason = row["reason"]
        is_shown = reason == role or any(
            check.detail and check.detail in reason for check in failed
        )
        word = STATES.get(state, "Not known")
        if not is_reached:
            word = "Not reachable"
        elif state == "STANDBY" and role == WITNESS:
            word = "Witness"
        elif state == "STANDBY" and not row["eligible"] and not row["drained"]:
            word = INELIGIBLE
        level = Severity.NOTE if row["drained"] or word == INELIGIBLE else Severity.WELL
        if not row["drained"] and (not is_ok or has_alarms or failed or name in unready):
            level = Severity.CARE
        yield NodeRow(
            level=level,
            name=name,
            address=row["address"],
            state=f"Drained: {word.lower()}" if row["drained"] else word,
            note="" if is_shown else reason,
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


def _checks(view: NodeReport) -> Iterator[CheckRow]:
    for row in view.status["lifecheck"]["checks"] if view.status else ():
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
    return next((one["loss_bytes"] for one in servers if one and one["role"] == "primary"), None)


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
    """Yield each VIP and its holder. If the coordinator sent no status, use what `base` reports."""
    for vip in base["vips"]:
        address = vip["address"]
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
