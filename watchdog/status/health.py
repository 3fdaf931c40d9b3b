"""Decides from a status reply whether the cluster is healthy, and lists its problems.

`status`, `switchover`, the web page and the metrics all use these functions, so they agree.

If one problem causes another, only the cause is listed, so that each fault is reported once. The
cause inherits the consequence's place in the list, severity and impact where those rank higher.
Hiding a consequence therefore never changes the exit code, or makes a node look usable.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from watchdog.status import postgresql, services, symptoms
from watchdog.status.failover import (
    LEADERLESS,
    POSTGRESQL_PREFIX,
    FailoverState,
    Impact,
    Problem,
    Severity,
    encoded,
)
from watchdog.status.failover import FailoverCode as Code
from watchdog.status.reasons import ReasonCode
from watchdog.status.reply import FailoverProblem, StatusReply
from watchdog.status.workload_roles import RoleCode

_UNFIT: Final = (Code.INELIGIBLE, Code.LAST_RESORT)
_SELF_TEST: Final = "self_test_failed"
CONSEQUENCES: Final[dict[str, tuple[str, ...]]] = {
    Code.CHECK_FAILED: (*_UNFIT, Code.UNHEALTHY, "targets_silent"),
    Code.CHECKS_SILENT: (Code.STARTING,),
    Code.UNHEALTHY: _UNFIT,
    Code.LINK_DOWN: (Code.ONE_WAY_LINK,),
    Code.CANNOT_VOTE: (Code.UNSETTLED, Code.STARTING),
    Code.DISK_FAILING: (_SELF_TEST, Code.STORAGE_BAD, "ledger_failed"),
    Code.DISK_HUNG: (_SELF_TEST, Code.STORAGE_BAD, Code.DISK_SLOW),
    Code.STATE_FILE_UNUSABLE: (_SELF_TEST,),
    Code.KEEPER_DOWN: (_SELF_TEST, Code.STARTING, Code.NOT_FOLLOWING),
    Code.RUNNER_DOWN: (_SELF_TEST, Code.STARTING),
    Code.CANNOT_ESCALATE: (Code.HOOK_FAILED, "vip_failed", "ledger_failed"),
    Code.VIP_LINK_DOWN: (Code.VIP_UNREACHABLE, Code.VIP_ABSENT, "vip_failed", "vip_was_gone"),
    Code.SERVICE_FAILED: (
        *_UNFIT,
        Code.DRILL_FAILED,
        Code.TAKING_OVER,
        Code.SERVICE_DOWN,
        Code.SERVICE_UNREACHABLE,
    ),
    Code.TAKEOVER_BLOCKED: (Code.VIP_CONFLICT, Code.ARP_CACHE),
    Code.VIP_CONFLICT: ("vip_claimed",),
    Code.GATEWAY_SILENT: (Code.ROUTER_SILENT,),
    Code.VIP_UNSEEN: (Code.NETWORK_UNVERIFIED,),
    Code.AGENT_UNUSABLE: (Code.SERVICE_FAILED,),
    Code.SERVICE_DOWN: (Code.SERVICE_UNREACHABLE,),
    Code.VIP_ABSENT: (Code.VIP_UNREACHABLE,),
    Code.SERVICE_STOP_FAILED: _UNFIT,
    Code.TAKING_OVER: (Code.SERVICE_DOWN,),
    Code.NO_PRIMARY: (Code.NOT_FOLLOWING, Code.TAKING_OVER, Code.SERVICE_UNREACHABLE),
    "fence_failed": (Code.TAKING_OVER,),
    "vip_left_out": (Code.VIP_ABSENT, Code.VIP_UNREACHABLE),
    "postgresql_keeper_down": (Code.KEEPER_DOWN,),
    "postgresql_server_down": (Code.NOT_FOLLOWING, Code.SERVICE_UNREACHABLE),
}
"""Maps a problem's code to the codes of the problems that it causes on the same node.

