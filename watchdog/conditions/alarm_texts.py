"""The alarms of the node process, as the affected node words them for its log and its peers.

`quorumdog replay` compares these texts, so rewording one makes older recordings differ.
`status` shows the remedy of the main condition, unless that has the trait OWN_REMEDY.
"""

from typing import Final

from watchdog.conditions import (
    checks,
    cluster,
    configuration,
    external,
    host,
    postgresql,
    vips,
)

SAMPLES: Final = {
    "address": "203.0.113.7",
    "advice": "`quorumdog key save` restores the key",
    "count": 6,
    "detail": "Permission denied",
    "hard_ms": 9000,
    "heading": "the two-node mode is not in effect: ",
    "local": "b",
    "macs": ("02:00:00:00:00:01",),
    "mode": "gateway",
    "own_term": 7,
    "path": "/etc/nftables.conf",
    "peer": "a",
    "peer_mode": "off",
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
    cause="{this_node} cannot de-escalate: {detail}", remedy=""
)
HOOK_FAILED: Final = vips.HOOK_FAILED.variant(
    cause="the escalation hook failed: {detail}", remedy=""
)
TARGETS_SILENT: Final = checks.TARGETS_SILENT.variant(
    cause="{detail}; no eligible node is healthier, so the VIPs stay", remedy=""
)
SELF_TEST_FAILED: Final = host.SELF_TEST_FAILED.variant(cause="{detail}", remedy="")
NOT_READY: Final = vips.CANNOT_ESCALATE.variant(cause="{message}", remedy="")
POSTGRESQL_RESTORED: Final = postgresql.RESTORED.variant(
    cause="choose with `quorumdog takeover` or `quorumdog rejoin` which data to keep", remedy=""
)

# --- addresses

VIP_LINK_DOWN: Final = vips.VIP_LINK_DOWN.variant(cause="{detail}", remedy="")
VIP_CONFLICT: Final = vips.VIP_CONFLICT.variant(
    cause="another machine answers for the VIP: {detail}", remedy=""
)
VIP_ON_SUSPECTS: Final = VIP_CONFLICT.variant(remedy="remove the VIP from {macs}")
PROVIDER_FAILED: Final = external.PROVIDER_FAILED.variant(
    cause="the provider of {address} fails: {detail}", remedy=""
)
EXTERNAL_CONTESTED: Final = external.EXTERNAL_CONTESTED.variant(
    cause="something keeps moving {address} away from {this_node}", remedy=""
)

# --- files

CONFIG_FILE_INVALID: Final = configuration.CONFIG_FILE_INVALID.variant(cause="{detail}", remedy="")
FIREWALL_HAS_GATE: Final = configuration.FIREWALL_FILE_UNSAFE.variant(
    cause="{path} contains quorumdog's tables, so the firewall may not load at the next boot",
    remedy="`quorumdog check` shows how to remove them",
)
KEY_FILE_REFUSED: Final = configuration.KEY_FILE_OUTDATED.variant(
    cause="{detail}", remedy="{advice}"
)
# The node process quotes these two as it receives them, and adds their fields if it has them.
FIREWALL_FILE_UNSAFE: Final = configuration.FIREWALL_FILE_UNSAFE.variant(
    cause="{message}", remedy=""
)
KEY_FILE_UNUSABLE: Final = configuration.KEY_FILE_OUTDATED.variant(cause="{message}", remedy="")
KEY_RETIRED: Final = configuration.KEY_FILE_OUTDATED.variant(
    cause="authkey_file has a retired key, which a start would refuse", remedy="{advice}"
)
KEY_UNKNOWN: Final = configuration.KEY_FILE_OUTDATED.variant(
    cause="authkey_file has a key that the running daemon does not use",
    remedy="if the other nodes use that key, restart the daemon; otherwise {advice}",
    separator=". ",
)

# --- links

PEER_LINK_DOWN: Final = cluster.PEER_LINK_DOWN.variant(cause="{detail}", remedy="")
SECOND_LINK_SUSPENDED: Final = cluster.PEER_LINK_DOWN.variant(
    cause="the first link is down, and no node could take over through the second. To allow a "
    "failover, {this_node} does not use its second link until the first is back",
    remedy="",
)
SUPERSEDED: Final = cluster.DUPLICATE_NODE.variant(
    cause="{this_node} is refused by {peers}, because another instance of {local} (a clone or a "
    "restored snapshot) has connected after it",
    remedy="switch off one of the two. This one rejoins by itself once all nodes report that the "
    "other is gone; otherwise restart quorumdog {here}",
    separator=". ",
)
PEER_DUPLICATED: Final = cluster.DUPLICATE_NODE.variant(
    cause="another instance of {peer} (a clone or a restored snapshot) was seen, so the earlier "
    "one is refused",
    remedy="switch off one of the two; if {peer} does not rejoin within 30 s, restart quorumdog "
    "there",
    separator=". ",
)

# --- members

