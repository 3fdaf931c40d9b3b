"""Answers the health checks of load balancers with yes or no and a one-line reason.

docs/reference/http.md defines each path; in doubt the answer is no. The age of the status is
subtracted from the lease, so `/leader` succeeds only while the lease is valid, even if the status
arrived late.

The second half answers the paths of Patroni's REST API for the local PostgreSQL server
(docs/postgresql-load-balancer.md). A node counts as the primary only while it has the lease,
whatever its server reports. A standby is judged by the latest poll of its server. The problems in
`status` would not do, because they appear only after a grace period, and not during a pause.
"""

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, NamedTuple

from watchdog.status import postgresql, services
from watchdog.status.reply import NodeStatus, PostgresqlStatus, StatusReply
from watchdog.status.workload_roles import STANDBY_ROLES, STREAMING_ROLES, RoleCode


class HealthAnswer(NamedTuple):
    is_yes: bool
    why: str


def leader(status: StatusReply, age_s: float) -> HealthAnswer:
    """Succeed if this node is the coordinator, holds the VIPs, and has a valid lease."""
    me = status["local"]
    if status["state"] != "COORDINATOR":
        led_by = status["coordinator"] or "unknown"
        return HealthAnswer(False, f"{me} is {status['state']}; the coordinator is {led_by}")
    if not status["escalated"]:
        return HealthAnswer(
            False, f"{me} is the coordinator, but its VIPs are not up ({status['phase']})"
        )
    if status["phase"] == "resigning":
        return HealthAnswer(False, f"{me} is releasing the VIPs")
    left_s = status["lease_left_ms"] / 1000 - age_s
    if left_s <= 0:
        return HealthAnswer(False, f"{me} is the coordinator, but its lease has expired")
    return HealthAnswer(
        True, f"{me} is the coordinator, epoch {status['epoch']}, lease {left_s:.3f} s"
    )


def serving(status: StatusReply, age_s: float) -> HealthAnswer:
    """Succeed if this node has all addresses and a lease, and its hook and services are up."""
    found = leader(status, age_s)
    if found.is_yes and status.get("hook_runs_s") is not None:
        is_starting = services.waiting(status)
        what = "its services are starting" if is_starting else "its escalation hook is running"
        return HealthAnswer(False, f"{status['local']} is the coordinator, but {what}")
    missing = [one["address"] for one in status["external"] if not one["arrived"]]
    if found.is_yes and missing and not status["coordinator_ready"]:
        what = f"{missing[0]} has not arrived"
        return HealthAnswer(False, f"{status['local']} is the coordinator, but {what}")
    return found


def standby(status: StatusReply, _age_s: float) -> HealthAnswer:
    """Succeed if this node is a standby that is eligible to become coordinator."""
    me = status["local"]
    if status["state"] != "STANDBY":
        return HealthAnswer(False, f"{me} is {status['state']}")
    if status["unfit"]:
        return HealthAnswer(False, f"{me} is STANDBY, but ineligible: {status['unfit']}")
    return HealthAnswer(True, f"{me} is STANDBY and eligible")


def quorum(status: StatusReply, _age_s: float) -> HealthAnswer:
    """Succeed if the reachable vote weight, including this node's own, forms a quorum."""
    weights = f"{status['quorum']['have']}, needed {status['quorum']['need']}"
    if not status["quorum"]["ok"]:
        return HealthAnswer(False, f"{status['local']} has no quorum: weight {weights}")
    return HealthAnswer(True, f"{status['local']} has a quorum: weight {weights}")


def healthy(status: StatusReply, _age_s: float) -> HealthAnswer:
    """Succeed if this node's checks, network and stored state are all in working order."""
    me = status["local"]
    if not local_node(status)["healthy"]:
        return HealthAnswer(
            False, f"{me} is unhealthy: {status['unfit'] or 'its lifecheck failed'}"
        )
    if status["uplink"] or status["state"] == "IN_NW_TROUBLE":
        return HealthAnswer(
            False, f"{me} has no usable network: {status['uplink'] or 'until it is stable'}"
        )
    if status["memory"] != "intact":
        return HealthAnswer(False, f"{me} does not vote: its state is {status['memory']}")
    return HealthAnswer(True, f"{me} is healthy ({status['state']})")


