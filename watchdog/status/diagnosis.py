"""Finds the problems that are visible in a status reply, such as a lost quorum or an alarm.

The daemon merges them with the results of its own failover tests (core/readiness), which often know
the cause. `released` applies the same rules on the client if a reply has no complete list.
"""

from collections.abc import Iterable, Iterator, Mapping

from watchdog.conditions import (
    catalog,
    checks,
    cluster,
    configuration,
    vips,
)
from watchdog.conditions.alarms import code_of
from watchdog.conditions.codes import Code
from watchdog.conditions.model import Impact, Problem, Report
from watchdog.conditions.occurrence import TEXT_ONLY, Occurrence
from watchdog.status import findings, legacy, service_problems, services, two_node
from watchdog.status.reasons import ANSWERING_CODES, ReasonCode
from watchdog.status.reply import CheckStatus, FailoverProblem, NodeStatus, StatusReply
from watchdog.status.symptoms import SETTLED, is_coordinator_stale, is_failing, is_removed
from watchdog.status.workload_roles import RoleCode


def of_reply(
    body: StatusReply, alarms: Mapping[str, Occurrence] | None = None
) -> Iterator[Problem]:
    """`alarms` has the local node's alarms by code. The reply contains only their texts."""
    if is_removed(body):
        yield configuration.REMOVED.at(body["local"])
        return
    yield from _leadership(body)
    failed = [*service_problems.problems(body)]
    yield from failed
    described = {(one.node, one.code) for one in failed}  # their alarms add nothing
    for row in body["nodes"]:
        if not row["drained"]:
            own = _of_node(body, row, alarms or {})
            found = own if row["reachable"] else [_unreachable(body, row)]
            yield from (one for one in found if (one.node, one.code) not in described)


def of_warnings(body: StatusReply, warnings: Iterable[Report]) -> Iterator[Problem]:
    """Yield the warnings of the local daemon, except those whose code another rule reports."""
    local = body["local"]
    for code, cause, _, occurrence, _ in () if is_removed(body) else warnings:
        if code in (Code.WARNING, Code.POSTGRESQL_WARNING):
            yield findings.problem(local, catalog.CONDITIONS[code], cause, occurrence)


def failed_check(node: str, check: CheckStatus, *, is_shared: bool = False) -> Problem:
    """If the coordinator's check fails too (`is_shared`), a switchover makes nothing worse."""
    alone, shared = checks.CHECK_FAILED, checks.CHECK_FAILED_ON_COORDINATOR_TOO
    if check["verdict"] != "down":
        alone, shared = checks.CHECK_OVERRIDDEN, checks.CHECK_OVERRIDDEN_ON_COORDINATOR_TOO
    problem = (shared if is_shared else alone).at(node, check=check["name"], error=check["reason"])
    # If the check makes the node ineligible, the node reports that as a problem of its own.
    return problem._replace(wins_anyway=True)


def encoded(problem: Problem) -> FailoverProblem:
    """Render a problem for a status reply."""
    row: FailoverProblem = {
        "node": problem.node,
        "code": str(problem.code),
        "text": str(problem.text),
        "remedy": str(problem.remedy),
        "blocking": problem.impact > Impact.NONE,
        "severity": problem.severity.value,
        "blocks_switchover": problem.blocks_switchover,
    }
    if problem.repair is not None:
        row["repair"] = str(problem.repair)
    return row


# --- nobody holds the VIPs


