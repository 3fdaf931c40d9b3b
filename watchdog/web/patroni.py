"""Answers Patroni's health checks for the local PostgreSQL server.

docs/postgresql-load-balancer.md defines each path. The primary is identified by the lease, never
by what a server says about itself. A standby is judged by its last sample rather than by the
problems in `status`, which wait for a grace period and are suppressed during a pause.
"""

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from watchdog.status import postgresql
from watchdog.status.reply import PostgresqlStatus, StatusReply
from watchdog.web.answers import HealthAnswer, local_node, ready, serving

Query = Mapping[str, str]
Check = Callable[[StatusReply, float, Query], HealthAnswer]

UNITS: Final = {"B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40}
NOT_SERVING: Final = ("stopped", "starting", "not responding", "restoring")
_size: Final = re.compile(r"(\d{1,20}(?:\.\d*)?|\.\d+)([eE]\d\d?)? *([kMGT]?B)?")


def primary(status: StatusReply, age_s: float, _query: Query) -> HealthAnswer:
    """Succeed if this node serves under a lease, unless its server is known not to.

    A node serves only once a quorum has confirmed its primary. So neither a sample from before the
    promotion nor a restart of the keeper fails the check. Only a pause lets it keep a standby.
    """
    found, role = serving(status, age_s), _role(status)
    is_paused = any(work["kind"] == "pause" for work in status["planned_work"])
    if found.is_yes and (role in NOT_SERVING or (is_paused and role.endswith(postgresql.STANDBY))):
        return HealthAnswer(False, _describe(status))
    return found


def replica(status: StatusReply, _age_s: float, query: Query, kind: str = "") -> HealthAnswer:
    """Succeed if the local server follows the current primary, as a standby of `kind` if given."""
    me, server = status["local"], status["postgresql"]
    if server is None or server["role"] != postgresql.STANDBY:
        return HealthAnswer(False, _describe(status))
    if why := _node_fault(status) or _replication_fault(status, server) or _mismatch(query):
        return HealthAnswer(False, f"{me} {why}")
    if kind and _role(status) != f"{kind} {postgresql.STANDBY}":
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


def readable(status: StatusReply, age_s: float, query: Query, kind: str = "") -> HealthAnswer:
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
    return round(float(found[1] + (found[2] or "")) * UNITS[found[3] or "B"]) if found else None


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
    if _role(status) == f"delayed {postgresql.STANDBY}":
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


def _role(status: StatusReply) -> str:
    server = local_node(status)["postgresql"]
    return server["role"] if server else ""


def _describe(status: StatusReply) -> str:
    return f"PostgreSQL on {status['local']}: {_role(status) or 'no server is known'}"


ROUTES: Final[Mapping[str, Check]] = {
    **dict.fromkeys(("/", "/primary", "/master", "/read-write"), primary),
    "/replica": replica,
    **dict.fromkeys(("/sync", "/synchronous"), partial(replica, kind="synchronous")),
    **dict.fromkeys(("/async", "/asynchronous"), partial(replica, kind="asynchronous")),
    **dict.fromkeys(("/read-only", "/readiness"), readable),
    **dict.fromkeys(
        ("/read-only-sync", "/read-only-synchronous", "/read-only-quorum"),
        partial(readable, kind="synchronous"),
    ),
    "/health": running,
    "/liveness": lambda status, age_s, _query: ready(status, age_s),
}
"""The paths that exist only with `[postgresql]`."""
