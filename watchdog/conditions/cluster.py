"""The conditions of the election, of the quorum and of the links between the members."""

from typing import Final

from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.model import OWN_MESSAGE, SEE_LOG, Condition, Impact, Trait
from watchdog.conditions.postgresql_codes import PostgresqlCode

TITLE: Final = "Election and quorum"
SAMPLES: Final = {
    "absent": ("b", "c"),
    "address": "192.0.2.10",
    "advice": "if b is off, take over with: quorumdog form --without b",
    "coordinator": "a",
    "difference": "its key differs",
    "error": "connection refused",
    "have": 1,
    "local": "a",
    "need": 2,
    "peer": "c",
    "peers": ("b", "c"),
    "port": 9000,
    "reason": "its daemon is stopping",
    "reasons": "b, c: not running",
    "stale": "b",
    "state": "LOADING",
    "uplink": "eth0 has no carrier",
    "waiting": "waiting for b: it may still hold the VIPs",
    "winner": "b",
}


NO_COORDINATOR: Final = Condition(
    Code.NO_COORDINATOR,
    Severity.OUTAGE,
    Impact.FAILOVER,
    blocks_switchover=False,
    meaning="This node knows no coordinator, so probably no node holds the VIPs. A node without a "
    "quorum cannot tell whether the others are serving without it.",
    confirm="Run `quorumdog status` on each node, and compare the first lines.",
    cause="no node is the coordinator, because the election has not finished",
    remedy="run `quorumdog why`",
    traits=Trait.DETAILED,
)
COORDINATOR_UNKNOWN: Final = NO_COORDINATOR.variant(
    severity=Severity.PROBLEM, cause="no node is the coordinator", remedy="", traits=Trait.NONE
)
QUORUM_UNKNOWN: Final = COORDINATOR_UNKNOWN.variant(cause="this node has no quorum")
COORDINATOR_UNCONFIRMED: Final = NO_COORDINATOR.variant(
    cause="{peer} claims to be the coordinator, but {local} cannot confirm it",
    remedy="try again in a moment, or run `quorumdog status` on {peer}",
    repair="",
)
ONLY_DRAINED_LEFT: Final = NO_COORDINATOR.variant(
    cause="no node is the coordinator, because {peer} is drained and no other node can take over",
    remedy="if {peer} can serve, run `quorumdog drain {peer} --cancel`",
)
PRIMARY_NOWHERE: Final = NO_COORDINATOR.variant(
    cause="no node is the coordinator, because PostgreSQL has no primary ({reasons})",
    remedy="bring the last primary back, or see `quorumdog takeover --help`",
    explains=(Code.NOT_FOLLOWING,),
)
DATABASE_NOWHERE: Final = NO_COORDINATOR.variant(
    cause="no node is the coordinator, because no reachable node has a prepared PostgreSQL "
    "database",
    remedy="start the node that has it, or run `quorumdog postgresql prepare` there",
    explains=(Code.NOT_FOLLOWING, PostgresqlCode.NOT_PREPARED),
)
SERVICE_NOWHERE: Final = NO_COORDINATOR.variant(
    cause="no node is the coordinator, because the service that the VIPs follow runs nowhere "
    "({reasons})",
    remedy="start or promote that service on one node",
)
ONLY_WITNESSES_LEFT: Final = NO_COORDINATOR.variant(
    cause="no node is the coordinator, because only witnesses are reachable", remedy=""
)
NOBODY_HEALTHY: Final = NO_COORDINATOR.variant(
    cause="no node is the coordinator, because a check fails on every reachable node that "
    "could lead",
    remedy="",
)
NOBODY_ELIGIBLE: Final = NO_COORDINATOR.variant(
    cause="no node is the coordinator, because {peers} cannot take over", remedy=""
)
QUORUM_LOST: Final = NO_COORDINATOR.variant(
    cause="{local} has no quorum, with {have} of the {need} votes it needs",
    remedy="",
    explains=(Code.UNSETTLED,),
)
PEERS_ABSENT: Final = QUORUM_LOST.variant(
    remedy="bring {absent:or} back; if the missing nodes are permanently down, see `quorumdog form "
    "--help`"
)
ISOLATED: Final = QUORUM_LOST.variant(
    cause="{local} has no quorum, with {have} of the {need} votes it needs: it reaches no other "
    "node, so they are down or are serving without it",
    remedy="check the network of {local}, and run `quorumdog status` on another node; if the "
    "missing nodes are permanently down, see `quorumdog form --help`",
    repair="",
)
CLOSED_BY_PEERS: Final = QUORUM_LOST.variant(
    remedy="if peers keep closing the connection after a clone of this node ran, restart it"
)
NO_NETWORK: Final = NO_COORDINATOR.variant(
    cause="{local} has no network: {uplink}",
    remedy="check `ip address` on {local}",
    explains=(Code.UNSETTLED, Code.CANNOT_VOTE, Code.UNREACHABLE),
)
PAIR_WAITING: Final = QUORUM_LOST.variant(
    cause="{local} has no quorum, and is {waiting}", remedy="{advice}"
)
PAIR_PEER_SERVING: Final = PAIR_WAITING.variant(severity=Severity.PROBLEM)
AWAITING_PEERS: Final = NO_COORDINATOR.variant(
    cause="{local} cannot vote until it has heard from {peers}",
    remedy="",
    explains=(Code.UNSETTLED, Code.CANNOT_VOTE),
)
AWAITING_WITHOUT_NETWORK: Final = AWAITING_PEERS.variant(remedy="{advice}")
AWAITING_FIRST_MEETING: Final = AWAITING_PEERS.variant(
    remedy="a new node of a pair must meet its peer once; if {peer} is off and will be for a "
    "while, run `quorumdog form --without {peer}`, and once it runs, `quorumdog node replace "
    "{peer}={address}`"
)
AWAITING_FORMATION: Final = AWAITING_PEERS.variant(
    remedy="to start a new cluster now, run `quorumdog form`; to join, `quorumdog node add`"
)
AWAITING_STATE: Final = AWAITING_PEERS.variant(remedy="start quorumdog on those nodes")
AWAITING_AGREEMENT: Final = AWAITING_PEERS.variant(
    remedy="while none of them has accepted the change, restore the old file to cancel it; "
    "if one has lost its state, see docs/changes.md#change-the-members-with-a-restart"
)

