"""The cluster as the page shows it, made of what each node says. Pure.

Rule: problems come first, the worst one on top. The page has a problem whenever `quorumdog status`
on the same node does not exit with 0. Other nodes are described by their own status if there is
one, otherwise as the node that answers sees them.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Final, NamedTuple

from watchdog.history.causes import Explanation
from watchdog.status import legacy, postgresql, services
from watchdog.status.reasons import ReasonCode
from watchdog.web.status import HealthStatus, amount, rows, text

STATES: Final = {
    "COORDINATOR": "Coordinator",
    "STANDBY": "Standby",
    "LOADING": "Starting",
    "WAITING_FOR_QUORUM": "Waits for a quorum",
    "IN_NW_TROUBLE": "Network trouble",
}
"""The states of a node, as words for people."""
NO_LEADER: Final = "Standby, may not lead"
SETTLED: Final = ("COORDINATOR", "STANDBY")
WITNESS: Final = "witness"
ELSEWHERE: Final = "elsewhere"
"""With this on_fail, DOWN means that the VIP belongs to another node; it is not a fault."""
COUNTS: Final = ("no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine")


class Severity(IntEnum):
    """How much something matters; the highest one of all decides how the page begins."""

    WELL = 0
    NOTE = 1
    """Worth knowing; `quorumdog status` exits with 0 nevertheless."""
    CARE = 2
    """The VIPs are where they should be, but something is broken."""
    FAULT = 3
    """No node has the VIPs, or nothing is known."""


class NodeReport(NamedTuple):
    """What one node says about the cluster. Without a status, `why` says why there is none."""

    name: str
    status: HealthStatus | None
    why: str = ""


class ProblemRow(NamedTuple):
    """Something that an operator should look at."""

    level: Severity
    title: str
    text: str = ""


class CheckRow(NamedTuple):
    """A check of a node, with its verdict in a word."""

    level: Severity
    name: str
    verdict: str
    says: str


class MaintenanceRow(NamedTuple):
    """Work that an operator has planned: a drain, a pause, or a switchover at a later time."""

    kind: str
    node: str
    """The drained node, stopped service or next coordinator; "" if there is none, or any."""
    by: str
    reason: str
    until: str
    """UTC; "" if it has no end."""


class NodeRow(NamedTuple):
    """A node with its checks. `checks_why` says why there are none."""

    level: Severity
    name: str
    address: str
    state: str
    note: str
    checks: tuple[CheckRow, ...]
    checks_why: str
    is_drained: bool


class LinkRow(NamedTuple):
    """Whether one node hears another; None if it is not known."""

    is_heard: bool | None
    rtt_ms: float | None = None
    loss_percent: float = 0


class VipRow(NamedTuple):
    """A virtual address, and the node that has it: "" if none does, None if it is not known."""

    address: str
    holder: str | None


@dataclass(frozen=True, slots=True)
class Overview:
    """Everything that the page shows."""

    local: str
    """The node whose health port answers."""
    seen_by: str
    """The node whose view it is; "" if no node answers."""
    cluster: str
    leader: str | None
    """The coordinator: "" if there is none, None if it is not known."""
    is_ready: bool
    """The coordinator has its VIPs up, and its escalation hook has succeeded."""
    successors: tuple[str, ...]
    """The nodes that could take over now."""
    quorum: str
    loss_bytes: float | None
    """What a failover of PostgreSQL would lose now; None without it, or if it is not known."""
    problems: tuple[ProblemRow, ...]
    """The worst first."""
    works: tuple[MaintenanceRow, ...]
    vips: tuple[VipRow, ...]
    nodes: tuple[NodeRow, ...]
    links: Mapping[tuple[str, str], LinkRow]
    """By (listener, speaker)."""
    moves: tuple[Explanation, ...]
    """The newest first."""
    silent: str
    """What is missing in `moves`, and why."""
    at_ms: int
    """Wall clock of this node."""


def overview(
    local: str,
    views: Sequence[NodeReport],
    moves: Sequence[Explanation],
    silent: str,
    at_ms: int,
) -> Overview:
    """Return what the page shows. `views` has every member, in the order of the file."""
    by_name = {view.name: view for view in views}
    base = by_name[local].status or next((view.status for view in views if view.status), None)
    links = {
        (one.name, other.name): _link(one, other.name, base)
        for one in views
        for other in views
        if one is not other
    }
    problems = [_unanswered(by_name[local])] if by_name[local].status is None else []
    if base is not None:
        problems += _problems(base, by_name, links)
    return Overview(
        local=local,
        seen_by=base.local if base else "",
        cluster=text(base.body.get("cluster")) if base else "",
        leader=_leader(base),
        is_ready=base is not None and base.body.get("coordinator_ready") is not False,
        successors=tuple(_successors(base)) if base else (),
        quorum=_quorum(base) if base else "",
        loss_bytes=_loss_bytes(views),
        problems=tuple(sorted(dict.fromkeys(problems), key=lambda one: -one.level)),
        works=tuple(_works(base)) if base else (),
        vips=tuple(_vips(base, by_name)) if base else (),
        nodes=tuple(_nodes(base, by_name)) if base else (),
        links=links if base else {},
        moves=tuple(moves),
        silent=silent,
        at_ms=at_ms,
    )


def count(number: int, thing: str) -> str:
    """Return a number of things, such as `three nodes`."""
    word = COUNTS[number] if number < len(COUNTS) else str(number)
    return f"{word} {thing}{'' if number == 1 else 's'}"


# --- the problems


def _unanswered(view: NodeReport) -> ProblemRow:
    return ProblemRow(Severity.FAULT, f"The node process of {view.name} does not answer", view.why)


def _problems(
    base: HealthStatus, views: Mapping[str, NodeReport], links: Mapping[tuple[str, str], LinkRow]
) -> Iterator[ProblemRow]:
    nodes = rows(base.body.get("nodes"))
    if any(row.get("standing") == "removed" for row in rows([base.body.get("membership")])):
        why = "It does not vote and never holds a virtual address. Open the page of a member."
        yield ProblemRow(Severity.FAULT, f"{base.local} is no member of the cluster", why)
        return
    yield from _leadership(base, nodes)
    yield from _absent_vips(views.get(base.coordinator or ""))
    for what, why in services.problems(base.body):
        yield ProblemRow(Severity.CARE, f"The {what}", why)
    missing = {
        text(row.get("name")) for row in nodes if row.get("drained") or not row.get("reachable")
    }
    working = [row for row in nodes if not row.get("drained")]  # a drained node may be off
    for row in sorted(working, key=lambda row: bool(row.get("reachable"))):  # missing ones first
        name = text(row.get("name"))
        yield from _node_problems(base, row, views.get(name, NodeReport(name, None)))
    for one in postgresql.in_status(base.body):
        yield ProblemRow(Severity.CARE, f"PostgreSQL on {one.node}: {one.cause}", one.remedy)
    yield from _link_problems(links, missing)
    yield from _remarks(views.values())


def _remarks(views: Iterable[NodeReport]) -> Iterator[ProblemRow]:
    """Yield the warnings of all nodes that are no alarms; equal ones once, with their nodes."""
    alarms = {text(alarm.get("name")) for view in views for alarm in _alarms(view)}
    said: dict[str, list[str]] = {}
    for view in views:
        found = view.status.body.get("warnings") if view.status else None
        for warning in filter(None, map(text, found if isinstance(found, list) else [])):
            if not legacy.repeats_alarm(warning, alarms):
                said.setdefault(warning, []).append(view.name)
    for warning, names in said.items():
        yield ProblemRow(Severity.NOTE, warning, ", ".join(names))


def _leadership(base: HealthStatus, nodes: Sequence[Mapping[str, Any]]) -> Iterator[ProblemRow]:
    leader = base.coordinator
    if not base.has_quorum:
        votes = f"It counts {count(base.weight_have, 'vote')}, and needs {base.weight_need}."
        why = f"{votes} So it cannot lead, and does not know whether another node does."
        yield ProblemRow(
            Severity.FAULT, f"{base.local} hears no quorum", f"{why} Ask that one, too."
        )
    elif leader is None:
        reached = [row for row in nodes if row.get("reachable") and row.get("role") != WITNESS]
        reasons = {
            text(row.get("name")): legacy.reason(
                text(row.get("reason_code")), text(row.get("reason"))
            )
            for row in reached
        }
        known = "; ".join(
            f"{name}: {legacy.detail(why) if code is ReasonCode.POSTGRESQL else why}"
            for name, (code, why) in reasons.items()
            if why
        )
        title = "No coordinator"
        if any(reason.code is ReasonCode.POSTGRESQL for reason in reasons.values()):
            title = "No coordinator, because PostgreSQL has no primary"
        elif reached and all(row.get(ELSEWHERE) for row in reached):
            title = "No coordinator, because the service that the VIPs follow is on no node"
        yield ProblemRow(
            Severity.FAULT, title, f"No node has the virtual addresses. {known}".strip()
        )
    elif base.body.get("coordinator_ready") is False and not services.failure(base.body):
        why = "Its virtual addresses are not up yet, or its escalation hook has not succeeded."
        yield ProblemRow(
            Severity.CARE, f"{leader} is still taking over", services.waiting(base.body) or why
        )


def _absent_vips(leader: NodeReport | None) -> Iterator[ProblemRow]:
    if leader is not None and leader.status is not None and leader.status.is_on:
        for vip in rows(leader.status.body.get("vips")):
            if vip.get("held") is False:
                why = "The coordinator has the lead, but this address is not on its interface."
                yield ProblemRow(Severity.FAULT, f"{text(vip.get('address'))} is on no node", why)


def _node_problems(
    base: HealthStatus, row: Mapping[str, Any], view: NodeReport
) -> Iterator[ProblemRow]:
    name, state, reason = text(row.get("name")), text(row.get("state")), text(row.get("reason"))
    failed = [check for check in _checks(view) if check.level is Severity.CARE]
    is_said = any(check.says and check.says in reason for check in failed)
    is_alone = name == base.local and not base.has_quorum
    if not row.get("reachable"):
        yield ProblemRow(Severity.CARE, f"{name} is not reachable", reason)
    elif state not in SETTLED and not is_alone:
        word = STATES.get(state, "state not known").lower()
        yield ProblemRow(Severity.CARE, f"{name}: {word}", "" if is_said else reason)
    for alarm in _alarms(view):
        title = f"Alarm on {name}: {text(alarm.get('name'))}"
        yield ProblemRow(Severity.CARE, title, text(alarm.get("text")))
    alarms = row.get("alarms")
    if not _alarms(view) and isinstance(alarms, list):
        for alarm in alarms:
            yield ProblemRow(
                Severity.CARE, f"Alarm on {name}: {alarm}", f"`quorumdog status` on {name}"
            )
    for check in failed:
        yield ProblemRow(Severity.CARE, f"The check {check.name} is down on {name}", check.says)
    if row.get("healthy") is False and not failed:
        yield ProblemRow(Severity.CARE, f"{name} is unhealthy", reason)
    accusers = row.get("called_dead_by")
    if isinstance(accusers, list) and accusers:
        yield ProblemRow(Severity.CARE, f"{name} is called dead by {', '.join(map(str, accusers))}")
    if view.status is None:
        return
    lifecheck = view.status.body.get("lifecheck")
    if isinstance(lifecheck, dict) and lifecheck.get("expected") and not lifecheck.get("verdict"):
        yield ProblemRow(
            Severity.CARE, f"The checks of {name} have no result", "Its lifecheck is silent."
        )
    if view.status.memory != "intact":
        why = "It does not vote until the other nodes have told it what it must not forget."
        yield ProblemRow(Severity.CARE, f"The stored state of {name} is not usable", why)
    if base.local != name and view.status.coordinator != base.coordinator:
        seen = view.status.coordinator or "no coordinator"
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


def _alarms(view: NodeReport) -> list[Mapping[str, Any]]:
    return rows(view.status.body.get("alarms")) if view.status else []


# --- the nodes


def _nodes(base: HealthStatus, views: Mapping[str, NodeReport]) -> Iterator[NodeRow]:
    unready = {problem.node for problem in postgresql.in_status(base.body)}
    for row in rows(base.body.get("nodes")):
        name, role, state = (text(row.get(key)) for key in ("name", "role", "state"))
        view = views.get(name, NodeReport(name, None, "it is no member in this node's file"))
        checks, is_reached = (*_services(base, name), *_checks(view)), bool(row.get("reachable"))
        is_well = is_reached and state in SETTLED and row.get("healthy") is not False
        has_alarms = bool(row.get("alarms") or _alarms(view))
        failed = [check for check in checks if check.level is Severity.CARE]
        reason = text(row.get("reason"))
        is_said = reason == role or any(check.says and check.says in reason for check in failed)
        word = STATES.get(state, "Not known")
        if not is_reached:
            word = "Not reachable"
        elif state == "STANDBY" and role == WITNESS:
            word = "Witness"
        elif state == "STANDBY" and not row.get("eligible") and not row.get("drained"):
            word = NO_LEADER
        level = Severity.NOTE if row.get("drained") or word == NO_LEADER else Severity.WELL
        if not row.get("drained") and (not is_well or has_alarms or failed or name in unready):
            level = Severity.CARE
        yield NodeRow(
            level=level,
            name=name,
            address=text(row.get("address")),
            state=f"Drained: {word.lower()}" if row.get("drained") else word,
            note="" if is_said else reason,
            checks=checks,
            checks_why=_no_checks(view) if is_reached and not checks and role != WITNESS else "",
            is_drained=bool(row.get("drained")),
        )


def _services(base: HealthStatus, node: str) -> Iterator[CheckRow]:
    """The services of a node, which are shown like its checks."""
    for service in services.services(base.body):
        if place := service.places.get(node):
            level = Severity.WELL if place.state in services.UP else Severity.NOTE
            level = Severity.CARE if place.state in services.BROKEN else level
            failures = f"fail count {place.fail_count}" if place.fail_count else ""
            says = "; ".join(filter(None, (place.why, failures))) or service.agent
            yield CheckRow(level, service.name, place.state.replace("_", " "), says)


def _no_checks(view: NodeReport) -> str:
    return "No checks" if view.status else f"Its checks are not known: {view.why}"


def _checks(view: NodeReport) -> Iterator[CheckRow]:
    lifecheck = view.status.body.get("lifecheck") if view.status else None
    for row in rows(lifecheck.get("checks") if isinstance(lifecheck, dict) else None):
        verdict = text(row.get("verdict")) or "unknown"
        is_elsewhere = verdict == "down" and row.get("on_fail") == ELSEWHERE
        is_bad = bool(row.get("overdue")) or (verdict == "down" and not is_elsewhere)
        level = Severity.CARE if is_bad else Severity.WELL if verdict == "up" else Severity.NOTE
        says = text(row.get("pending")) or text(row.get("reason"))
        if changed := text(row.get("changed")):
            says = f"{says} (changed by hand: {changed})"
        yield CheckRow(level, text(row.get("name")), "not here" if is_elsewhere else verdict, says)


# --- who hears whom, and the rest


def _link(listener: NodeReport, speaker: str, base: HealthStatus | None) -> LinkRow:
    """From the listener itself, or from the node that answers if that one is the speaker."""
    if listener.status is not None:
        row = _named(listener.status.body.get("nodes"), "name", speaker)
        lifecheck = listener.status.body.get("lifecheck")
        beats = lifecheck.get("heartbeat") if isinstance(lifecheck, dict) else None
        loss = amount(_named(beats, "node", speaker).get("loss_in_percent"))
        is_heard = row.get("reachable")
        if isinstance(is_heard, bool):
            return LinkRow(is_heard, amount(row.get("rtt_ms")), loss or 0)
    if base is not None and base.local == speaker:
        lifecheck = base.body.get("lifecheck")
        beats = lifecheck.get("heartbeat") if isinstance(lifecheck, dict) else None
        is_heard = _named(beats, "node", listener.name).get("heard_by_it")
        return LinkRow(is_heard if isinstance(is_heard, bool) else None)
    return LinkRow(None)


def _named(table: object, key: str, name: str) -> Mapping[str, Any]:
    return next((row for row in rows(table) if row.get(key) == name), {})


def _loss_bytes(views: Iterable[NodeReport]) -> float | None:
    """From the node with the primary, which alone knows it."""
    for view in views:
        server = view.status.body.get("postgresql") if view.status else None
        if isinstance(server, dict) and server.get("role") == "primary":
            return amount(server.get("loss_bytes"))
    return None


def _works(base: HealthStatus) -> Iterator[MaintenanceRow]:
    for row in rows(base.body.get("planned_work")):
        kind, node, by, reason, until = (
            text(row.get(key)) for key in ("kind", "node", "by", "reason", "until")
        )
        yield MaintenanceRow(kind, node, by, reason, until)
    for service in services.services(base.body):
        if service.stop is not None:
            yield MaintenanceRow("service", service.name, service.stop.by, service.stop.reason, "")


def _leader(base: HealthStatus | None) -> str | None:
    if base is None or (base.coordinator is None and not base.has_quorum):
        return None
    return base.coordinator or ""


def _successors(base: HealthStatus) -> Iterator[str]:
    for row in rows(base.body.get("nodes")):
        if row.get("reachable") and row.get("eligible") and row.get("name") != base.coordinator:
            yield text(row.get("name"))


def _quorum(base: HealthStatus) -> str:
    votes = f"{base.weight_have} vote{'' if base.weight_have == 1 else 's'}"
    return f"{votes}, {base.weight_need} needed"


def _vips(base: HealthStatus, views: Mapping[str, NodeReport]) -> Iterator[VipRow]:
    """Each VIP with its holder. A coordinator that says nothing of itself may have them."""
    for vip in rows(base.body.get("vips")):
        address = text(vip.get("address"))
        holders = [
            view.name
            for view in views.values()
            if view.status and _named(view.status.body.get("vips"), "address", address).get("held")
        ]
        leader = base.coordinator or ""
        is_silent = leader in views and views[leader].status is None
        if not holders and is_silent and base.body.get("coordinator_ready"):
            holders = [leader]
        is_known = bool(holders) or base.has_quorum
        yield VipRow(address.partition("/")[0], ", ".join(holders) if is_known else None)
