"""Builds the node list and the runtime variables in the format of pgpool's watchdog.

Node states are mapped to the numbers and names that `wd_cli` expects (see docs/reference/ipc.md).
As with pgpool, the local node comes first.
"""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from ipc.words import BOOL_VALUE, INT_VALUE
from watchdog.core.status import CoreNodeStatus, CoreStatus
from watchdog.plan.model import MemberPlan, Plan
from watchdog.status.reasons import ReasonCode

CANDIDATE: Final = "candidate"
"""The election phase of a candidate, which pgpool reports as a separate state."""
NUMBERS: Final = {
    "LOADING": 1,
    "WAITING_FOR_QUORUM": 3,
    "COORDINATOR": 4,
    "STANDBY": 7,
    "IN_NW_TROUBLE": 9,
}
NEVER_SEEN: Final = 0
STANDING: Final = 6
STANDBY: Final = 7
NOT_REACHABLE: Final = 8
STOPPED: Final = 10
LOST_NUMBERS: Final = {ReasonCode.NEVER_SEEN: NEVER_SEEN, ReasonCode.STOPPED: STOPPED}
"""Maps the reason why a member is unreachable to its pgpool state number, if that is not LOST."""
STATE_NAMES: Final = {
    0: "DEAD",
    1: "LOADING",
    3: "INITIALIZING",
    4: "LEADER",
    6: "STANDING FOR LEADER",
    7: "STANDBY",
    8: "LOST",
    9: "IN NETWORK TROUBLE",
    10: "SHUTDOWN",
}
"""pgpool's state names. Its clients abort on a name longer than 127 bytes."""
NO_COORDINATOR: Final = "Not Set"
NOT_SET: Final = "Not_Set"
UNKNOWN_ID: Final = -1
MEMBER: Final = 0

Body = dict[str, object]


class PgpoolVariable(NamedTuple):
    kind: int
    value: int


def node_list(
    plan: Plan,
    core: CoreStatus,
    *,
    is_checked: bool,
    node_id: int = UNKNOWN_ID,
    ids: Mapping[str, int] | None = None,
) -> Body:
    """Return pgpool's node list: all nodes, or only the one with `node_id`.

    `is_checked` is true if a health checker has reported to this node. Without `ids`, the nodes are
    numbered in order.
    """
    rows = {row["name"]: row for row in core["nodes"]}
    ids = ids or {member.name: number for number, member in enumerate(plan.node.members)}
    nodes = [
        _node(plan, member, ids[member.name], rows[member.name], core, is_checked=is_checked)
        for member in plan.node.members
    ]
    alive = sum(node["State"] == STANDBY for node in nodes) if core["coordinator"] else 0
    leader = next((m for m in plan.node.members if m.name == core["coordinator"]), None)
    if node_id < 0:
        nodes.sort(key=lambda node: node["NodeName"] != plan.node.name)
    else:
        nodes = [node for node in nodes if node["ID"] == node_id] or [_empty_row()]
    return {
        "RemoteNodeCount": len(plan.node.members) - 1,
        "MemberRemoteNodeCount": len(plan.node.members) - 1,
        "NodesRequireForQuorum": core["quorum"]["need"],
        "QuorumStatus": quorum_status(core),
        "AliveNodeCount": alive,
        "Escalated": int(core["escalated"]),
        "LeaderNodeName": leader.name if leader else NO_COORDINATOR,
        "LeaderHostName": leader.address if leader else NO_COORDINATOR,
        "LeaderReady": int(core["coordinator_ready"]),
        "NodeCount": len(nodes),
        "WatchdogNodes": nodes,
    }


def variable(plan: Plan, core: CoreStatus, name: str) -> PgpoolVariable | None:
    """Return pgpool's runtime variable `name` (case-insensitive), or None if it is unknown."""
    match name.lower():
        case "wdstate":
            own = next(row for row in core["nodes"] if row["name"] == plan.node.name)
            return PgpoolVariable(INT_VALUE, state_number(own, core["phase"]))
        case "quorumstate":
            return PgpoolVariable(INT_VALUE, quorum_status(core))
        case "escalated":
            return PgpoolVariable(BOOL_VALUE, int(core["escalated"]))
        case _:
            return None


def quorum_status(core: CoreStatus) -> int:
    """Return pgpool's quorum status: 1 with a coordinator, -2 without one, -1 without a quorum.

    pgpool's 0 (exactly half) is never returned, because half of the vote weight is not a quorum.
    The node of a pair that has the deciding vote is a quorum alone, and so reports 1.
    """
    if not core["quorum"]["ok"]:
        return -1
    return 1 if core["coordinator"] else -2


def state_number(row: CoreNodeStatus, phase: str) -> int:
    """Return pgpool's state number for a node. `phase` is its election phase, or "" if unknown."""
    if not row["reachable"]:
        return LOST_NUMBERS.get(row["reason_code"], NOT_REACHABLE)
    if phase == CANDIDATE and row["state"] == "STANDBY":
        return STANDING
    return NUMBERS.get(row["state"] or "", NOT_REACHABLE)


def _node(
    plan: Plan,
    member: MemberPlan,
    number: int,
    row: CoreNodeStatus,
    core: CoreStatus,
    *,
    is_checked: bool,
) -> dict[str, Any]:
    is_local = member.name == plan.node.name
    state = state_number(row, core["phase"] if is_local else "")
    return {
        "ID": number,
        "State": state,
        "Membership": MEMBER,
        "MembershipString": "MEMBER",
        "NodeName": member.name,
        "HostName": member.address,
        "StateName": STATE_NAMES[state],
        "DelegateIP": plan.vips[0].address if plan.vips else NOT_SET,
        "WdPort": member.port,
        "PgpoolPort": member.pgpool_port,
        "Priority": row["priority"],
        "LifecheckStarted": int(is_local and is_checked),
        "Witness": int(member.is_witness),
    }


def _empty_row() -> dict[str, Any]:
    """Return the placeholder row that pgpool sends for an unknown node ID."""
    texts = ("MembershipString", "NodeName", "HostName", "StateName", "DelegateIP")
    numbers = {"ID": -1, "State": -1, "Membership": -1, "WdPort": 0, "PgpoolPort": 0, "Witness": 0}
    return {**numbers, "Priority": 0, "LifecheckStarted": 0, **dict.fromkeys(texts, NOT_SET)}