NO_QUORUM: Final = Condition(
    Code.NO_QUORUM,
    Severity.NOTE,
    Impact.FAILOVER,
    blocks_switchover=False,
    meaning="If the coordinator failed, the remaining members would have too few votes to elect "
    "another.",
    confirm="`quorumdog status --verbose` shows the votes that are present and needed.",
    cause="the other members have no quorum without {coordinator}",
    remedy="add a witness with `quorumdog node add`",
)
NO_QUORUM_DURING_CHANGE: Final = NO_QUORUM.variant(
    remedy="wait until the change of the members is complete"
)
VOTES_REVOKED: Final = NO_QUORUM.variant(
    remedy="restore the vote of {peers:and} with `quorumdog node replace`"
)
PAIR_WITHOUT_MODE: Final = NO_QUORUM.variant(
    remedy="add a witness with `quorumdog node add`, or set two_node (docs/two-node.md)"
)
PAIR_MODE_PENDING: Final = NO_QUORUM.variant(
    remedy="add a witness with `quorumdog node add`, or put two_node into effect (docs/two-node.md)"
)
QUORUM_OUT_OF_REACH: Final = NO_QUORUM.variant(
    cause="the other members do not reach a quorum without {coordinator}",
    remedy="run `quorumdog status` on each of them",
    repair="",
)

NO_OTHER_MEMBER: Final = Condition(
    Code.NO_OTHER_MEMBER,
    Severity.NOTE,
    Impact.FAILOVER,
    blocks_switchover=False,
    meaning="The cluster has one node, or all its other nodes are witnesses.",
    confirm="`quorumdog status` lists the members.",
    cause="{coordinator} is the only member that can be coordinator",
    remedy="add one with `quorumdog node add`",
)

OPERATOR_NEEDED: Final = Condition(
    Code.OPERATOR_NEEDED,
    Severity.NOTE,
    Impact.NONE,
    blocks_switchover=False,
    meaning='With `two_node = "manual"`, the standby cannot tell a dead coordinator from a broken '
    "link, and then waits for your command (docs/two-node.md).",
    confirm="`quorumdog status --verbose` shows the two-node mode.",
    cause="{peer} takes over by itself, unless {coordinator} fails silently",
    remedy="if {coordinator} is off: `quorumdog form --without {coordinator}` on {peer}",
)