def ready(status: StatusReply, age_s: float) -> HealthAnswer:
    """Always succeed: having a status proves that the node process responds."""
    return HealthAnswer(
        True, f"{status['local']} answers ({status['state']}), asked {age_s:.3f} s ago"
    )


def agent(status: StatusReply, age_s: float) -> str:
    """Return the line for HAProxy's agent check. HAProxy displays the text after `#`.

    A drained node gets no new connections, but keeps its existing ones.
    """
    if local_node(status)["drained"]:
        return "drain"
    found = serving(status, age_s)
    return "up ready" if found.is_yes else f"down #{found.why}"


def local_node(status: StatusReply) -> NodeStatus:
    """Return the row of `status` that describes the node that sent it; the row always exists."""
    return next(row for row in status["nodes"] if row["name"] == status["local"])


CHECKS: Final[Mapping[str, Callable[[StatusReply, float], HealthAnswer]]] = {
    "/leader": leader,
    "/standby": standby,
    "/quorum": quorum,
    "/healthy": healthy,
    "/readyz": ready,
    "/serving": serving,
}
"""The function that decides between 200 and 503 for each path, given a status and its age."""


# --- Patroni's paths

Query = Mapping[str, str]
Check = Callable[[StatusReply, float, Query], HealthAnswer]

