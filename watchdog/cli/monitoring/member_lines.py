"""The lines of `quorumdog status` about changes of the members. Usually there are none."""

from collections.abc import Iterator

from watchdog.status.reasons import ReasonCode
from watchdog.status.reply import StatusReply


def is_outside(body: StatusReply) -> bool:
    """Return whether the queried node has been removed from the cluster."""
    return bool(body["membership"] and body["membership"]["standing"] == "removed")


def lines(body: StatusReply) -> Iterator[str]:
    """Yield each unfinished membership change with the action that completes it."""
    membership = body["membership"]
    if not membership:
        return
    if is_outside(body):
        yield (
            f"{body['local']} is no member: it does not vote and never holds a VIP. Stop and "
            "disable its service, or run `quorumdog node add` or `node replace` on a member"
        )
        return
    if body["memory"] == "amnesiac" and any(
        row["reason_code"] is ReasonCode.CLOSED_BY_PEER for row in body["nodes"]
    ):
        yield (
            "if this machine is new in a running cluster, run `quorumdog node add` or `node "
            "replace` on a member. Do not use `quorumdog form` then"
        )
    if membership["changing"]:
        names = ", ".join(seat["name"] for seat in membership["seats"])
        yield f"the members are changing to: {names}"
    for seat in membership["seats"]:
        if seat["joining"]:
            yield f"{seat['name']} is joining: it gets its vote when it runs at {seat['address']}"
    if names := ", ".join(membership["file_differs"]):
        yield (
            f"the file has other members than the cluster on: {names}. `quorumdog check` there "
            "names the differences; correct the file, then `quorumdog reload`"
        )