A single problem can name further ones in its field `explains`.
"""


def with_symptoms(found: Sequence[Problem], symptoms: Iterable[Problem]) -> list[Problem]:
    """Return the problems of both lists, merging those that have the same node and code."""
    merged = [*found]
    known = {(one.node, one.code): at for at, one in enumerate(found)}
    for symptom in symptoms:
        key = symptom.node, symptom.code
        if key not in known:
            merged.append(symptom)
        elif symptom.is_detailed:
            at = known.pop(key)
            merged[at] = _absorb(symptom, merged[at])
        else:
            one = merged[known[key]]
            merged[known[key]] = one._replace(severity=_worse(one, symptom))
    return merged


def without_consequences(problems: Iterable[Problem]) -> list[Problem]:
    """Return `problems` without those that another one in the list has caused."""
    listed = dict(enumerate(dict.fromkeys(problems)))
    positions = {at: at for at in listed}
    for at in range(len(listed)):
        while at in listed:
            others = (x for x, one in listed.items() if x != at and _explains(listed[at], one))
            if (other := next(others, None)) is None:
                break
            listed[at] = _absorb(listed[at], listed.pop(other))
            positions[at] = min(positions[at], positions[other])
    return [listed[at] for at in sorted(listed, key=positions.__getitem__)]


def _consequences(cause: Problem) -> tuple[str, ...]:
    return (*cause.explains, *CONSEQUENCES.get(cause.code, ()))


def _explains(cause: Problem, other: Problem) -> bool:
    is_related = cause.node is None or other.node in (cause.node, None)
    # A coordinator that is cut off does not hear the standbys either.
    is_related |= (cause.code, other.code) == (Code.VIP_UNREACHABLE, Code.NETWORK_UNVERIFIED)
    return is_related and other.code in _consequences(cause)


def _worse(one: Problem, other: Problem) -> Severity:
    return min(one.severity, other.severity, key=[*Severity].index)


def _absorb(cause: Problem, other: Problem) -> Problem:
    """Return `cause`, made at least as serious as the problem `other` that it hides."""
    cause = cause._replace(severity=_worse(cause, other))
    if cause.node != other.node:
        return cause
    return cause._replace(
        impact=max(cause.impact, other.impact),
        explains=(*cause.explains, *_consequences(other)),
        allows_switchover=not (cause.blocks_switchover or other.blocks_switchover),
    )


# --- verdicts on a status reply

FAILING: Final = (Severity.OUTAGE, Severity.PROBLEM)
LAG_BYTES: Final = 1 << 20
LAG_S: Final = 1
_ORDER: Final = {severity.value: at for at, severity in enumerate(Severity)}


class Switchover(NamedTuple):
    target: str | None
    """The node that would take over; None if no node could."""
    obstacles: list[FailoverProblem]
    """Why the switchover would be refused or would not restore the service; [] if it works."""


def problems(body: StatusReply) -> list[FailoverProblem]:
    """Return every problem of the cluster, the most severe first.

    A daemon before 0.4.0 sends no complete list, so it is then derived from the rest of the reply.
    """
    readiness = body["failover"]
    if readiness and readiness["successors"] is not None:
        found = readiness["problems"]
    else:
        warnings = (one for one in coded_warnings(body) if one[0] != "alarm")
        merged = with_symptoms([*_of_older_daemon(body)], symptoms.of_reply(body, warnings))
        found = [encoded(one) for one in without_consequences(merged)]
    return sorted(found, key=lambda one: _ORDER.get(one["severity"], len(_ORDER)))


def exit_code(body: StatusReply) -> int:
    """Return 2 without a quorum, 1 if there is an outage or a problem, and otherwise 0."""
    if not body["quorum"]["ok"]:
        return 2
    return int(any(one["severity"] in FAILING for one in problems(body)))


def successors(body: StatusReply) -> list[str]:
    """Return the possible targets of a switchover, best first, including any that are not ready."""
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
    """Predict a switchover: return the node that would take over, and what would prevent that.

    With `target` None, the best node is chosen. A switchover may work although a failover would
    not, because the old coordinator still votes and need not be fenced.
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
    refusal = Problem(target, Code.INELIGIBLE, Impact.LEAD, _why_not(body, target), "")
    return Switchover(None, [encoded(refusal)])


def _is_held_back(body: StatusReply, name: str) -> bool:
    """Return whether WAL replay is delayed or paused on `name`, which prevents a switchover."""
    servers = (row["postgresql"] for row in body["nodes"] if row["name"] == name)
    codes = (one["code"] for one in problems(body) if one["node"] == name)
    is_delayed = any(one and one["role_code"] == RoleCode.DELAYED_STANDBY for one in servers)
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
    """Yield the problems that a daemon before 0.4.0 lists.

    Each gets the severity that gives the same exit code as that version's `status`.
    """
    readiness = body["failover"]
    listed = readiness["problems"] if readiness else []
    for one in listed:
        node, code = one["node"], one["code"]
        severity = Severity.WARNING if node and code != Code.DRAINED else Severity.NOTE
        is_main = readiness and readiness["state"] == FailoverState.NOT_READY and one is listed[0]
        if is_main or code == Code.LAST_RESORT or code.startswith(POSTGRESQL_PREFIX):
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
