"""Finds the problems that are visible in a status reply, such as a lost quorum or an alarm.

The daemon merges them with the results of its own failover tests (core/readiness), which often know
the cause. A client does the same with the reply of a daemon older than 0.4.0, so that both give the
same exit code.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from watchdog.status import legacy, services, two_node
from watchdog.status.failover import ALARM_CODES, FailoverCode, Impact, Problem, Severity
from watchdog.status.postgresql import NOT_PREPARED
from watchdog.status.reasons import ANSWERING_CODES, ReasonCode
from watchdog.status.reply import CheckStatus, NodeStatus, StatusReply

SETTLED: Final = ("STANDBY", "COORDINATOR")
SEE_LOG: Final = "see quorumdog's log on {node}"
_REMEDY: Final = (
    r"[;:] (?=(?:run `|set |check the |see |remove |stop it|install |make sure |put both |turn off "
    r"|chown |chmod |switch off |correct |if this recurs|use |after the repair))"
)
"""Separates the cause from the remedy in the text of an alarm or a warning."""


def severity_of(alarm: str) -> Severity:
    """Settings that trade durability for speed may be deliberate, so they do not fail `status`."""
    return Severity.WARNING if alarm == "SERVICE_SETTINGS" else Severity.PROBLEM


def is_removed(body: StatusReply) -> bool:
    return bool(body["membership"] and body["membership"]["standing"] == "removed")


def is_elsewhere(check: CheckStatus) -> bool:
    """Return whether a check is down only because its service runs on another node."""
    return check["verdict"] == "down" and check["on_fail"] == "elsewhere"


def is_failing(check: CheckStatus) -> bool:
    """Return whether a check is down, or is up only because `quorumdog check set` relaxed it."""
    return bool(check["overdue"]) or (check["verdict"] == "down" and not is_elsewhere(check))


def of_reply(body: StatusReply, warnings: Iterable[tuple[str, str]]) -> Iterator[Problem]:
    """Yield the problems in `body`, and one for each of the `warnings`, given as (code, text)."""
    yield from _leadership(body)
    if is_removed(body):
        return
    failed = [*services.problems(body)]
    yield from failed
    described = {(one.node, one.code) for one in failed}  # their alarms add nothing
    for row in body["nodes"]:
        if not row["drained"]:
            found = _of_node(body, row) if row["reachable"] else [_unreachable(body, row)]
            yield from (one for one in found if (one.node, one.code) not in described)
    for kind, warning in warnings:
        code = FailoverCode.POSTGRESQL_WARNING if kind == "postgresql" else FailoverCode.WARNING
        text, remedy = attributed(body["local"], warning)
        yield Problem(body["local"], code, Impact.NONE, text, remedy, Severity.WARNING)


def split_remedy(message: str) -> tuple[str, str]:
    """Return the cause in `message`, and the remedy with which it ends; "" if it has none."""
    cause, remedy, *_ = *re.split(_REMEDY, message, maxsplit=1), ""
    return cause, remedy


def attributed(node: str, message: str) -> tuple[str, str]:
    """Split an alarm or warning of `node` into its cause and its remedy.

    "here" and "this node" are replaced by the node's name, because other nodes display the text
    too.
    """
    cause, remedy = split_remedy(message)
    named = re.sub(r"(?<= )here\b|(?<=^PostgreSQL)(?=:)", f" on {node}", cause)
    named = named.replace("  on ", " on ").replace("this node", node)
    return f"on {node}, {cause}" if named == cause else named, remedy.replace("this node", node)


def failed_check(node: str, check: CheckStatus) -> Problem:
    name = check["name"]
    text = _with_detail(f"the check {name} is down on {node}", check["reason"])
    remedy = f"repair what it tests, and verify that with `quorumdog check test {name}` on {node}"
    if check["verdict"] != "down":
        text = f"the check {name} fails on {node}, and is up only because of a manual override"
    return Problem(node, FailoverCode.CHECK_FAILED, Impact.LEAD, text, remedy, wins_anyway=True)


def silent_checks(node: str) -> Problem:
    text = f"the checks of {node} have no result, because its lifecheck process does not report"
    return Problem(node, FailoverCode.CHECKS_SILENT, Impact.NONE, text, SEE_LOG.format(node=node))


def _with_detail(text: str, detail: str) -> str:
    return f"{text}: {detail}" if detail else text


# --- nobody holds the VIPs


def _leadership(body: StatusReply) -> Iterator[Problem]:
    local, leader = body["local"], body["coordinator"]
    if is_removed(body):
        text = f"{local} is not a member of the cluster"
        remedy = "disable its service, or run `quorumdog node add` or `node replace` on a member"
        yield Problem(local, FailoverCode.NOT_A_MEMBER, Impact.VOTE, text, remedy)
    elif not body["quorum"]["ok"] or (leader is None and body["waiting_for"]):
        yield _no_quorum(body)
    elif leader is None:
        yield _no_coordinator(body)
    elif not body["coordinator_ready"] and not services.failure(body):
        why = "its VIPs, escalation hook or services are not up yet"
        if (runs_s := body.get("hook_runs_s")) is not None and not body["services"]:
            why = f"its escalation hook has run for {runs_s:g} s of {body['hook_timeout_s']:g} s"
        text = f"{leader} is still taking over: {services.waiting(body) or why}"
        remedy = f"wait, or {SEE_LOG.format(node=leader)}"
        yield Problem(leader, FailoverCode.TAKING_OVER, Impact.NONE, text, remedy, Severity.OUTAGE)
    elif body["escalated"] and (absent := [x["address"] for x in body["vips"] if not x["held"]]):
        more = f" and {len(absent) - 1} more" if absent[1:] else ""
        text = f"{local} is the coordinator, but does not hold the VIP {absent[0]}{more}"
        remedy = f"check its interface with `ip address` on {local}"
        yield Problem(local, FailoverCode.VIP_ABSENT, Impact.NONE, text, remedy, Severity.OUTAGE)


def _leaderless(text: str, remedy: str, *explains: str) -> Problem:
    code = FailoverCode.NO_COORDINATOR
    return Problem(
        None, code, Impact.FAILOVER, text, remedy, Severity.OUTAGE, explains, is_detailed=True
    )


def _no_coordinator(body: StatusReply) -> Problem:
    rows = [row for row in body["nodes"] if row["reachable"] and row["role"] != "witness"]
    peers = (row for row in rows if row["name"] != body["local"])
    if claimant := next((row["name"] for row in peers if row["state"] == "COORDINATOR"), None):
        # A node that has just started learns the states of its peers before it follows one.
        text = f"{claimant} claims to be the coordinator, but {body['local']} cannot confirm it"
        return _leaderless(text, f"try again in a moment, or run `quorumdog status` on {claimant}")
    because = "no node is the coordinator, because"
    if any(row["eligible"] for row in rows):
        return _leaderless(f"{because} the election has not finished", "run `quorumdog why`")
    if drained := next((row["name"] for row in rows if row["drained"]), None):
        text = f"{because} {drained} is drained and no other node can take over"
        return _leaderless(text, f"if {drained} can serve, run `quorumdog drain {drained} --off`")
    if servers := [row for row in rows if row["reason_code"] is ReasonCode.POSTGRESQL]:
        text = f"{because} PostgreSQL has no primary ({_reasons(servers)})"
        remedy = "bring the last primary back, or see `quorumdog takeover --help`"
        if all(NOT_PREPARED in row["reason"] for row in servers):
            text = f"{because} no reachable node has a prepared PostgreSQL database"
            remedy = "start the node that has it, or run `quorumdog postgresql prepare` there"
            return _leaderless(text, remedy, FailoverCode.NOT_FOLLOWING, "postgresql_not_prepared")
        return _leaderless(text, remedy, FailoverCode.NOT_FOLLOWING)
    if absent := [row for row in rows if row["reason_code"] is ReasonCode.ELSEWHERE]:
        text = f"{because} the service that the VIPs follow runs nowhere ({_reasons(absent)})"
        return _leaderless(text, "start or promote that service on one node")
    if not rows:
        return _leaderless(f"{because} only witnesses are reachable", "")
    if all(row["healthy"] is False for row in rows):
        return _leaderless(f"{because} a check fails on every node that could lead", "")
    return _leaderless(f"{because} {', '.join(row['name'] for row in rows)} cannot take over", "")


def _reasons(rows: Iterable[NodeStatus]) -> str:
    nodes: dict[str, list[str]] = {}
    for row in rows:
        nodes.setdefault(legacy.detail(row["reason"]), []).append(row["name"])
    return "; ".join(f"{', '.join(names)}: {reason}" for reason, names in nodes.items())


def _no_quorum(body: StatusReply) -> Problem:
    local, quorum = body["local"], body["quorum"]
    absent = {row["name"]: row["reason_code"] for row in body["nodes"] if not row["reachable"]}
    text = f"{local} has no quorum, with {quorum['have']} of the {quorum['need']} votes it needs"
    remedy, explains = "", [FailoverCode.UNSETTLED]
    if body["waiting_for"]:
        text = f"{local} cannot vote until it has heard from {', '.join(body['waiting_for'])}"
        explains.append(FailoverCode.CANNOT_VOTE)
    if any(code in ANSWERING_CODES for code in absent.values()):
        pass  # never advise to remove the vote of a running node
    elif body["waiting_for"]:
        remedy = _recovery_advice(body)
    elif advice := two_node.takeover_advice(body):
        text, remedy = f"{local} has no quorum, and is {advice[0]}", advice[1]
    elif body["uplink"]:
        text, remedy = f"{local} has no network: {body['uplink']}", f"check `ip address` on {local}"
        explains += (FailoverCode.CANNOT_VOTE, FailoverCode.UNREACHABLE)
    elif absent and ReasonCode.CLOSED_BY_PEER not in absent.values():
        remedy = f"bring {' or '.join(absent)} back"
        if len(absent) == len(body["nodes"]) - 1 > 1:
            text += ": it reaches no other node, so they are down or are serving without it"
            remedy = f"check the network of {local}, and run `quorumdog status` on another node"
        remedy += "; if the missing nodes are permanently down, see `quorumdog form --help`"
    elif absent and body["memory"] == "intact":
        remedy = "if peers keep closing the connection after a clone of this node ran, restart it"
    problem = _leaderless(text, remedy, *explains)
    return problem._replace(severity=Severity.PROBLEM) if two_node.VIP_ANSWERS in text else problem


def _recovery_advice(body: StatusReply) -> str:
    """Return advice for a node that cannot vote until it has heard from certain other nodes."""
    peer = body["two_node"]["peer"] if body["two_node"] else None
    row = next((row for row in body["nodes"] if row["name"] == peer), None)
    if row and not row["reachable"] and body["memory"] == "amnesiac":
        if body["uplink"]:
            return two_node.ISOLATED_HINT.format(peer=peer)
        return (
            f"a new node of a pair must meet its peer once; if {peer} is off and will be for a "
            f"while, run `quorumdog form --without {peer}`, and once it runs, "
            f"`quorumdog node replace {peer}={row['address']}`"
        )
    if body["may_form"]:
        return "to start a new cluster now, run `quorumdog form`; to join, `quorumdog node add`"
    if body["memory"] == "amnesiac":
        return "start quorumdog on those nodes"
    return "while none of them has accepted the change, restore the old file to cancel it"


# --- the nodes


def _unreachable(body: StatusReply, row: NodeStatus) -> Problem:
    name, reason = row["name"], row["reason"]
    text = _with_detail(f"{name} is not reachable", reason.removeprefix(f"{name} "))
    remedy = f"start quorumdog on {name}, or repair its network"
    if row["reason_code"] in ANSWERING_CODES:
        text = f"{name} is running, but cannot work with {body['local']}: {reason}"
        remedy = 'correct that difference (docs/runbook.md, "A node does not join")'
        if "wrong_key" in body["refusals"]:
            stale = name if body["quorum"]["ok"] else body["local"]
            remedy = (
                f"run `quorumdog key save` on a working node, copy its key file to {stale}, and "
                "restart quorumdog there"
            )
    return Problem(name, FailoverCode.UNREACHABLE, Impact.NONE, text, remedy, is_detailed=True)


def _of_node(body: StatusReply, row: NodeStatus) -> Iterator[Problem]:
    name, is_local = row["name"], row["name"] == body["local"]
    see_log = SEE_LOG.format(node=name)
    if is_local:
        lifecheck = body["lifecheck"]
        yield from (failed_check(name, one) for one in lifecheck["checks"] if is_failing(one))
        if lifecheck["expected"] and lifecheck["verdict"] is None:
            yield silent_checks(name)
    if is_local and body["memory"] != "intact":
        text = f"{name} is recovering its election state from the other nodes"
        yield Problem(name, FailoverCode.UNSETTLED, Impact.NONE, text, "make sure that they run")
    elif row["state"] not in SETTLED:
        text = f"{name} is in state {row['state'] or 'unknown'}"
        yield Problem(name, FailoverCode.UNSETTLED, Impact.NONE, text, see_log)
    texts = {alarm["name"]: alarm["text"] for alarm in body["alarms"] if is_local}
    for alarm in dict.fromkeys((*row["alarms"], *texts)):
        text, remedy = attributed(name, texts.get(alarm, f"this node has the alarm {alarm}"))
        if alarm == "LEFT_OUT":  # its text begins with the list of the nodes without a vote
            text = text.removeprefix(f"on {name}, ")
        code = ALARM_CODES.get(alarm, alarm.lower())
        yield Problem(name, code, Impact.NONE, text, remedy or see_log, severity_of(alarm))
    for beat in body["lifecheck"]["heartbeat"]:
        if (beat["node"], beat["verdict"], beat["heard_by_it"]) == (name, "alive", False):
            text = f"{name} reaches {body['local']}, but receives nothing from it"
            code, remedy = FailoverCode.ONE_WAY_LINK, f"check the firewall of {name}"
            yield Problem(name, code, Impact.NONE, text, remedy, Severity.WARNING)
    withdraw = f"repair it; if `inform` reported that, run `quorumdog inform {name} alive`"
    if row["healthy"] is False:
        text = _with_detail(f"{name} is unhealthy", row["reason"])
        yield Problem(name, FailoverCode.UNHEALTHY, Impact.LEAD, text, f"{withdraw} on {name}")
    if accusers := ", ".join(row["called_dead_by"]):
        reasons = (verdicts.get(name) for verdicts in body["called_dead"].values())
        why = next(filter(None, reasons), "")
        text = _with_detail(f"{name} is called dead by {accusers}", why)
        remedy = f"{withdraw} on {accusers}"
        if why and name not in body["called_dead"].get("inform", {}):
            remedy = f"repair {name}, or check the monitors on {accusers}"
        yield Problem(name, FailoverCode.CALLED_DEAD, Impact.NONE, text, remedy, is_detailed=True)
