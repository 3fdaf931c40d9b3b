"""Finds the problems of PostgreSQL, and their effect on clients and on a failover."""

from collections.abc import Iterator
from typing import Final

from watchdog.core.readiness.evidence import Evidence
from watchdog.core.status import CoreNodeStatus
from watchdog.status import facts, postgresql
from watchdog.status.failover import POSTGRESQL_PREFIX, FailoverCode, Impact, Problem, Severity
from watchdog.status.postgresql import RESTORE_UNFINISHED, RESTORED, NodeProblem, ServerFact

POSTGRESQL_IMPACTS: Final = {
    "keeper_down": Impact.VOTE,  # a quorum of the keepers must store the next primary
    "synchronous_blocks_failover": Impact.FAILOVER,
    "synchronous_blocks_commits": Impact.FAILOVER,
    "configuration_invalid": Impact.NONE,
    "failover_slot_not_synced": Impact.NONE,
    "logical_decoding_waits": Impact.NONE,
    "rejoin_impossible": Impact.NONE,
    "replay_blocked": Impact.NONE,
    "replay_paused": Impact.NONE,
    "rewind_login_failed": Impact.NONE,
    "settings_not_stored": Impact.NONE,
    "start_lock_failed": Impact.NONE,
    "slot_abandoned": Impact.NONE,
    "slot_missing": Impact.NONE,
    "synchronous_bypassed": Impact.NONE,
    "too_few_wal_senders": Impact.NONE,
}
"""The impact of PostgreSQL problems by code. Any other problem keeps its node from leading."""

RESTORES: Final = (POSTGRESQL_PREFIX + RESTORED, POSTGRESQL_PREFIX + RESTORE_UNFINISHED)
"""The problems of a server restored from a backup. On the coordinator, they prevent a failover."""
NO_WAL_POSITION: Final = (
    *RESTORES,
    FailoverCode.UNREACHABLE,
    FailoverCode.NOT_FOLLOWING,
    FailoverCode.KEEPER_DOWN,
    *(
        POSTGRESQL_PREFIX + code
        for code in (
            "keeper_down",
            "server_down",
            "server_starting",
            "server_unresponsive",
            "data_unreadable",
            "data_incomplete",
            "not_prepared",
            "disk_hung",
            "login_refused",
        )
    ),
)
"""The problems that keep a standby from reporting in a failover which commits it has."""
NO_STREAMING: Final = (
    *NO_WAL_POSITION,
    *(POSTGRESQL_PREFIX + x for x in ("not_streaming", "replication_login_failed", "disk_full")),
)
"""The problems that would keep a standby from confirming the commits of the next primary."""
UNAVAILABLE: Final = ("server_down", "server_starting", "server_unresponsive")
OUTAGES: Final = (*postgresql.OUTAGES, *UNAVAILABLE, "disk_hung", RESTORE_UNFINISHED)
"""The problems that affect clients if the coordinator has them."""
CLOSED: Final = ("not_listening", "server_unreachable", "replication_refused")
"""No standby can connect to a server with one of these problems."""
UNHEEDED: Final = (*CLOSED, "port_differs", "read_only", *postgresql.DRIFT_FAULTS)
"""A failover promotes a standby in spite of these problems."""
_BEHIND: Final = ("not_streaming", "standby_incomplete", "lag_exceeded", "replay_blocked")
_DOWN: Final = (*UNAVAILABLE, *_BEHIND, "server_unreachable")
CONSEQUENCES: Final[dict[str, tuple[str, ...]]] = {
    **dict.fromkeys(UNAVAILABLE, (*_BEHIND, "server_unreachable")),
    **dict.fromkeys(("order_failed", "hot_standby_off", "disk_full", "disk_failing"), _DOWN),
    **dict.fromkeys((RESTORED, RESTORE_UNFINISHED), _DOWN),
    **dict.fromkeys(
        ("data_unreadable", "data_incomplete", "no_space"),
        (*_DOWN, "order_failed", "settings_not_stored"),
    ),
    "not_prepared": (*_DOWN, *UNHEEDED, "replication_login_failed"),
    "disk_hung": (*_DOWN, "commits_stalled", "order_failed", "settings_not_stored"),
    "settings_below_primary": (*_DOWN, "replay_paused"),
    "connections_exhausted": ("login_refused",),
    "commits_wait": ("synchronous_blocks_commits", "synchronous_blocks_failover"),
    "not_listening": ("server_unreachable",),
    "port_differs": ("server_unreachable",),
    "replication_login_failed": _BEHIND,
    "not_streaming": ("standby_incomplete", "lag_exceeded"),
}
"""Maps a problem to its symptoms on the same node, which `status` then omits."""
SUBJECTS: Final = ("it ", "the server ", "the standby ")
"""The openings of a problem's text that are replaced by `PostgreSQL on NODE`."""


