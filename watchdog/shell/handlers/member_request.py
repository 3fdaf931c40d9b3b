"""Prepares a change of the members from the request and the core's status. Pure.

The coordinator checks the change again, and decides. The checks here let a client refuse a change
before it moves the VIPs for it, and they are the answer to a dry run.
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
    """`core` is Node.status(). Raises EditError."""
    membership = core["membership"]
    if membership["standing"] in ("leaving", "removed"):
        raise EditError("this machine is no member of the cluster: run the command on a member")
    _need_coordinator(core)
    base = tuple(MemberEntry(**row) for row in membership["seats"])
    before = table_of(base, plan)
    table = edited(before, verb, plan)
    _need_quorum_of(table.seats, core)
    body: dict[str, object] = {
        "seats": [seat._asdict() for seat in table.seats],
        "lines": lines(table, plan),
        "tie_breaker": table.tie_breaker,
        "tie_breaker_before": before.tie_breaker,
        "remarks": list(remarks(table)),
        "successor": _successor(table.seats, core),
        "earlier_version": membership["earlier_version"],
    }
    return PreparedChange(MemberChange(base, table.seats), body)


def _need_coordinator(core: CoreStatus) -> None:
    if not core["quorum"]["ok"]:
        raise EditError(
            "this node has no quorum, and only a quorum can change the members. Run the command on "
            "a node that has one, or start the missing nodes. If they are lost for good, see "
            "`quorumdog form --help`"
        )
    if core["coordinator"] is None:
        raise EditError("no coordinator can make the change now: `quorumdog status` says why")


def _need_quorum_of(seats: Seats, core: CoreStatus) -> None:
    votes = dict(votes_of(seats))
    reachable = {row["name"] for row in core["nodes"] if row["reachable"]}
    if not Weights(votes).has_quorum(reachable):
        away = ", ".join(name for name in votes if name not in reachable)
        raise EditError(
            f"the members that stay would have no quorum, because {away} cannot be reached. "
            f"Start or remove {away} first"
        )


def _successor(seats: Seats, core: CoreStatus) -> str | None:
    """The node that must take over first; None if the coordinator stays."""
    staying = {seat.name for seat in seats if seat.weight and not (seat.joining or seat.witness)}
    if core["coordinator"] in staying:
        return None
    rows = [row for row in core["nodes"] if row["name"] in staying and _may_follow(row)]
    if not rows:
        raise EditError(
            f"{core['coordinator']} is the coordinator, and no member that stays can take over "
            "now: `quorumdog status` says why"
        )
    return str(max(rows, key=lambda row: (not row["vetoed"], row["priority"]))["name"])


def _may_follow(row: Mapping[str, Any]) -> bool:
    return bool(row["reachable"] and (row["eligible"] or row.get("heir")))
