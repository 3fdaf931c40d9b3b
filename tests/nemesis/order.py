"""Checks the order in which a cluster with PostgreSQL, services and fencing starts and stops. Pure.

A move is: fence, promote, the services with `before_vip`, the VIPs, the other services. A planned
handover stops the services in reverse order, and PostgreSQL after them.

The agents and PostgreSQL append their events to one file, and the observer reports the VIPs. The
observer reads an event later than it happens, so only "before the VIP" is checked by time. For
"after the VIP", the agent records whether its node has the address.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

POOLER: Final = "pgbouncer"
"""The service with `before_vip`."""
APP: Final = "app"
"""The service that starts after the VIPs."""


class Event(NamedTuple):
    """`action`: fenced, fence_failed, promoted, starting, started, stopped, twice or vip."""

    at_ns: int
    node: str
    action: str
    subject: str = ""
    """The service, or the node that was fenced."""
    seen: str = ""
    """What the agent found on its node: see AGENT in pooler.py."""

    def __str__(self) -> str:
        return " ".join(filter(None, self[1:]))


def violations(events: Sequence[Event], holder: str) -> Iterator[str]:
    """Report violations of the start order. `holder` had the VIPs before the first event."""
    move: list[Event] = []
    for event in events:
        node = event.node
        if event.action == "twice":
            yield f"TWO INSTANCES: {event.subject} was started on {node} while it ran elsewhere"
        elif event.action == "starting" and event.seen in {"standby", "no_vip"}:
            yield f"ORDER: {event.subject} was started on {node} too early: {event.seen}"
        elif event.action == "fenced" and event.seen == "primary":
            yield f"ORDER: {node} was promoted before it had fenced {event.subject}"
        elif event.action == "vip":
            if node != holder and not _in_order(move, node):
                before = "; ".join(map(str, move)) or "nothing"
                yield f"ORDER: {node} took the VIPs before promotion or {POOLER}, after: {before}"
            holder, move = node, []
        move.append(event)


def _in_order(move: Sequence[Event], node: str) -> bool:
    """True if the node's last promotion was followed by a start of the pooler."""
    steps = [
        event.action
        for event in move
        if event.node == node and event[2:4] in {("promoted", ""), ("started", POOLER)}
    ]
    return "promoted" in steps and steps[-1] == "started"


def unfenced_promotions(events: Sequence[Event], lost: str) -> Iterator[str]:
    """For a coordinator that left without a RELEASE: nothing may start before it is fenced."""
    for event in events:
        if event.action == "fenced" and event.subject == lost:
            return
        if event.node != lost and event.action in {"promoted", "starting", "vip"}:
            yield f"ORDER: {event} before {lost} was fenced"


def unclean_handover(events: Sequence[Event], old: str) -> Iterator[str]:
    """For a planned handover: both services stop while the old primary still runs."""
    stops = [event for event in events if event.node == old and event.action == "stopped"]
    found = [(event.subject, event.seen) for event in stops[:2]]
    if found != [(APP, "server_up"), (POOLER, "server_up")]:
        yield f"ORDER: {old} must stop {APP}, {POOLER} and then PostgreSQL, but: {found}"
