"""Converts `quorumdog service` commands to and from the format of version 0.2.0.

In that version, the service runners themselves exchange the commands in heartbeats and store them
in `guardian.services`. The current runner does so too, to support old peers, an old node process
and a downgrade.
"""

from collections.abc import Iterable

from watchdog.core.maintenance import FOREVER_MS, RESTART, STOP
from watchdog.core.messages import MaintenanceEntry
from watchdog.resources.services.rules.payload import ElectionState, LegacyOrder, ServicesPayload


def entries_in(payload: ServicesPayload | None) -> list[MaintenanceEntry]:
    """Convert the `service` commands that a peer sent in 0.2.0's format to the current one."""
    entries = []
    for key, (stamp, value, by, reason) in payload.orders.items() if payload else ():
        kind, _, name = key.partition(" ")
        node, for_ms = value if kind == RESTART else "", FOREVER_MS if kind == STOP and value else 0
        entries.append(MaintenanceEntry(kind, name, stamp, node, for_ms, 0, by, reason))
    return entries


def orders_of(entries: Iterable[MaintenanceEntry]) -> dict[str, LegacyOrder]:
    """Convert `service` commands to the format that version 0.2.0 sends and stores."""
    return {
        f"{x.kind} {x.node}": LegacyOrder(x.stamp, "yes" if x.for_ms else x.author, x.by, x.reason)
        for x in entries
    }


def witness_warning(election: ElectionState, me: str) -> str:
    """Return a warning if too few nodes can store a `service` command; 0.2.0 witnesses cannot."""
    storing = {peer.name for peer in election.peers if not peer.is_witness or peer.has_store}
    absent = ", ".join(sorted(election.servers.keys() - storing - {me}))
    if not absent or election.is_quorum(storing):
        return ""
    return (
        f"; warning: the command has not reached {absent}, and a witness stores it only if it and "
        f"this node run version 0.3.0 or later; keep this node running until every node is back"
    )
