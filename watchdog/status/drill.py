"""The data of `quorumdog drill`, which switches over to each standby to prove that it can serve.

`DrillReport` is the result for the operator. The nodes coordinate a drill with facts: small records
that each one publishes to its peers under a topic name (see facts.py).
"""

from enum import StrEnum
from typing import Final, NotRequired, TypedDict

from watchdog.status.reply import StatusReply

DRILL: Final = "drill"
SELF_REPORT: Final = "drill_node"
SERVED: Final = "served"
"""The topic names under which a node publishes `DrillFact`, `SelfReport` and `ServedFact`."""
PROVEN_S: Final = 10.0
"""How long a coordinator must be ready without an outage to count as having served."""
SCHEDULE_MARGIN_S: Final = 600
RETEST_S: Final = 15.0


class DrillResult(StrEnum):
    PLANNED = "planned"
    RUNNING = "running"
    PASSED = "passed"
    FAILED = "failed"
    INTERRUPTED = "interrupted"
    REFUSED = "refused"


class NodeFailure(TypedDict):
    """Why a node failed a drill, and the `ports` that it did not serve."""

    cause: str
    remedy: str
    ports: list[int]


class DrillFact(TypedDict):
    """A request to all nodes, published by the one that runs a drill.

    Each node answers every new `round` number with a `SelfReport`.
    """

    id: int
    round: int
    vips: list[str]
    targets: list[str]
    """The ports and URLs that the other nodes are to probe at the coordinator's `vips`.

    The special target `router` is probed by the coordinator itself.
    """
    node: str
    """The node that was tested last. It has passed, unless `failure` is set."""
    failure: NodeFailure | None
    retest: bool
    """Whether the nodes are to repeat their self-tests, and to answer with only the result."""


INCOMPLETE: Final = "incomplete"
"""The keeper's reply to a retest if the server could restart, but a probe had no result."""


class Retest(TypedDict):
    is_complete: bool
    objection: str
    """Why the node's server must not be stopped, with the remedy."""


def unproven_start(why: str) -> str:
    """Return the objection for a server whose test had no result."""
    return (
        f"cannot tell whether the server could restart ({why[:150]}); correct that and try again, "
        "or accept the risk and use `quorumdog switchover`"
    )


class SelfReport(TypedDict):
    """A node's answer to a `DrillFact`. Only the coordinator sends the fields after `results`."""

    id: int
    round: int
    retest: Retest | None
    results: dict[str, str]
    """The results of this node's probes of the drill's targets, encoded by `probe_facts.pack`."""
    ports: list[int]
    """The TCP ports on which the coordinator accepts connections to a VIP."""
    udp_ports: list[int] | None
    """The UDP ports on which it receives at a VIP; None if they are not known."""
    forwards: bool
    has_fence: bool
    hold_s: float
    """How long the coordinator needs to run each service monitor and health check at least once."""
    move_timeout_s: float
    parts: str
    """What the node runs, as text such as `escalation hook, service web`.

    It is sent because the drill may run on a witness, which knows no services.
    """
    doubt: str
    """Describes a health check of the coordinator that is failing or has no result yet.

    If `has_failed` is set, this describes a failed service instead.
    """
    has_failed: bool


class ServedFact(TypedDict):
    is_serving: bool
    times: dict[str, int]
    """The Unix time at which each node was last seen to begin or to stop serving."""
    failure: NodeFailure | None


DrillMove = TypedDict(
    "DrillMove",
    {
        "from": str,
        "to": str,
        "ok": bool | None,
        "outage_s": float | None,
        "held_s": float,
        "verified": list[str],
    },
)


class DrillFailure(TypedDict):
    node: str | None
    text: str
    remedy: str
    detail: NotRequired[str]
    """`text` for a sentence that already names the node. Reports omit it, and `repair`."""
    repair: NotRequired[str]
    """What replaces `remedy` once the drill has moved the service away; "" for no advice."""


def failure(node: str | None, text: str, remedy: str) -> DrillFailure:
    return {"node": node, "text": text, "remedy": remedy}


def interference(body: StatusReply, origin: str | None) -> DrillFailure | None:
    """Return planned work that a drill would disturb, or that would keep it from returning."""
    for work in body["planned_work"]:
        if work["kind"] == "pause":
            text = "the cluster is paused, so it would not recover by itself from a failed move"
            return failure(None, text, "run `quorumdog resume` first")
        if work["kind"] == "drain" and work["node"] == origin:
            return failure(origin, f"{origin} is drained", "wait until it has handed over")
        if work["kind"] == "switchover" and (work["left_s"] or 0) < SCHEDULE_MARGIN_S:
            text = f"a switchover is scheduled within {SCHEDULE_MARGIN_S // 60} minutes"
            return failure(None, text, "wait for it, or run `quorumdog switchover --cancel`")
    return None


class DrillReport(TypedDict):
    """The progress or result of a drill, as `--json` prints it (docs/reference/commands.md)."""

    id: int
    result: str
    route: list[str]
    moves: list[DrillMove]
    failure: DrillFailure | None
    coordinator: str | None
    serving: bool | None
    not_verified: list[str]
    progress: list[str]
    test: int
