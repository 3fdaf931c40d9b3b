"""The conditions of a PostgreSQL cluster that the node process finds, rather than the keeper."""

from typing import Final

from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.model import OWN_MESSAGE, Condition, Impact, Trait

TITLE: Final = "PostgreSQL failover"
SAMPLES: Final = {"detail": "Permission denied", "peers": ("a", "c")}
LEAVE_ISOLATED: Final = (
    "if no standby can reach the primary, stop quorumdog on {node} to move away (can lose commits)"
)
"""No switchover can succeed then, but after the stop the primary counts as lost."""

KEEPER_DOWN: Final = Condition(
    Code.KEEPER_DOWN,
    Severity.PROBLEM,
    Impact.VOTE,
    blocks_switchover=True,
    meaning="The process that manages PostgreSQL (the keeper) is down or hangs, so the node can "
    "neither become nor confirm the next primary.",
    confirm="Look for `qd-keeper` in `ps`, and for `part=keeper` in the log.",
    cause="{node} cannot take part in a PostgreSQL failover{detail:?}",
    remedy="see quorumdog's log on {node}, or restart quorumdog there",
    explains=(Code.SELF_TEST_FAILED, Code.STARTING, Code.NOT_FOLLOWING),
    traits=Trait.NO_WAL_POSITION,
)

NOT_FOLLOWING: Final = Condition(
    Code.NOT_FOLLOWING,
    Severity.WARNING,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="The node's server is not a standby of the current primary. That is normal for a "
    "while after a failover.",
    confirm="`pg_stat_replication` on the primary has no row for it.",
    cause="PostgreSQL on {node} does not follow the primary yet",
    remedy="wait until it has rejoined, or see its server log",
    traits=Trait.NO_WAL_POSITION | Trait.SETTLING | Trait.EXPECTED_IN_PAUSE,
)

NO_PRIMARY: Final = Condition(
    Code.NO_PRIMARY,
    Severity.OUTAGE,
    Impact.FAILOVER,
    blocks_switchover=False,
    meaning="The coordinator's server is stopped or in recovery, and a pause prevents a failover.",
    confirm="Run `SELECT pg_is_in_recovery()` on the coordinator.",
    cause="PostgreSQL on {node} is not running as the primary, and the cluster is paused",
    remedy="start or promote that server, or allow a failover with `quorumdog resume`",
    explains=(Code.NOT_FOLLOWING, Code.TAKING_OVER, Code.SERVICE_UNREACHABLE),
    traits=Trait.EXPECTED_IN_PAUSE,
)

STANDBYS_MISSING: Final = Condition(
    Code.STANDBYS_MISSING,
    Severity.NOTE,
    Impact.FAILOVER,
    blocks_switchover=False,
    meaning="So many synchronous standbys are absent that only they may have confirmed a commit. "
    "A failover waits for them rather than lose it. Or too few would be left to confirm commits.",
    confirm="Compare `synchronous_standby_names` with `pg_stat_replication` on the primary.",
    cause="a failover would wait for PostgreSQL on {peers}, which may have the only copy of a "
    "commit",
    remedy="bring that standby back",
)
REMOVED_STANDBY: Final = STANDBYS_MISSING.variant(
    cause="a failover would wait for {peers}, which was removed but may have the only copy of a "
    "commit",
    remedy="stop PostgreSQL there, and let the other standbys catch up; this can take 2 minutes",
)
TOO_FEW_STANDBYS: Final = STANDBYS_MISSING.variant(
    cause="a new primary would have too few synchronous standbys, so commits would hang",
    remedy="add a standby; with two servers, set synchronous_fallback = true and upgrade all nodes",
)

PORT_NOT_GATED: Final = Condition(
    Code.PORT_NOT_GATED,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="The nftables rule that closes a primary's port when its lease expires cannot be "
    "installed. If the daemon froze, the old primary could still accept writes.",
    confirm="Run `quorumdog check` on that node.",
    cause=OWN_MESSAGE,
    remedy='correct that on {node}, or set gate = "none" in [cluster]',
    traits=Trait.OWN_REMEDY | Trait.CLEARED_BY_NODE,
)

POSTGRESQL_WARNING: Final = Condition(
    Code.POSTGRESQL_WARNING,
    Severity.WARNING,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The local PostgreSQL server needs attention, but a failover still works.",
    confirm="Run `quorumdog status` on that node, because only it shows the warning.",
    cause=OWN_MESSAGE,
    remedy="",
    traits=Trait.OWN_REMEDY,
)
