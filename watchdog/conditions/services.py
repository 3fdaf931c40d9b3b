"""The conditions of the managed services, of fencing, and of the processes that manage them."""

from typing import Final

from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.model import OWN_MESSAGE, Condition, Impact, Trait

TITLE: Final = "Services and fencing"
SAMPLES: Final = {
    "address": "192.0.2.10",
    "check": "web",
    "detail": "Permission denied",
    "peer": "a",
    "peers": ("a", "c"),
    "resource": "r0",
    "service": "redis",
    "state": "stopped",
    "step": "waiting until a is fenced",
}

_FENCE: Final = "run `quorumdog fence test` on {node}, and check the device and `fence_params`"

STARTING: Final = Condition(
    Code.STARTING,
    Severity.NOTE,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="The node has just started or changed its role, and does not know yet whether it "
    "could serve.",
    confirm="Run `quorumdog status` again a few seconds later.",
    cause="{node} has not checked its services yet",
    remedy="wait a few seconds, or see quorumdog's log on {node}",
    traits=Trait.SETTLING,
)
REPLICA_STARTING: Final = STARTING.variant(
    cause="{service} is not running on {node} yet", remedy=""
)
PROMOTION_PENDING: Final = STARTING.variant(
    blocks_switchover=False,
    cause="the coordinator has not promoted {service:and} yet, and {node} may have to wait too",
    remedy="",
)
CHECK_PENDING: Final = STARTING.variant(
    blocks_switchover=False, cause="the check {check} has no result on {node} yet", remedy=""
)
PROVIDER_PENDING: Final = STARTING.variant(
    cause="{node} has not yet verified that it can claim {address}", remedy=""
)

RUNNER_DOWN: Final = Condition(
    Code.RUNNER_DOWN,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="The process that manages services and fencing is down or hangs. With `fence`, the "
    "node then does not count for a failover's quorum either.",
    confirm="Look for `qd-runner` in `ps`, and for `part=runner` in the log.",
    cause="{node} cannot manage services or fencing{detail:?}",
    remedy="see quorumdog's log on {node}, or restart quorumdog there",
    explains=(Code.SELF_TEST_FAILED, Code.STARTING),
)
RUNNER_DOWN_WITH_FENCE: Final = RUNNER_DOWN.variant(impact=Impact.VOTE)

AGENT_UNUSABLE: Final = Condition(
    Code.AGENT_UNUSABLE,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="The fence agent, a service's agent or unit, or something that it needs is missing or "
    "cannot run (docs/services.md#what-a-standby-verifies).",
    confirm="Run `quorumdog check` on that node.",
    cause="{node} cannot take over{detail:?}",
    remedy="install or restore that on {node}",
    explains=(Code.SERVICE_FAILED,),
    traits=Trait.OWN_REMEDY,
)

SERVICE_DOWN: Final = Condition(
    Code.SERVICE_DOWN,
    Severity.OUTAGE,
    Impact.NONE,
    blocks_switchover=False,
    meaning="A service has not failed, but is not running or not promoted where it should be. It "
    "may be waiting for fencing, for data or for another service.",
    confirm="`quorumdog status --verbose` shows the state of each service.",
    cause="service {service} is {state} on {node}{step:?}",
    remedy="wait, or see quorumdog's log on {node}",
    explains=(Code.SERVICE_UNREACHABLE, Code.SERVICE_NOT_SERVING),
)
SERVICE_DOWN_WITHOUT_OUTAGE: Final = SERVICE_DOWN.variant(severity=Severity.PROBLEM)

SERVICE_NOT_SERVING: Final = Condition(
    Code.SERVICE_NOT_SERVING,
    Severity.OUTAGE,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The primary of Redis or MariaDB is down, hangs, or refuses writes or new clients "
    "(docs/services.md#when-redis-or-mariadb-does-not-serve).",
    confirm="Connect to the server on that node, and try a write.",
    cause=OWN_MESSAGE,
    remedy="see the server's log on {node}",
    explains=(Code.SERVICE_UNREACHABLE,),
    traits=Trait.OWN_REMEDY,
)

SERVICE_UNFIT: Final = Condition(
    Code.SERVICE_UNFIT,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="A replica of Redis or MariaDB hangs, or cannot write to its disk. It is promoted only "
    "if no other server can be.",
    confirm="Run `df` and `dmesg` on that node, and look for the server in `ps`.",
    cause=OWN_MESSAGE,
    remedy="see the server's log on {node}",
    explains=(Code.INELIGIBLE, Code.LAST_RESORT),
    traits=Trait.OWN_REMEDY,
)

