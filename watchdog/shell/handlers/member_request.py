"""Prepares a membership change from a request and the core's status, without I/O.

The coordinator validates the change again and decides. The checks here answer a dry run, so that a
client does not move the VIPs for a change that would be refused.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from ipc.messages import ChangeMembers
from watchdog.core.members.membership import MemberChange, MemberEntry, Seats, votes_of
from watchdog.core.status import CoreStatus
from watchdog.plan.model import Plan
from watchdog.quorum import Weights
from watchdog.shell.handlers.member_edit import EditError, edited, lines, remarks, table_of


class PreparedChange(NamedTuple):
    """The change for the core, and the fields of the reply (docs/ipc.md)."""

    change: MemberChange
    body: dict[str, object]


def prepare(verb: ChangeMembers, plan: Plan, core: CoreStatus) -> PreparedChange:
    """Validate a membership request against `core`, which is Node.status(). Raises EditError."""
    membership = core["membership"]
    if membership["standing"] in ("leaving", "removed"):
        raise EditError("this machine is not a member of the cluster: run the command on a member")
    _require_coordinator(core)
    base = tuple(MemberEntry(**row) for row in membership["seats"])
    before = table_of(base, plan)
    table = edited(before, verb, plan)
    _require_quorum_of(table.seats, core)
    body: dict[str, object] = {
        "seats": [entry._asdict() for entry in table.seats],
        "lines": lines(table, plan),
        "tie_breaker": table.tie_breaker,
        "tie_breaker_before": before.tie_breaker,
        "remarks": list(remarks(table)),
        "successor": _successor(table.seats, core),
        "earlier_version": membership["earlier_version"],
    }
    return PreparedChange(MemberChange(base, table.seats), body)


def _require_coordinator(core: CoreStatus) -> None:
    if not core["quorum"]["ok"]:
        raise EditError(
            "this node has no quorum, and only a quorum can change the members. Run the command on "
            "a node that has one, or start the missing nodes. If they are permanently lost, see "
            "`quorumdog form --help`"
        )
    if core["coordinator"] is None:
        raise EditError("no coordinator can make the change now: `quorumdog status` shows why")


def _require_quorum_of(seats: Seats, core: CoreStatus) -> None:
    votes = dict(votes_of(seats))
    reachable = {row["name"] for row in core["nodes"] if row["reachable"]}
    if not Weights(votes).has_quorum(reachable):
        unreachable = ", ".join(name for name in votes if name not in reachable)
        raise EditError(
            f"the members that stay would have no quorum, because {unreachable} cannot be reached. "
            f"Start or remove {unreachable} first"
        )


def _successor(seats: Seats, core: CoreStatus) -> str | None:
    """Return the node that must take over before the change, or None if the coordinator stays."""
    staying = {
        entry.name for entry in seats if entry.weight and not (entry.joining or entry.witness)
    }
    if core["coordinator"] in staying:
        return None
    rows = [row for row in core["nodes"] if row["name"] in staying and _may_take_over(row)]
    if not rows:
        raise EditError(
            f"{core['coordinator']} is the coordinator, and no member that stays can take over "
            "now: `quorumdog status` shows why"
        )
    return str(max(rows, key=lambda row: (not row["vetoed"], row["priority"]))["name"])


def _may_take_over(row: Mapping[str, Any]) -> bool:
    return bool(row["reachable"] and (row["eligible"] or row.get("heir")))
