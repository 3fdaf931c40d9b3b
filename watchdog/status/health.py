"""The verdicts on a status reply that `status`, `switchover`, the page and the metrics share."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from watchdog.status import causes, postgresql, services, symptoms
from watchdog.status.failover import (
    LEADERLESS,
    POSTGRESQL_PREFIX,
    FailoverCode,
    FailoverState,
    Impact,
    Problem,
    Severity,
)
from watchdog.status.reasons import ReasonCode
from watchdog.status.reply import FailoverProblem, StatusReply

FAILING: Final = (Severity.OUTAGE, Severity.PROBLEM)
LAG_BYTES: Final = 1 << 20
LAG_S: Final = 1
_ORDER: Final = {severity.value: at for at, severity in enumerate(Severity)}


class Switchover(NamedTuple):
    target: str | None
    """None if no node could take over."""
    obstacles: list[FailoverProblem]
    """Why the switchover would be refused or would not restore the service; [] if it would."""


def problems(body: StatusReply) -> list[FailoverProblem]:
    """Return every problem of the cluster, the most severe first. The daemon may be older."""
    readiness = body["failover"]
    if readiness and readiness["successors"] is not None:
        found = readiness["problems"]
    else:
        warnings = (one for one in coded_warnings(body) if one[0] != "alarm")
        merged = causes.with_symptoms([*_of_older_daemon(body)], symptoms.of_reply(body, warnings))
        found = [one.encoded() for one in causes.without_consequences(merged)]
    return sorted(found, key=lambda one: _ORDER.get(one["severity"], len(_ORDER)))


def exit_code(body: StatusReply) -> int:
    """Return 2 without a quorum, 1 if there is an outage or a problem, and otherwise 0."""
    if not body["quorum"]["ok"]:
        return 2
    return int(any(one["severity"] in FAILING for one in problems(body)))


def successors(body: StatusReply) -> list[str]:
    """Return the nodes that a switchover could name, best first, whether or not they are ready."""
    if body["failover"] and body["failover"]["successors"] is not None:
        return body["failover"]["successors"]
    rows = sorted(body["nodes"], key=lambda row: (row["vetoed"], -row["priority"]))
    return [
        row["name"]
        for row in rows
        if row["name"] != body["coordinator"]
        and (row["eligible"] or row["reason_code"] is ReasonCode.POSTGRESQL)
    ]


def switchover(body: StatusReply, target: str | None = None) -> Switchover:
    """Return where a switchover to `target`, or to the best node, would go, and what prevents it.

    It can work where a failover would not, because the coordinator still votes and needs no fence.
    """
    found, ranked = problems(body), successors(body)
    if body["coordinator"] is None or not body["quorum"]["ok"]:
        return Switchover(None, [one for one in found if one["code"] in LEADERLESS] or found[:1])

    def against(name: str) -> list[FailoverProblem]:
        return [one for one in found if one["node"] == name and one["blocks_switchover"]]

    chosen = target or min(
        ranked, key=lambda x: (bool(against(x)), _is_held_back(body, x), _lags(body, x)), default=""
    )
    if chosen in ranked:
        return Switchover(chosen, against(chosen))
    refusal = Problem(target, FailoverCode.INELIGIBLE, Impact.LEAD, _why_not(body, target), "")
    return Switchover(None, [refusal.encoded()])


def _is_held_back(body: StatusReply, name: str) -> bool:
    """Return whether WAL replay is delayed or paused on `name`, which a primary would refuse."""
    servers = (row["postgresql"] for row in body["nodes"] if row["name"] == name)
    codes = (one["code"] for one in problems(body) if one["node"] == name)
    is_delayed = any(one and one["role"].startswith("delayed") for one in servers)
    return is_delayed or f"{POSTGRESQL_PREFIX}replay_paused" in codes


def _lags(body: StatusReply, name: str) -> bool:
    """Return whether a switchover would have to wait noticeably for a replica on `name`."""
    servers = (row["postgresql"] for row in body["nodes"] if row["name"] == name)
    replicas = (service["nodes"].get(name) for service in services.services(body))
    if any(one and (one["lag_bytes"] or 0) >= LAG_BYTES for one in servers):
        return True
    return any(one and (one["lag_s"] or 0) >= LAG_S for one in replicas)


def _why_not(body: StatusReply, target: str | None) -> str:
    rows = {row["name"]: row for row in body["nodes"]}
    if target == body["coordinator"]:
        return f"{target} is the coordinator already"
    if target is not None and target not in rows:
        return f"no node is called {target}; the nodes are: {', '.join(rows)}"
    if target is not None and rows[target]["role"] == "witness":
        return f"{target} is a witness, and never leads"
    if any(row["elsewhere"] for name, row in rows.items() if target in (name, None)):
        return "the VIPs follow a service that quorumdog does not move; move that service instead"
    if target is None:
        return "no other member can be the coordinator"
    return f"{target} is not eligible: {rows[target]['reason']}"


def _of_older_daemon(body: StatusReply) -> Iterator[Problem]:
    """Yield the problems that a daemon before 0.4.0 lists, with the exit code that they had."""
    readiness = body["failover"]
    listed = readiness["problems"] if readiness else []
    for one in listed:
        node, code = one["node"], one["code"]
        severity = Severity.WARNING if node and code != FailoverCode.DRAINED else Severity.NOTE
        is_main = readiness and readiness["state"] == FailoverState.NOT_READY and one is listed[0]
        if is_main or code == FailoverCode.LAST_RESORT or code.startswith(POSTGRESQL_PREFIX):
            severity = Severity.PROBLEM
        if one["severity"] in _ORDER:
            severity = Severity(one["severity"])
        impact = Impact.LEAD if one["blocking"] else Impact.NONE
        yield Problem(node, code, impact, one["text"], one["remedy"], severity)
    known = {(one["node"], one["code"]) for one in listed}
    for server in postgresql.in_status(body):
        if (server.node, code := POSTGRESQL_PREFIX + server.code) not in known:
            text = f"PostgreSQL on {server.node}: {server.cause}"
            yield Problem(server.node, code, Impact.NONE, text, server.remedy)


def coded_warnings(body: StatusReply) -> list[tuple[str, str]]:
    """Return each warning as (code, text). The codes are `alarm`, `postgresql` and `other`."""
    return list(zip(body["warning_codes"], body["warnings"], strict=True))