UNREADY_PREFERRED: Final = Condition(
    Code.UNREADY_PREFERRED,
    Severity.NOTE,
    Impact.FAILOVER,
    blocks_switchover=False,
    meaning="One standby is ready, but the election would prefer another that could not serve.",
    confirm="`quorumdog status` lists the problems of the preferred node.",
    cause="{peer} is ready, but a failover would choose {winner}",
    remedy="until {winner} is repaired, run `quorumdog drain {winner}`",
)

UNREACHABLE: Final = Condition(
    Code.UNREACHABLE,
    Severity.PROBLEM,
    Impact.VOTE,
    blocks_switchover=True,
    meaning="A member's daemon is stopped, its machine or network is down, or it has another key, "
    "cluster name or member list. Another failure may lose the quorum.",
    confirm="Run `systemctl status quorumdog` and `quorumdog status` on that node. If it runs, "
    "check that the firewalls allow the cluster port over TCP and UDP. If its machine is lost, "
    "replace it (docs/changes.md#replace-a-dead-node).",
    cause="{node} is not reachable",
    remedy="start quorumdog on {node}, or check the network and the firewall at both ends",
    traits=Trait.NO_WAL_POSITION,
)
CONNECTION_FAILED: Final = UNREACHABLE.variant(
    impact=Impact.NONE,
    blocks_switchover=False,
    cause="{node} is not reachable{error:?}",
    traits=Trait.DETAILED,
)
PEER_INCOMPATIBLE: Final = CONNECTION_FAILED.variant(
    cause="{node} is running, but cannot work with {local}: {difference}",
    remedy='correct that difference (docs/runbook.md, "A node does not join")',
)
PEER_SEPARATED: Final = CONNECTION_FAILED.variant(
    cause="{node} and {local} run as separate clusters, after `quorumdog form --without` on both "
    "sides of a partition",
    remedy="back up the data of both sides, then reset the election state of one "
    "(docs/reference/operations.md#both-sides-of-a-partition-continued)",
)
PEER_HAS_OTHER_KEY: Final = PEER_INCOMPATIBLE.variant(
    remedy="run `quorumdog key save` on a working node, copy its key file to {stale}, and restart "
    "quorumdog there"
)

LINK_DOWN: Final = Condition(
    Code.LINK_DOWN,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=True,
    meaning="Two running members cannot reach each other, so neither could vote for the other.",
    confirm="Run `quorumdog status --verbose` on both, and try the cluster port over TCP and UDP.",
    cause="{peers:and} cannot reach each other",
    remedy="check the routes between them, and open the cluster port for both TCP and UDP",
    explains=(Code.ONE_WAY_LINK,),
)
STANDBY_LINK_DOWN: Final = LINK_DOWN.variant(impact=Impact.LEAD)
TCP_LINK_DOWN: Final = STANDBY_LINK_DOWN.variant(
    cause="the state of {node} is unknown: its UDP heartbeats reach {local}, but TCP does not",
    remedy="open TCP port {port} between {local} and {node}",
    traits=Trait.DETAILED,
)

ONE_WAY_LINK: Final = Condition(
    Code.ONE_WAY_LINK,
    Severity.WARNING,
    Impact.NONE,
    blocks_switchover=False,
    meaning="A peer's messages arrive, but the messages to it do not.",
    confirm="`quorumdog status` on that peer shows this node as unreachable.",
    cause="{node} reaches {local}, but receives nothing from it",
    remedy="check the firewall of {node}",
)

PEER_LINK_DOWN: Final = Condition(
    Code.PEER_LINK_DOWN,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="One of two redundant links has failed for 2 s, or for twice `reach` if that is "
    "longer (docs/operations.md#redundant-links).",
    confirm="`quorumdog status --verbose` shows each link. Compare `second_address` with `ip "
    "address`.",
    cause=OWN_MESSAGE,
    remedy="check the cable and the firewall of that link",
    traits=Trait.OWN_REMEDY,
)

CANNOT_VOTE: Final = Condition(
    Code.CANNOT_VOTE,
    Severity.PROBLEM,
    Impact.VOTE,
    blocks_switchover=True,
    meaning="The node is reachable, but it is starting, stopping, recovering its state, or "
    "without a network.",
    confirm="Run `quorumdog status` on that node.",
    cause="{node} cannot vote: {reason}",
    remedy=SEE_LOG,
    explains=(Code.UNSETTLED, Code.STARTING),
)
LOADING: Final = CANNOT_VOTE.variant(
    cause="{node} cannot vote: it is starting, or recovering its election state"
)
NETWORK_UNUSABLE: Final = CANNOT_VOTE.variant(
    cause="{node} cannot vote: its cluster address or interface is unusable"
)