SERVICE_FAILED: Final = Condition(
    Code.SERVICE_FAILED,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="A service failed to start, exhausted its restarts, or failed during a pause. The "
    "node is avoided for up to `failed_for`.",
    confirm="Read `event=service_failed` in the log of that node, and the service's own log.",
    cause=OWN_MESSAGE,
    remedy="repair it, then run `quorumdog service reset`",
    explains=(
        Code.INELIGIBLE,
        Code.LAST_RESORT,
        Code.DRILL_FAILED,
        Code.TAKING_OVER,
        Code.SERVICE_DOWN,
        Code.SERVICE_UNREACHABLE,
    ),
)
SERVICE_RECOVERED: Final = SERVICE_FAILED.variant(impact=Impact.NONE, blocks_switchover=False)
INSTANCE_FAILED: Final = SERVICE_FAILED.variant(
    cause="service {service} has failed on {node}{detail:?}",
    remedy="repair it, then run `quorumdog service reset {service}`",
    traits=Trait.DETAILED,
)
START_FAILED: Final = INSTANCE_FAILED.variant(
    cause="service {service} failed to start on {node}{detail:?}"
)
INSTANCE_FAILED_ON_COORDINATOR: Final = INSTANCE_FAILED.variant(
    severity=Severity.OUTAGE, impact=Impact.NONE, blocks_switchover=False
)
START_FAILED_ON_COORDINATOR: Final = START_FAILED.variant(
    severity=Severity.OUTAGE, impact=Impact.NONE, blocks_switchover=False
)
FAILED_EVERYWHERE: Final = INSTANCE_FAILED.variant(
    severity=Severity.OUTAGE,
    impact=Impact.FAILOVER,
    blocks_switchover=False,
    cause="service {service} is down, because it has failed on every node ({peers}){detail:?}",
    explains=(*SERVICE_FAILED.explains, Code.SERVICE_FAILED),
    traits=Trait.NONE,
)

SERVICE_STOP_FAILED: Final = Condition(
    Code.SERVICE_STOP_FAILED,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="A service may have survived SIGKILL, so no other node starts it. The stop is retried "
    "every 5 s.",
    confirm="Look for its processes in `ps`. State D points to hung storage.",
    cause=OWN_MESSAGE,
    remedy="kill the service on {node}, or reset that machine",
    explains=(Code.INELIGIBLE, Code.LAST_RESORT),
    traits=Trait.OWN_REMEDY,
)
INSTANCE_NOT_STOPPED: Final = SERVICE_STOP_FAILED.variant(
    cause="service {service} could not be stopped on {node}{detail:?}",
    remedy="kill it on {node}, or reset that machine",
    traits=Trait.DETAILED,
)
INSTANCE_NOT_STOPPED_ON_COORDINATOR: Final = INSTANCE_NOT_STOPPED.variant(
    severity=Severity.OUTAGE, impact=Impact.NONE, blocks_switchover=False
)

SERVICE_REPLICATION: Final = Condition(
    Code.SERVICE_REPLICATION,
    Severity.PROBLEM,
    Impact.FAILOVER,
    blocks_switchover=True,
    meaning="A Redis or MariaDB replica has not replicated for 5 s, a server has not reported its "
    "position for 30 s, no quorum has stored for 30 s which replicas are complete, a former "
    "primary waits for `service rejoin`, or a removed server may have commits. A failover may wait "
    "(docs/replication.md#promotion).",
    confirm="If the server runs, use `INFO replication` in Redis, or `SHOW REPLICA STATUS` in "
    "MariaDB.",
    cause=OWN_MESSAGE,
    remedy="repair the replication on {node}",
    traits=Trait.OWN_REMEDY,
)

SERVICE_FALLBACK: Final = Condition(
    Code.SERVICE_FALLBACK,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="MariaDB's replica is outdated, so that the primary can commit without it "
    "(docs/reference/mariadb-fallback.md). That replica cannot take over.",
    confirm="Look for `event=service_fallback_began` in the log of the coordinator.",
    cause="the replica of {service} is outdated, and new commits may exist only on {node}",
    remedy="start or repair the replica, and wait until it has caught up",
)

DRBD_DISCONNECTED: Final = Condition(
    Code.DRBD_DEGRADED,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="DRBD has lost its replication link or a backing disk, or no disk has valid data "
    "(docs/reference/drbd.md#states).",
    confirm="Run `drbdadm status` and `dmesg` on that node.",
    cause="DRBD {resource} on {node} is not connected to the primary {peer}",
    remedy="check the replication link, and that no firewall blocks DRBD's port",
    explains=(Code.INELIGIBLE,),
)
DRBD_DISKLESS: Final = DRBD_DISCONNECTED.variant(
    cause="DRBD {resource} has lost its backing disk on {node}",
    remedy="repair the disk, then run `drbdadm attach {resource}` on {node}. For a new disk, see "
    "docs/reference/drbd.md#a-failed-disk",
)
DRBD_WITHOUT_DATA: Final = DRBD_DISCONNECTED.variant(
    impact=Impact.FAILOVER,
    cause="every disk of DRBD {resource} is Inconsistent, so none can be promoted",
    remedy="choose the source of the synchronisation: docs/reference/drbd.md#no-disk-is-uptodate",
    explains=(),
)

