"""The conditions of a node's disk, and of quorumdog's own processes."""

from typing import Final

from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.model import OWN_MESSAGE, SEE_LOG, Condition, Impact, Trait

TITLE: Final = "Disks and processes"
SAMPLES: Final = {
    "awaited": "c is not reachable",
    "detail": "Permission denied",
    "fingerprint": "3f9a1c07",
    "peers": ("a", "c"),
}

_DISK: Final = "check the disk of data_dir on {node} (`dmesg`, `df`, `mount`)"

DISK_FAILING: Final = Condition(
    Code.DISK_FAILING,
    Severity.PROBLEM,
    Impact.VOTE,
    blocks_switchover=True,
    meaning="A test write to `data_dir` fails, so the node could not store a vote.",
    confirm="Create a file in `data_dir` as the daemon's user.",
    cause="{node} cannot write to its disk{detail:?}",
    remedy=_DISK,
    explains=(Code.SELF_TEST_FAILED, Code.STORAGE_BAD, Code.LEDGER_FAILED),
)

DISK_HUNG: Final = Condition(
    Code.DISK_HUNG,
    Severity.PROBLEM,
    Impact.VOTE,
    blocks_switchover=True,
    meaning="A test write to `data_dir` has taken over 6 s.",
    confirm="`ps -eLo stat,comm` shows threads in state D, and `dmesg` may show I/O timeouts.",
    cause="the disk of {node} does not respond{detail:?}",
    remedy=_DISK,
    explains=(Code.SELF_TEST_FAILED, Code.STORAGE_BAD, Code.DISK_SLOW),
)

DISK_SLOW: Final = Condition(
    Code.DISK_SLOW,
    Severity.WARNING,
    Impact.NONE,
    blocks_switchover=False,
    meaning="Three consecutive flushes in `data_dir` took 100 ms or more. An election waits for "
    "such flushes.",
    confirm="`iostat -x 1` shows the latency of the disk.",
    cause="the disk of {node} is slow, which delays a failover{detail:?}",
    remedy="reduce the load on that disk, or move data_dir to a faster one",
    traits=Trait.WITHOUT_ALARM,
)

DISK_FULL: Final = Condition(
    Code.DISK_FULL,
    Severity.WARNING,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The file system of `data_dir` or of the runtime directory is full or nearly so. Votes "
    "use preallocated space, but the history may lose entries.",
    confirm="Run `df` and `df -i` on the directory that `quorumdog status` shows.",
    cause="the disk of {node} is full{detail:?}",
    remedy="free some space there",
    traits=Trait.WITHOUT_ALARM,
)

STORAGE_BAD: Final = Condition(
    Code.STORAGE_BAD,
    Severity.PROBLEM,
    Impact.VOTE,
    blocks_switchover=True,
    meaning="The election state cannot be written. The node process stops voting, and exits after "
    "10 s.",
    confirm="Create a file in `data_dir` as the daemon's user.",
    cause="{node} cannot store its vote{detail:?}",
    remedy=_DISK,
)

LEDGER_FAILED: Final = Condition(
    Code.LEDGER_FAILED,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="The node cannot record on disk that it takes the VIPs, so it does not take them.",
    confirm="Create a file in `data_dir` as root.",
    cause=OWN_MESSAGE,
    remedy=_DISK,
    traits=Trait.OWN_REMEDY | Trait.CLEARED_BY_NODE,
)

STATE_FILE_UNUSABLE: Final = Condition(
    Code.STATE_FILE_UNUSABLE,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The file with the election state is missing or cannot be opened. The running daemon "
    "is not affected.",
    confirm="List `data_dir`, and check its owner and what is mounted there.",
    cause="the election state of {node} would not survive a restart{detail:?}",
    remedy="repair data_dir on {node}, then restart quorumdog there while the other nodes are up",
    explains=(Code.SELF_TEST_FAILED,),
)

