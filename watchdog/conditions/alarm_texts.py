"""The alarms of the election, as the affected node words them for its log and its peers.

`quorumdog replay` compares these texts, so rewording one makes older recordings differ.
`status` takes the remedy from the main condition.
"""

from typing import Final

from watchdog.conditions import (
    checks,
    cluster,
    configuration,
    host,
    vips,
)

SAMPLES: Final = {
    "count": 6,
    "detail": "Permission denied",
    "hard_ms": 9000,
    "local": "b",
    "own_term": 7,
    "peer": "a",
    "peers": ("a", "c"),
    "reason": "unhealthy: web: connection refused",
    "seconds": 30,
    "term": 8,
}

STORAGE_BAD: Final = host.STORAGE_BAD.variant(
    cause="the state could not be written: {detail}", remedy=""
)
GUARDIAN_SILENT: Final = host.GUARDIAN_SILENT.variant(
    cause="the guardian does not answer; is it stopped?", remedy=""
)
GUARDIAN_LOST: Final = host.GUARDIAN_LOST.variant(
    cause="the guardian is gone; this process exits", remedy=""
)
OFF_FAILED: Final = vips.OFF_FAILED.variant(
    cause="this node cannot de-escalate: {detail}", remedy=""
)
HOOK_FAILED: Final = vips.HOOK_FAILED.variant(
    cause="the escalation hook failed: {detail}", remedy=""
)
TARGETS_SILENT: Final = checks.TARGETS_SILENT.variant(
    cause="{detail}; no eligible node is healthier, so the VIPs stay", remedy=""
)

# --- members

STATE_ROLLED_BACK: Final = host.STATE_ROLLED_BACK.variant(
    cause="{peer} remembers a newer state of this node than its disk: an old copy was put back",
    remedy="",
)
MEMBERS_DIFFER: Final = configuration.MEMBERS_DIFFER.variant(
    cause="other members or weights in the state of {peers}; this node waits for agreement",
    remedy="",
)
WALL_CLOCKS_DIFFER: Final = cluster.WALL_CLOCKS_DIFFER.variant(
    cause="the wall clock of {peer} differs by {seconds:.1f} s", remedy=""
)
PROMISE_REFUSED: Final = configuration.PROMISE_REFUSED.variant(
    cause="{peers} supports no coordinator with a `hard` of {hard_ms} ms: install this node's "
    "timing there next, and restart it",
    remedy="",
)
LEFT_OUT: Final = configuration.LEFT_OUT.variant(
    cause="{peers}: no vote, since `quorumdog form --without`; when they run again, `quorumdog "
    "node replace NAME=ADDRESS` gives it back",
    remedy="",
)
NOT_A_MEMBER: Final = configuration.NOT_A_MEMBER.variant(
    cause="this machine is not a cluster member: stop and disable its service, or add it with "
    "`quorumdog node add` on a member",
    remedy="",
)
FILE_OUTDATED: Final = configuration.FILE_OUTDATED.variant(
    cause="the file of this node has other members than the cluster: correct it, then "
    "`quorumdog reload`",
    remedy="",
)

# --- moves

HANDOVER_FAILED: Final = cluster.HANDOVER_FAILED.variant(
    cause="this node remains coordinator, but should hand over ({reason}): {detail}", remedy=""
)
SWITCHOVER_CANCELLED: Final = cluster.HANDOVER_FAILED.variant(
    cause="the switchover was cancelled, and {local} remains coordinator: {detail}", remedy=""
)
SUCCESSOR_FAILED: Final = cluster.HANDOVER_FAILED.variant(
    cause="this node remains coordinator: {peer} {detail}", remedy=""
)
SWITCHOVER_FAILED: Final = cluster.SWITCHOVER_FAILED.variant(
    cause="the planned switchover did not happen: {detail}", remedy=""
)
MOVES_REPEATED: Final = checks.VIP_FLAPPING.variant(
    cause="the coordinator has changed {count} times in quick succession (usual cause: {reason})",
    remedy="",
)
MOVES_DELAYED: Final = checks.VIP_FLAPPING.variant(
    cause="the coordinator has changed {count} times in quick succession, and now stays for at "
    "least {seconds} s (usual cause: {reason})",
    remedy="",
)

# --- two coordinators

YIELDS_TO_RIVAL: Final = cluster.SPLIT_BRAIN.variant(
    cause="{peer} leads too, from term {term}: this node resigns", remedy=""
)
RIVAL_KNOWN: Final = cluster.SPLIT_BRAIN.variant(
    cause="{peer} knows a later coordinator: this node resigns", remedy=""
)
RIVAL_WITHOUT_VOTE: Final = cluster.SPLIT_BRAIN.variant(
    cause="{peer} leads although its vote was removed; this node resigns", remedy=""
)
RIVAL_HOLDS_VIPS: Final = cluster.SPLIT_BRAIN.variant(
    cause="{peer} holds the VIPs too, and must release them", remedy=""
)
RIVAL_RELEASED: Final = cluster.SPLIT_BRAIN.variant(
    cause="{peer} held the VIPs at the same time, and has released them", remedy=""
)

# --- pairs

TWO_NODE_MISMATCH: Final = configuration.TWO_NODE_MISMATCH.variant(
    cause="the two-node mode is not in effect: {detail}", remedy=""
)
GATEWAY_SILENT: Final = vips.GATEWAY_SILENT.variant(
    cause="no gateway answers, so this node cannot hold the VIP without its peer: check that "
    "cluster.gateway is a router on the VIP's network",
    remedy="",
)
VIP_UNSEEN: Final = vips.VIP_UNSEEN.variant(
    cause="{peer} holds the VIP but does not answer this node's ARP or NDP requests, so a "
    "firewall between the nodes would cause two holders: put both on one layer-2 network, "
    "without port isolation",
    remedy="",
)
TAKEOVER_BLOCKED: Final = vips.TAKEOVER_BLOCKED.variant(
    cause="a switch, proxy or host answers for the VIP ({detail}), so the standby would not "
    "take over: turn off ARP suppression or proxy ARP for the VIP",
    remedy="",
)