def _leadership(body: StatusReply) -> Iterator[Problem]:
    leader = body["coordinator"]
    if not body["quorum"]["ok"] or (leader is None and body["waiting_for"]):
        yield _awaiting_peers(body) if body["waiting_for"] else _no_quorum(body)
    elif leader is None:
        yield _no_coordinator(body)
    elif is_coordinator_stale(body):
        return
    elif not body["coordinator_ready"] and not services.failure(body):
        if step := services.waiting(body):
            yield vips.SERVICES_WAITING.at(leader, step=step)
        elif (runs_s := body.get("hook_runs_s")) is not None and not body["services"]:
            yield vips.HOOK_RUNNING.at(leader, elapsed_s=runs_s, timeout_s=body["hook_timeout_s"])
        else:
            yield vips.TAKING_OVER.at(leader)
    elif body["escalated"] and (absent := [x["address"] for x in body["vips"] if not x["held"]]):
        condition = vips.VIPS_ABSENT if absent[1:] else vips.VIP_ABSENT
        yield condition.at(body["local"], vip=absent[0], count=len(absent) - 1)


def _no_coordinator(body: StatusReply) -> Problem:
    rows = [row for row in body["nodes"] if row["reachable"] and row["role"] != "witness"]
    peers = (row for row in rows if row["name"] != body["local"])
    if claimant := next((row["name"] for row in peers if row["state"] == "COORDINATOR"), None):
        # A node that has just started learns the states of its peers before it follows one.
        return cluster.COORDINATOR_UNCONFIRMED.at(None, peer=claimant, local=body["local"])
    if any(row["eligible"] or row["stale"] for row in rows):
        return cluster.NO_COORDINATOR.at(None)
    if drained := next((row["name"] for row in rows if row["drained"]), None):
        return cluster.ONLY_DRAINED_LEFT.at(None, peer=drained)
    if servers := [row for row in rows if row["reason_code"] is ReasonCode.POSTGRESQL]:
        states = (row["postgresql"] for row in servers)
        if all(one and one["role_code"] is RoleCode.NOT_SET_UP for one in states):
            return cluster.DATABASE_NOWHERE.at(None)
        return cluster.PRIMARY_NOWHERE.at(None, reasons=_reasons(servers))
    if absent := [row for row in rows if row["reason_code"] is ReasonCode.ELSEWHERE]:
        return cluster.SERVICE_NOWHERE.at(None, reasons=_reasons(absent))
    if not rows:
        return cluster.ONLY_WITNESSES_LEFT.at(None)
    if all(row["healthy"] is False for row in rows):
        return cluster.NOBODY_HEALTHY.at(None)
    return cluster.NOBODY_ELIGIBLE.at(None, peers=[row["name"] for row in rows])


def _reasons(rows: Iterable[NodeStatus]) -> str:
    nodes: dict[str, list[str]] = {}
    for row in rows:
        nodes.setdefault(legacy.reason_in(row).detail, []).append(row["name"])
    return "; ".join(f"{', '.join(names)}: {reason}" for reason, names in nodes.items())


def _has_running_absentee(body: StatusReply) -> bool:
    """If an unreachable node is running, no remedy may advise to remove its vote."""
    return any(x["reason_code"] in ANSWERING_CODES for x in body["nodes"] if not x["reachable"])


def _no_quorum(body: StatusReply) -> Problem:
    local, quorum, pair = body["local"], body["quorum"], body["two_node"]
    absent = {row["name"]: row["reason_code"] for row in body["nodes"] if not row["reachable"]}
    condition = cluster.QUORUM_LOST
    if _has_running_absentee(body):
        pass
    elif pair and (advice := two_node.takeover_advice(body)):
        condition = cluster.PAIR_PEER_SERVING if pair["vip_answers"] else cluster.PAIR_WAITING
        return condition.at(None, local=local, waiting=advice[0], advice=advice[1])
    elif body["uplink"]:
        return cluster.NO_NETWORK.at(None, local=local, uplink=body["uplink"])
    elif absent and ReasonCode.CLOSED_BY_PEER not in absent.values():
        is_alone = len(absent) == len(body["nodes"]) - 1 > 1
        condition = cluster.ISOLATED if is_alone else cluster.PEERS_ABSENT
    elif absent and body["memory"] == "intact":
        condition = cluster.CLOSED_BY_PEERS
    return condition.at(
        None, local=local, have=quorum["have"], need=quorum["need"], absent=[*absent]
    )


