"""Decides from a status reply whether the cluster is healthy, and lists its problems.

`status`, `switchover`, the web page and the metrics all use these functions, so they agree.
Monitoring runs `status` often, so this module does not load the catalogue of conditions.
"""

from typing import Final, NamedTuple

from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.postgresql_codes import PostgresqlCode
from watchdog.status import services
from watchdog.status.failover import LEADERLESS
from watchdog.status.reply import FailoverProblem, StatusReply
from watchdog.status.workload_roles import RoleCode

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
    """Return every problem of the cluster, the most severe first."""
    readiness = body["failover"]
    if readiness and readiness["successors"] is not None:
        found = readiness["problems"]
    else:
        from watchdog.status import released  # noqa: PLC0415

        found = released.problems(body, coded_warnings(body))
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
    from watchdog.status import released  # noqa: PLC0415

    return released.successors(body)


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
    refusal = FailoverProblem(
        node=target,
        code=Code.INELIGIBLE.value,
        text=_why_not(body, target),
        remedy="",
        blocking=True,
        severity=Severity.PROBLEM.value,
        blocks_switchover=target is not None,
    )
    return Switchover(None, [refusal])


def _is_held_back(body: StatusReply, name: str) -> bool:
    """Return whether WAL replay is delayed or paused on `name`, which prevents a switchover."""
    servers = (row["postgresql"] for row in body["nodes"] if row["name"] == name)
    codes = (one["code"] for one in problems(body) if one["node"] == name)
    is_delayed = any(one and one["role_code"] == RoleCode.DELAYED_STANDBY for one in servers)
    return is_delayed or PostgresqlCode.REPLAY_PAUSED.prefixed in codes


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


def coded_warnings(body: StatusReply) -> list[tuple[str, str]]:
    """Return each warning as (code, text). The codes are `alarm`, `postgresql` and `other`."""
    return list(zip(body["warning_codes"], body["warnings"], strict=True))