DRBD_STANDALONE: Final = Condition(
    Code.DRBD_STANDALONE,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="DRBD does not try to connect, after a split brain or `drbdadm disconnect`. quorumdog "
    "never discards data to resolve that (docs/reference/drbd.md#split-brain).",
    confirm="Look for `Split-Brain` in `dmesg` on both servers.",
    cause="DRBD {resource} is StandAlone on {peers:and}, so {node} gets no writes",
    remedy="run `drbdadm connect {resource}` on {peers:and}. If `dmesg` reports a split brain, "
    "{node} needs `drbdadm connect --discard-my-data {resource}` instead (after `drbdadm "
    "disconnect {resource}`, unless it is StandAlone), and loses all writes that {peer} lacks",
    explains=(Code.INELIGIBLE,),
)
DRBD_STANDALONE_UNDECIDED: Final = DRBD_STANDALONE.variant(
    impact=Impact.FAILOVER,
    cause="DRBD {resource} is StandAlone on {peers:and}",
    remedy="run `drbdadm connect {resource}` there. If `dmesg` reports a split brain, see "
    "docs/reference/drbd.md#split-brain",
    explains=(),
)

DRBD_SUSPENDED: Final = Condition(
    Code.DRBD_SUSPENDED,
    Severity.OUTAGE,
    Impact.NONE,
    blocks_switchover=False,
    meaning="A DRBD primary has lost its link, and its I/O waits until the peer cannot take over "
    "(docs/reference/drbd.md#a-broken-link).",
    confirm="`drbdadm status` on that node shows `suspended:fencing`.",
    cause="the I/O of DRBD {resource} on {node} waits until its disconnected peer cannot take over",
    remedy="wait, or repair the replication link; `quorumdog check` verifies the handler",
    explains=(Code.SERVICE_UNREACHABLE,),
)
DRBD_SUSPENDED_WITHOUT_LEASE: Final = DRBD_SUSPENDED.variant(
    severity=Severity.PROBLEM,
    impact=Impact.LEAD,
    blocks_switchover=True,
    cause="{node} cannot stop its services, because DRBD {resource} has suspended their I/O",
    remedy="reset {node}. Do not run `drbdadm resume-io`, which would confirm writes that get lost",
    explains=(Code.OFF_FAILED, Code.SERVICE_FAILED, Code.SERVICE_STOP_FAILED, Code.CANNOT_VOTE),
)

SERVICE_SETTINGS: Final = Condition(
    Code.SERVICE_SETTINGS,
    Severity.WARNING,
    Impact.NONE,
    blocks_switchover=False,
    meaning="A setting or an outside replica can lose writes in Redis or MariaDB "
    "(docs/ocf-agents.md#settings-that-lose-writes), or in DRBD (docs/reference/drbd.md#settings).",
    confirm="Query the setting with `CONFIG GET` in Redis, `SHOW VARIABLES` in MariaDB, "
    "or `drbdadm dump` and `drbdsetup show`.",
    cause=OWN_MESSAGE,
    remedy="change that setting on {node}, unless the risk is intended",
    traits=Trait.OWN_REMEDY,
)

SERVICE_STRAY: Final = Condition(
    Code.SERVICE_STRAY,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="A service was started outside quorumdog, and is being stopped. The alarm lasts a "
    "minute.",
    confirm="Look for an enabled systemd unit or a cron job.",
    cause=OWN_MESSAGE,
    remedy="make sure that nothing else starts it, not even at boot",
    traits=Trait.OWN_REMEDY,
)

SERVICE_UNCONTAINED: Final = Condition(
    Code.SERVICE_UNCONTAINED,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="A kill may not stop a service and there is no fencing, so it could run on two nodes "
    "(docs/services.md#containment).",
    confirm="`event=service_uncontained` in the log of that node has the reason.",
    cause=OWN_MESSAGE,
    remedy="set `fence` or `watchdog_device` in [cluster]",
    traits=Trait.OWN_REMEDY,
)

FENCE_UNUSABLE: Final = Condition(
    Code.FENCE_UNUSABLE,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="The node could not fence the coordinator, or has failed to unfence itself.",
    confirm="`quorumdog fence test` on that node queries the device.",
    cause="{node} cannot fence{detail:?}",
    remedy=_FENCE,
    traits=Trait.OWN_REMEDY,
)
FENCE_UNUSABLE_BUT_ELIGIBLE: Final = FENCE_UNUSABLE.variant(blocks_switchover=False)

FENCE_DEGRADED: Final = Condition(
    Code.FENCE_DEGRADED,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The node could not fence a standby, which matters once that standby leads "
    "(docs/fencing.md#verification).",
    confirm="`quorumdog fence test` on that node queries the device.",
    cause="{node} could not fence a standby{detail:?}",
    remedy=_FENCE,
)

FENCE_FAILED: Final = Condition(
    Code.FENCE_FAILED,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="Fencing or unfencing failed or was unsafe, so no service starts "
    "(docs/fencing.md#fencing). The alarm also clears when the lost node returns and stops its "
    "services.",
    confirm="`event=fence_failed` in the log has the agent's error.",
    cause=OWN_MESSAGE,
    remedy=_FENCE,
    explains=(Code.TAKING_OVER,),
    traits=Trait.OWN_REMEDY,
)