def problems(cluster: Evidence) -> Iterator[Problem]:
    leader = cluster.core["coordinator"]
    # Several nodes may have found the same closed server.
    found = {x[:2] if x.code in CLOSED else x: x for x in cluster.workloads.postgresql}.values()
    rows = (row for row in cluster.rows if row["reachable"])
    current = [*filter(None, (_of_fact(row, is_leader=row["name"] == leader) for row in rows))]
    yield from current
    replaced = {(one.node, one.code) for one in current}
    waiting = {one.node for one in found if one.code == "not_streaming"}
    is_cut_off = any(x.node == leader and x.code in CLOSED for x in found) and all(
        row["name"] in waiting for row in cluster.standbys
    )
    for one in found:
        problem = _problem(one, is_leader=one.node == leader)
        if is_cut_off and one.node == leader and one.code in CLOSED:
            yield problem._replace(impact=Impact.FAILOVER)
        elif problem[:2] not in replaced and not (is_cut_off and one.code in _BEHIND):
            yield problem
    for one in cluster.workloads.postgresql_warnings:
        severity = Severity.NOTE if one.code == postgresql.NOT_COMPARED else Severity.WARNING
        problem = _problem(one, is_leader=False)
        yield problem._replace(impact=Impact.NONE, severity=severity, explains=())


def _problem(found: NodeProblem, *, is_leader: bool) -> Problem:
    node, code, cause, remedy = found
    impact = POSTGRESQL_IMPACTS.get(code, Impact.LEAD)
    if POSTGRESQL_PREFIX + code in RESTORES and is_leader:
        impact = Impact.FAILOVER
    subject = next(filter(cause.startswith, SUBJECTS), "")
    text = f"PostgreSQL on {node}{'' if subject else ':'} {cause.removeprefix(subject)}"
    severity = Severity.OUTAGE if is_leader and code in OUTAGES else Severity.PROBLEM
    explains = [POSTGRESQL_PREFIX + x for x in CONSEQUENCES.get(code, ())]
    explains += [FailoverCode.NOT_FOLLOWING] if impact else []
    if severity is Severity.OUTAGE or code == "login_refused":
        explains.append(FailoverCode.POSTGRESQL_WARNING)
    if is_leader and code in (*OUTAGES, "server_unreachable"):
        explains += [FailoverCode.SERVICE_UNREACHABLE, FailoverCode.NO_PRIMARY]
    remedy = remedy.replace(" there", f" on {node}").replace("that node", node)
    return Problem(
        node,
        POSTGRESQL_PREFIX + code,
        impact,
        text,
        remedy,
        severity,
        tuple(explains),
        wins_anyway=code in UNHEEDED,
    )


def _of_fact(row: CoreNodeStatus, *, is_leader: bool) -> Problem | None:
    """Return the problem of a primary whose disk hangs, or of a standby that is rejoining.

    Their texts contain a countdown or progress, so they are built here from the latest figures.
    """
    name, fact = row["name"], facts.read(row["facts"], postgresql.TOPIC, ServerFact)
    if fact and is_leader and fact["stalled_s"]:
        outlook = "no standby can take over now, so clients wait until it recovers"
        if left_s := fact["replaced_in_s"]:
            outlook = f"a standby takes over in {left_s} s unless it recovers"
        cause = f"it cannot commit, because its disk has not responded for {fact['stalled_s']} s"
        remedy = f"check the storage of {name} (`dmesg`)"
        return _problem(
            NodeProblem(name, "disk_hung", f"{cause}; {outlook}", remedy), is_leader=True
        )
    if fact and not is_leader and fact["detail"]:
        cause = f"it is {fact['role']}: {fact['detail']}"
        rejoin = NodeProblem(name, "server_down", cause, "wait until it has finished")
        problem = _problem(rejoin, is_leader=False)
        return problem._replace(explains=(*problem.explains, POSTGRESQL_PREFIX + "server_starting"))
    return None
