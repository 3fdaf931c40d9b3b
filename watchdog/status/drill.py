"""The report of a drill, and the facts with which the nodes take part in one."""

from enum import StrEnum
from typing import Final, TypedDict

DRILL: Final = "drill"
SELF_REPORT: Final = "drill_node"
SERVED: Final = "served"
"""The topics of `DrillFact`, `SelfReport` and `ServedFact`."""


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
    """Published by the node that runs a drill. Every node answers each `round`."""

    id: int
    round: int
    vips: list[str]
    targets: list[str]
    """The ports and URLs that all nodes but the coordinator are to probe at `vips`; and
    `router`, which the coordinator probes."""
    node: str
    """The node that has just passed, or else has the `failure`."""
    failure: NodeFailure | None


class SelfReport(TypedDict):
    """A node's answer to a round. Only the coordinator sends the fields after `results`."""

    id: int
    round: int
    results: dict[str, str]
    """The outcomes of its probes, packed by `probe_facts.pack`."""
    ports: list[int]
    """The TCP ports on which it listens at a VIP."""
    hold_s: float
    """The time within which all its services and checks are monitored once."""
    move_timeout_s: float
    parts: str
    """What it runs, such as `escalation hook, service web`. A witness knows no services."""
    doubt: str
    """A check that does not pass or has no result yet, or the service that `has_failed`."""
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


def failure(node: str | None, text: str, remedy: str) -> DrillFailure:
    return {"node": node, "text": text, "remedy": remedy}


class DrillReport(TypedDict):
    """docs/reference/commands.md describes the fields."""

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