UNSETTLED: Final = Condition(
    Code.UNSETTLED,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The node is not yet a working standby or coordinator. That is normal for a moment "
    "after a start or during an election.",
    confirm="Run `quorumdog status` on that node a few seconds later.",
    cause="{node} is in state {state}",
    remedy=SEE_LOG,
)
RECOVERING_STATE: Final = UNSETTLED.variant(
    cause="{node} is recovering its election state from the other nodes",
    remedy="make sure that they run",
)
REACHES_NO_QUORUM: Final = UNSETTLED.variant(
    impact=Impact.LEAD,
    blocks_switchover=True,
    cause="{node} reaches too few members for a quorum",
    remedy="check the routes and firewalls between them",
)

INELIGIBLE: Final = Condition(
    Code.INELIGIBLE,
    Severity.WARNING,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="The node votes, but cannot become the coordinator now.",
    confirm="`quorumdog status --json` has its `reason_code`, which `quorumdog explain` accepts.",
    cause="{node} is not eligible: {reason}",
    remedy=SEE_LOG,
)
JUST_RECOVERED: Final = INELIGIBLE.variant(remedy="wait a second")
STILL_RELEASING: Final = INELIGIBLE.variant(
    cause="{node} is not eligible: it is still releasing the VIPs"
)

DRAINED: Final = Condition(
    Code.DRAINED,
    Severity.NOTE,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="An operator has excluded the node from leading. It still votes, and its other "
    "problems are not listed.",
    confirm="`quorumdog status` shows who drained it, and until when.",
    cause="{node} is drained",
    remedy="when the work is done, run `quorumdog drain {node} --cancel`",
)

HANDOVER_FAILED: Final = Condition(
    Code.HANDOVER_FAILED,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The coordinator could not hand over: its resources did not stop cleanly, or no "
    "successor was ready. The next attempt, a step-down or the node's recovery clears the "
    "alarm.",
    confirm="`quorumdog switchover --dry-run` shows the current obstacle.",
    cause=OWN_MESSAGE,
    remedy="correct that, then run `quorumdog switchover`",
    repair="",
    traits=Trait.OWN_REMEDY | Trait.EXPIRES,
)

SWITCHOVER_FAILED: Final = Condition(
    Code.SWITCHOVER_FAILED,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The target of a scheduled switchover was not ready within a minute.",
    confirm="`quorumdog switchover --dry-run` shows the current obstacle.",
    cause=OWN_MESSAGE,
    remedy="correct that, then run `quorumdog switchover`",
    repair="",
    traits=Trait.OWN_REMEDY | Trait.EXPIRES,
)

SPLIT_BRAIN: Final = Condition(
    Code.SPLIT_BRAIN,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="Two nodes were coordinator at once. When they meet, the earlier one steps down. "
    "Outside a pair, the cause is a paused virtual machine or a restored image. Otherwise report "
    "it as a bug, with both logs.",
    confirm="Compare `ip address` on all nodes. `quorumdog history` shows when each held the VIPs.",
    cause=OWN_MESSAGE,
    remedy="run `quorumdog why`, and check the data of both nodes",
    traits=Trait.OWN_REMEDY | Trait.EXPIRES,
)

DUPLICATE_NODE: Final = Condition(
    Code.DUPLICATE_NODE,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="Two instances of one node have connected "
    "(docs/operations.md#backups-snapshots-and-clones). The alarm clears 12 s after the last sign "
    "of that, or when the refused instance restarts.",
    confirm="Look for a cloned or restored machine with the same node name.",
    cause=OWN_MESSAGE,
    remedy="switch off the clone",
    traits=Trait.OWN_REMEDY,
)

WALL_CLOCKS_DIFFER: Final = Condition(
    Code.WALL_CLOCKS_DIFFER,
    Severity.PROBLEM,
    Impact.NONE,
    blocks_switchover=False,
    meaning="A peer's clock is over 2 s off. That affects the numbering of new terms, but no "
    "lease.",
    confirm="Compare `timedatectl` on both nodes.",
    cause=OWN_MESSAGE,
    remedy="check NTP on both nodes",
    traits=Trait.OWN_REMEDY | Trait.EXPIRES,
)
