"""The conditions that a node finds by testing its scripts and new connections to its peers."""

from typing import Final

from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.model import Condition, Impact, Trait

TITLE: Final = "Scripts and new connections"
SAMPLES: Final = {
    "option": "notify.VI_1.notify_master",
    "error": "/etc/keepalived/master.sh: No such file or directory",
    "repair": "correct the path",
    "callers": ["a", "c"],
    "pairs": ["a and b", "b and c"],
}

PROGRAM_UNUSABLE: Final = Condition(
    Code.PROGRAM_UNUSABLE,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning=(
        "A hook, notify script or restart command is missing, may not be run, or has a syntax "
        "error. It is only a warning if no takeover needs that program."
    ),
    confirm="Look at the file on that node. `quorumdog reload --dry-run` there repeats the test.",
    cause="{node} cannot run {option}: {error}",
    remedy="on {node}: {repair}",
    explains=(Code.NOTIFY_FAILED,),
    traits=Trait.WINS_ANYWAY,
)
OTHER_PROGRAM_UNUSABLE: Final = PROGRAM_UNUSABLE.variant(
    severity=Severity.WARNING,
    impact=Impact.NONE,
    blocks_switchover=False,
    explains=(),
    traits=Trait.NONE,
)
NOTIFY_FAILED: Final = Condition(
    Code.NOTIFY_FAILED,
    Severity.WARNING,
    Impact.NONE,
    blocks_switchover=False,
    meaning=(
        "A notify script failed when the node last became MASTER, so a service may not have "
        "started. As in keepalived, that moves nothing. It is reported until the next attempt."
    ),
    confirm="The events `notify_failed` and `hook_output` in that node's log have the details.",
    cause="a notify script failed when {node} last took over: {error}",
    remedy="see its output in the log on {node}, repair it, then run `quorumdog drill`",
    repair="",
    traits=Trait.NEEDS_RESUME,
)
PEER_PORT_CLOSED: Final = Condition(
    Code.PEER_PORT_CLOSED,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning=(
        "Two nodes are connected, but new connections between them fail, typically after the "
        "reload of a stateful firewall. One direction is enough, so if that works, this is only a "
        "note."
    ),
    confirm="On each of the two nodes, run `nc -vz -w 2 ADDRESS PORT` with the address and cluster "
    "port of the other.",
    cause=(
        "new connections fail between {pairs}, so they could not reconnect after a restart or a "
        "network fault"
    ),
    remedy="open the cluster's port for TCP and UDP in their firewalls, and save those rules",
)
PEER_PORT_CLOSED_ONE_WAY: Final = PEER_PORT_CLOSED.variant(
    severity=Severity.NOTE,
    cause="{callers:and} cannot open new connections to {node}, so only {node} could reconnect",
    remedy="unless that is intended, open the cluster's port in the firewall of {node}",
)