STATE_ROLLED_BACK: Final = host.STATE_ROLLED_BACK.variant(
    cause="{peer} remembers a newer state of {this_node} than its disk: an old copy was put back",
    remedy="",
)
MEMBERS_DIFFER: Final = configuration.MEMBERS_DIFFER.variant(
    cause="other members or weights in the state of {peers}; {this_node} waits for agreement",
    remedy="",
)
WALL_CLOCKS_DIFFER: Final = cluster.WALL_CLOCKS_DIFFER.variant(
    cause="the wall clock of {peer} differs by {seconds:.1f} s", remedy=""
)
PROMISE_REFUSED: Final = configuration.PROMISE_REFUSED.variant(
    cause="{peers} supports no coordinator with a `hard` of {hard_ms} ms",
    remedy="install {this_node}'s timing there next, and restart it",
    separator=": ",
)
LEFT_OUT: Final = configuration.LEFT_OUT.variant(
    cause="{peers}: no vote, since `quorumdog form --without`",
    remedy="when they run again, `quorumdog node replace NAME=ADDRESS` gives it back",
)
NOT_A_MEMBER: Final = configuration.NOT_A_MEMBER.variant(
    cause="this machine is not a cluster member",
    remedy="stop and disable its service, or add it with `quorumdog node add` on a member",
    separator=": ",
)
FILE_OUTDATED: Final = configuration.FILE_OUTDATED.variant(
    cause="the file of {this_node} has other members than the cluster",
    remedy="correct it, then `quorumdog reload`",
    separator=": ",
)

# --- moves

HANDOVER_FAILED: Final = cluster.HANDOVER_FAILED.variant(
    cause="{this_node} remains coordinator, but should hand over ({reason}): {detail}",
    remedy="{advice}",
)
NO_SUCCESSOR: Final = cluster.HANDOVER_FAILED.variant(
    cause="{this_node} remains coordinator, but should hand over ({reason}): its keeper does not "
    "answer, and no standby is known to have its commits",
    remedy="if the keeper cannot return, stop quorumdog on {this_node}",
    separator=". ",
)
SWITCHOVER_CANCELLED: Final = cluster.HANDOVER_FAILED.variant(
    cause="the switchover was cancelled, and {local} remains coordinator: {detail}",
    remedy="{advice}",
)
SUCCESSOR_FAILED: Final = cluster.HANDOVER_FAILED.variant(
    cause="{this_node} remains coordinator: {peer} {detail}", remedy=""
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
VERDICTS_REPEATED: Final = checks.VERDICTS_WANDER.variant(cause=MOVES_REPEATED.cause, remedy="")
VERDICTS_DELAYED: Final = checks.VERDICTS_WANDER.variant(cause=MOVES_DELAYED.cause, remedy="")
FAILBACKS_FAILED: Final = checks.VIP_FLAPPING.variant(
    cause="{count} failbacks in a row failed, the last one to {peer} ({reason}); each doubles "
    "the delay",
    remedy="",
)

# --- two coordinators

YIELDS_TO_RIVAL: Final = cluster.SPLIT_BRAIN.variant(
    cause="{peer} leads too, from term {term}: {this_node} resigns", remedy=""
)
RIVAL_KNOWN: Final = cluster.SPLIT_BRAIN.variant(
    cause="{peer} knows a later coordinator: {this_node} resigns", remedy=""
)
RIVAL_WITHOUT_VOTE: Final = cluster.SPLIT_BRAIN.variant(
    cause="{peer} leads although its vote was removed; {this_node} resigns", remedy=""
)
RIVAL_HOLDS_VIPS: Final = cluster.SPLIT_BRAIN.variant(
    cause="{peer} holds the VIPs too, and must release them", remedy=""
)
RIVAL_RELEASED: Final = cluster.SPLIT_BRAIN.variant(
    cause="{peer} held the VIPs at the same time, and has released them", remedy=""
)

# --- pairs

NOT_IN_EFFECT: Final = "the two-node mode is not in effect: "
"""The `heading` in an alarm. `status` also shows these texts after a heading of its own."""
PEER_LACKS_MODE: Final = configuration.TWO_NODE_MISMATCH.variant(
    cause="{heading}{peer} runs a release without two_node",
    remedy="upgrade it, and give it the same file",
    separator=". ",
)
MODES_DIFFER: Final = configuration.TWO_NODE_MISMATCH.variant(
    cause='{heading}two_node is "{mode}" {here}, but "{peer_mode}" on {peer}',
    remedy="give both nodes the same file, and run `quorumdog reload` on each",
    separator=". ",
)
GATEWAY_SILENT: Final = vips.GATEWAY_SILENT.variant(
    cause="no gateway answers, so {this_node} cannot hold the VIP without its peer",
    remedy="check that cluster.gateway is a router on the VIP's network",
    separator=": ",
)
VIP_UNSEEN: Final = vips.VIP_UNSEEN.variant(
    cause="{peer} holds the VIP but does not answer {this_node}'s ARP or NDP requests, so a "
    "firewall between the nodes would cause two holders",
    remedy="put both on one layer-2 network, without port isolation",
    separator=": ",
)
TAKEOVER_BLOCKED: Final = vips.TAKEOVER_BLOCKED.variant(
    cause="a switch, proxy or host answers for the VIP ({detail}), so the standby would not "
    "take over",
    remedy="turn off ARP suppression or proxy ARP for the VIP",
    separator=": ",
)