UNITS: Final = {"B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40}
SERVING_ROLES: Final = frozenset(
    (RoleCode.PRIMARY, RoleCode.PROMOTING, RoleCode.HANDING_OVER, RoleCode.REFUSING_LOGINS)
)
"""A primary keeps its clients until a handover stops it, and while it refuses the keeper."""
UNCONFIRMED_ROLES: Final = STANDBY_ROLES | {RoleCode.UNOBSERVED}
"""What a working primary shows if its latest poll is missing, or preceded its promotion."""
_size: Final = re.compile(
    r"\+?(?:0x(?P<hex>[0-9a-fA-F]{1,20})|0(?P<octal>[0-7]{1,22})"
    r"|(?P<decimal>(?:\d{1,20}(?:\.\d*)?|\.\d+)(?:[eE][-+]?\d\d?)?)) *(?P<unit>[kMGT]?B)?"
)


def primary(status: StatusReply, age_s: float, _query: Query) -> HealthAnswer:
    """Succeed if this node is the serving coordinator, and its server is the primary.

    A coordinator serves only after a quorum has confirmed its server as the primary. The check
    therefore passes even if the latest poll of the server is missing, or still shows a standby. The
    exception is `quorumdog pause`, during which a coordinator stays without a primary.
    """
    found, role = serving(status, age_s), _role(status)
    is_paused = any(work["kind"] == "pause" for work in status["planned_work"])
    is_primary = role in SERVING_ROLES or (role in UNCONFIRMED_ROLES and not is_paused)
    if found.is_yes and not is_primary:
        return HealthAnswer(False, _describe(status))
    return found


def replica(
    status: StatusReply, _age_s: float, query: Query, kind: RoleCode | None = None
) -> HealthAnswer:
    """Succeed if the local PostgreSQL server is a working standby of the current primary.

    `kind` restricts this to synchronous or asynchronous standbys. The query may limit the `lag`.
    """
    me, server = status["local"], status["postgresql"]
    if server is None or server["role"] != RoleCode.STANDBY:
        return HealthAnswer(False, _describe(status))
    if why := _node_fault(status) or _replication_fault(status, server) or _mismatch(query):
        return HealthAnswer(False, f"{me} {why}")
    if _role(status) not in ({kind} if kind else STREAMING_ROLES):
        return HealthAnswer(False, _describe(status))
    lag, limit = server["replay_lag_bytes"], size_of(query.get("lag", ""))
    if lag is None:
        return HealthAnswer(False, f"{me} knows no running primary")
    text = f"{me} is a standby of {status['coordinator']}, {lag} bytes behind"
    if limit is not None:
        return HealthAnswer(lag <= limit, f"{text}; the limit is {limit}")
    if query.get("lag"):  # Patroni ignores it too, so an error would empty a pool that has worked
        text += f"; the invalid lag is ignored: use a number with one of {', '.join(UNITS)}"
    return HealthAnswer(True, text)


def readable(
    status: StatusReply, age_s: float, query: Query, kind: RoleCode | None = None
) -> HealthAnswer:
    """Succeed if the local server can take reads: it is the primary or a working standby."""
    if status["state"] != "COORDINATOR":
        return replica(status, age_s, query, kind)
    if why := _missing_tag(query):
        return HealthAnswer(False, f"{status['local']} {why}")
    return primary(status, age_s, query)


def running(status: StatusReply, _age_s: float, _query: Query) -> HealthAnswer:
    """Succeed if the local server answers queries, whatever its role."""
    return HealthAnswer(status["postgresql"] is not None, _describe(status))


def size_of(text: str) -> int | None:
    """Convert a size with PostgreSQL's units, such as `16MB`, to bytes; None if it is invalid."""
    found = _size.fullmatch(text.strip())
    if found is None:
        return None
    unit = UNITS[found["unit"] or "B"]
    if found["decimal"]:
        return round(float(found["decimal"]) * unit)
    return (int(found["hex"], 16) if found["hex"] else int(found["octal"], 8)) * unit


def _node_fault(status: StatusReply) -> str:
    row = local_node(status)
    if row["drained"]:
        return "is drained"
    if status["state"] != "STANDBY" or status["coordinator"] is None:
        return f"follows no coordinator ({status['state']})"
    return "" if row["healthy"] else f"is unhealthy: {status['unfit']}"


def _replication_fault(status: StatusReply, server: PostgresqlStatus) -> str:
    servers = {row["name"]: row["postgresql"] for row in status["nodes"]}
    own, upstream = servers[status["local"]], servers.get(status["coordinator"] or "")
    if server["age_s"] > postgresql.SAMPLE_AGE_MAX_S:
        return f"has had no report on its server for {server['age_s']:.0f} s"
    if _role(status) == RoleCode.DELAYED_STANDBY:
        return "is delayed by recovery_min_apply_delay"
    # A primary before 0.4.0 does not publish which standbys are connected.
    if not server["streaming"] or (upstream and own and own["lag_bytes"] is None):
        return f"is not streaming from {status['coordinator']}"
    if server["receive_stalled"]:
        return f"has stopped receiving WAL from {status['coordinator']}"
    if server["replay_paused"]:
        return "has paused WAL replay"
    return "has stopped replaying WAL" if server["replay_stalled"] else ""


def _mismatch(query: Query) -> str:
    if query.get("replication_state", "") not in ("", "streaming"):
        return "has the replication_state streaming"
    return _missing_tag(query)


def _missing_tag(query: Query) -> str:
    is_asked = any(key.startswith("tag_") for key in query)
    return "has no tags; remove the tag_ parameters from the check" if is_asked else ""


def _role(status: StatusReply) -> RoleCode:
    server = local_node(status)["postgresql"]
    return server["role_code"] if server else RoleCode.UNOBSERVED


def _describe(status: StatusReply) -> str:
    server = local_node(status)["postgresql"]
    return f"PostgreSQL on {status['local']}: {server['role'] if server else 'no server is known'}"


ROUTES: Final[Mapping[str, Check]] = {
    **dict.fromkeys(("/", "/primary", "/master", "/read-write"), primary),
    "/replica": replica,
    **dict.fromkeys(("/sync", "/synchronous"), partial(replica, kind=RoleCode.SYNCHRONOUS_STANDBY)),
    **dict.fromkeys(
        ("/async", "/asynchronous"), partial(replica, kind=RoleCode.ASYNCHRONOUS_STANDBY)
    ),
    **dict.fromkeys(("/read-only", "/readiness"), readable),
    **dict.fromkeys(
        ("/read-only-sync", "/read-only-synchronous", "/read-only-quorum"),
        partial(readable, kind=RoleCode.SYNCHRONOUS_STANDBY),
    ),
    "/health": running,
    "/liveness": lambda status, age_s, _query: ready(status, age_s),
}
"""The check for each Patroni-compatible HTTP path. They are served only with `[postgresql]`."""