STATE_ROLLED_BACK: Final = Condition(
    Code.STATE_ROLLED_BACK,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The stored state is older than a peer has seen, as after restoring a disk image. The "
    "node recovers it from its peers.",
    confirm="Find out whether the machine or its `data_dir` was restored.",
    cause=OWN_MESSAGE,
    remedy=SEE_LOG,
    traits=Trait.OWN_REMEDY | Trait.EXPIRES,
)

SELF_TEST_FAILED: Final = Condition(
    Code.SELF_TEST_FAILED,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="A test write fails or hangs, the state file is missing, or the process that manages "
    "PostgreSQL or the services does not respond.",
    confirm="`quorumdog status` on that node shows the cause under its own code.",
    cause=OWN_MESSAGE,
    remedy=SEE_LOG,
    traits=Trait.OWN_REMEDY | Trait.WITHOUT_FINDING,
)

GUARDIAN_SILENT: Final = Condition(
    Code.GUARDIAN_SILENT,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="The privileged process that adds the VIPs (the guardian) is stopped or overloaded.",
    confirm="`ps -o stat,comm -C quorumdog` shows state T or D, or `uptime` a high load.",
    cause="{node} cannot take over{detail:?}",
    remedy="check with `ps` on {node} whether quorumdog is stopped or the machine is overloaded",
)

GUARDIAN_LOST: Final = Condition(
    Code.GUARDIAN_LOST,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The privileged process that adds the VIPs (the guardian) died, and systemd restarts "
    "the daemon.",
    confirm="`journalctl -u quorumdog` shows how it exited, and `dmesg` whether memory ran out.",
    cause=OWN_MESSAGE,
    remedy=SEE_LOG,
    traits=Trait.OWN_REMEDY,
)

SENTINEL_LOST: Final = Condition(
    Code.SENTINEL_LOST,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The backup process that would remove the VIPs (the sentinel) was killed. The daemon "
    "releases the VIPs and exits.",
    confirm="Look for `qd-sentinel` in `dmesg`, in case memory ran out.",
    cause=OWN_MESSAGE,
    remedy=SEE_LOG,
    traits=Trait.OWN_REMEDY,
)

WATCHDOG_FAILED: Final = Condition(
    Code.WATCHDOG_FAILED,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The hardware watchdog refused a keepalive. The daemon releases the VIPs and exits.",
    confirm="Look for the driver of `watchdog_device` in `dmesg`.",
    cause=OWN_MESSAGE,
    remedy=SEE_LOG,
    traits=Trait.OWN_REMEDY,
)

INTERNAL_ERROR: Final = Condition(
    Code.INTERNAL_ERROR,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="A bug has stopped the probes, the drill or the prediction of a failover. The "
    "election still works.",
    confirm="Look for a traceback in `journalctl -u quorumdog` on that node.",
    cause="{node} cannot assess the cluster because of a bug in quorumdog",
    remedy="report it with `event=status_crashed` from the log on {node}",
)

WARNING: Final = Condition(
    Code.WARNING,
    Severity.WARNING,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The daemon on this node needs attention, but a failover still works. Examples are a "
    "failed reload, blocked UDP and an unfinished key rotation.",
    confirm="Run `quorumdog status` on that node, because only it shows the warning.",
    cause=OWN_MESSAGE,
    remedy="",
    traits=Trait.OWN_REMEDY,
)
KEY_ROTATION_WAITING: Final = WARNING.variant(cause="the key rotation is waiting: {awaited}")
OLD_KEY_ACCEPTED: Final = WARNING.variant(
    cause="the old key {fingerprint} is still accepted", remedy="run `quorumdog key retire`"
)
KEY_UNSAVED: Final = WARNING.variant(
    cause="authkey_file has an old key on {peers}", remedy="run `quorumdog key save` there"
)
ROTATED_KEYS_UNUSABLE: Final = WARNING.variant(
    cause="the file of rotated keys cannot be used: {detail}"
)
