"""Validates the commands of `quorumdog service`, and records them for replication to all nodes."""

from watchdog.core.maintenance import FOREVER_MS, RESET, RESTART, STOP, has_entries
from watchdog.core.messages import MaintenanceEntry
from watchdog.resources.services.rules import released
from watchdog.resources.services.rules.payload import ServiceRow
from watchdog.resources.services.rules.planner import ServicePlanner


def execute(
    planner: ServicePlanner, action: str, name: str, wall_ms: int, *, by: str, reason: str
) -> tuple[bool, str]:
    """Execute a `quorumdog service` command. Return whether it was accepted, and the reply."""
    if action == "fenced":
        why = planner.fencing.confirm(name, planner.election)
        return not why, why or f"{name} counts as fenced"
    if not planner.services:
        return False, "this node has no services: it is a witness, or has no [service.NAME]"
    if name not in planner.services and (name or action != RESET):
        known = ", ".join(planner.services)
        return False, f"there is no service {name}; the services are: {known}"
    entry = MaintenanceEntry(action, name, wall_ms, "", 0, 0, "", "")
    if action == RESTART:
        return _restart(planner, name, entry)
    if action == RESET:
        for one in [name] if name else planner.services:
            planner.commands.issue(entry._replace(node=one))
        return True, f"the failures of {name or 'all services'} are reset"
    if not planner.election.has_quorum:
        return False, "this node has no quorum; run this command on a node that has"
    if action == "promote":
        why = planner.force(name)
        return not why, why or f"{name} will be promoted on {planner.me}"
    if action == "rejoin":
        why = planner.discard(name)
        return not why, why or f"{name} starts on {planner.me} as a replica"
    if action == STOP:
        planner.commands.issue(entry._replace(for_ms=FOREVER_MS, by=by, reason=reason))
        text = f"{name} stops, and stays stopped until `quorumdog service start {name}`"
    else:
        planner.commands.issue(entry._replace(kind=STOP))
        text = f"{name} may run again"
        if planner.is_disabled(planner.services[name]):
            text = f"{name} starts when the services that it needs are started, too"
        if planner.promotion.is_held(name):
            text += f", but on {planner.me} only after `quorumdog service rejoin {name}`"
    if (peer := planner.election.pair_peer) and not planner.election.peers:
        text += f"; {peer} is unreachable, and does not know of this if it takes over alone"
    return True, text + released.witness_warning(planner.election, planner.me)


def unconfirmed(planner: ServicePlanner) -> list[str]:
    """Return the reachable peers that have not confirmed the last command of this node yet."""
    election, latest = planner.election, planner.commands.latest
    is_in_store = has_entries(election.commands, latest)
    return [
        peer.name
        for peer in election.peers
        if not (
            is_in_store and peer.is_synced
            if peer.has_store
            else peer.is_witness
            or has_entries(peer.payload.commands if peer.payload else (), latest)
        )
    ]


def _restart(planner: ServicePlanner, name: str, entry: MaintenanceEntry) -> tuple[bool, str]:
    service, election = planner.services[name], planner.election
    if planner.is_disabled(service):
        return False, f"{name} was stopped by an operator; use `quorumdog service start`"
    node = election.coordinator if service.is_exclusive else planner.me
    states = {
        x.name: x.payload.rows.get(name, ServiceRow()).state for x in election.peers if x.payload
    }
    states[planner.me] = service.status
    if node is None or states.get(node, "unknown") in ("stopped", "unknown"):
        return False, (
            f"{name} is not running, and `quorumdog service` shows why; "
            f"after a failure use `quorumdog service reset {name}`"
        )
    if states[node] == "promoted" and "running" in states.values() and election.is_paused:
        return False, (
            f"a restart of {name} moves the services to a replica, but the cluster is paused; "
            f"run `quorumdog resume` first"
        )
    planner.commands.issue(entry._replace(author=node))
    return True, f"{name} restarts on {node}"
