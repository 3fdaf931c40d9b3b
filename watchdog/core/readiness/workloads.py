"""Finds the problems of PostgreSQL and the services, and their effect on a failover."""

from collections.abc import Iterator
from typing import Final

from watchdog.core.readiness.evidence import Evidence
from watchdog.status.failover import POSTGRESQL_PREFIX, FailoverCode, Impact, Problem
from watchdog.status.postgresql import RESTORE_UNFINISHED, RESTORED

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
"""No standby replaces a coordinator that has one of these problems."""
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


def problems(cluster: Evidence) -> Iterator[Problem]:
    for node, code, cause, remedy in cluster.workloads.postgresql:
        impact = POSTGRESQL_IMPACTS.get(code, Impact.LEAD)
        if POSTGRESQL_PREFIX + code in RESTORES and node == cluster.core["coordinator"]:
            impact = Impact.FAILOVER
        text = f"PostgreSQL on {node}: {cause}"
        yield Problem(node, POSTGRESQL_PREFIX + code, impact, text, remedy)