def _awaiting_peers(body: StatusReply) -> Problem:
    """Return the problem of a node that cannot vote until it has heard from certain other nodes."""
    local, awaited = body["local"], body["waiting_for"]
    peer = body["two_node"]["peer"] if body["two_node"] else None
    row = next((row for row in body["nodes"] if row["name"] == peer), None)
    if _has_running_absentee(body):
        condition = cluster.AWAITING_PEERS
    elif row and not row["reachable"] and body["memory"] == "amnesiac":
        if body["uplink"]:
            hint = two_node.ISOLATED_HINT.format(peer=peer)
            return cluster.AWAITING_WITHOUT_NETWORK.at(
                None, local=local, peers=awaited, advice=hint
            )
        return cluster.AWAITING_FIRST_MEETING.at(
            None, local=local, peers=awaited, peer=row["name"], address=row["address"]
        )
    elif body["may_form"]:
        condition = cluster.AWAITING_FORMATION
    elif body["memory"] == "amnesiac":
        condition = cluster.AWAITING_STATE
    else:
        condition = cluster.AWAITING_AGREEMENT
    return condition.at(None, local=local, peers=awaited)


# --- the nodes


def _unreachable(body: StatusReply, row: NodeStatus) -> Problem:
    name, reason, local = row["name"], row["reason"], body["local"]
    if row["reason_code"] not in ANSWERING_CODES:
        return cluster.CONNECTION_FAILED.at(name, error=reason)
    if row["reason_code"] is ReasonCode.SEPARATED:
        return cluster.PEER_SEPARATED.at(name, local=local)
    if "wrong_key" in body["refusals"]:
        stale = name if body["quorum"]["ok"] else local
        return cluster.PEER_HAS_OTHER_KEY.at(name, local=local, difference=reason, stale=stale)
    return cluster.PEER_INCOMPATIBLE.at(name, local=local, difference=reason)


def _of_node(
    body: StatusReply, row: NodeStatus, alarms: Mapping[str, Occurrence]
) -> Iterator[Problem]:
    name, is_local = row["name"], row["name"] == body["local"]
    if is_local:
        lifecheck = body["lifecheck"]
        yield from (failed_check(name, one) for one in lifecheck["checks"] if is_failing(one))
        if lifecheck["expected"] and lifecheck["verdict"] is None:
            yield checks.CHECKS_SILENT.at(name)
    if is_local and body["memory"] != "intact":
        yield cluster.RECOVERING_STATE.at(name)
    elif row["stale"]:
        yield cluster.TCP_LINK_DOWN.at(name, local=body["local"], port=row["port"])
    elif row["state"] not in SETTLED:
        yield cluster.UNSETTLED.at(name, state=row["state"] or "unknown")
    texts = {alarm["name"]: alarm["text"] for alarm in body["alarms"] if is_local}
    for alarm in dict.fromkeys((*row["alarms"], *texts)):
        occurrence = alarms.get(code_of(alarm), TEXT_ONLY)
        yield findings.of_alarm(name, alarm, texts.get(alarm), occurrence)
    for beat in body["lifecheck"]["heartbeat"]:
        if (beat["node"], beat["verdict"], beat["heard_by_it"]) == (name, "alive", False):
            yield cluster.ONE_WAY_LINK.at(name, local=body["local"])
    if row["healthy"] is False:
        yield checks.UNHEALTHY.at(name, error=row["reason"])
    if accusers := row["called_dead_by"]:
        reasons = (verdicts.get(name) for verdicts in body["called_dead"].values())
        why = next(filter(None, reasons), "")
        by_monitors = why and name not in body["called_dead"].get("inform", {})
        condition = checks.CALLED_DEAD_BY_MONITORS if by_monitors else checks.CALLED_DEAD_BY_PEERS
        yield condition.at(name, peers=accusers, error=why)
