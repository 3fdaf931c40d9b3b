"""Validates the commands of `quorumdog service`, and turns them into entries of the store."""

from watchdog.core.maintenance import FOREVER_MS, RESET, RESTART, STOP, has_entries
from watchdog.core.messages import MaintenanceEntry
from watchdog.resources.services.rules import legacy_orders
from watchdog.resources.services.rules.payload import ServiceRow
from watchdog.resources.services.rules.planner import ServicePlanner


def execute(
    planner: ServicePlanner, action: str, name: str, wall_ms: int, *, by: str, reason: str
) -> tuple[bool, str]:
    """Execute a command. Return whether it was accepted, and the reply to the operator."""
    if action == "fenced":
        why = planner.fencing.confirm(name, planner.facts)
        return not why, why or f"{name} counts as fenced"
    if not planner.lives:
        return False, "a witness has no services; use this command on another node"
    if name not in planner.lives and (name or action != RESET):
        return False, f"no service is called {name}; the services are: {', '.join(planner.lives)}"
    entry = MaintenanceEntry(action, name, wall_ms, "", 0, 0, "", "")
    if action == RESTART:
        return _restart(planner, name, entry)
    if action == RESET:
        for one in [name] if name else planner.lives:
            planner.orders.give(entry._replace(node=one))
        return True, f"the failures of {name or 'all services'} are reset"
    if not planner.facts.is_quorum({peer.name for peer in planner.facts.peers}):
        return False, "this node reaches no quorum; use this command on a node that does"
    if action == STOP:
        planner.orders.give(entry._replace(for_ms=FOREVER_MS, by=by, reason=reason))
        text = f"{name} stops, and stays stopped until `quorumdog service start {name}`"
    else:
        planner.orders.give(entry._replace(kind=STOP))
        text = f"{name} may run again"
        if planner.is_switched_off(planner.lives[name]):
            text = f"{name} starts when the services that it needs are started, too"
    return True, text + legacy_orders.witness_warning(planner.facts, planner.me)


def unconfirmed(planner: ServicePlanner) -> list[str]:
    """Return the reachable peers that have not confirmed the last command of this node yet."""
    facts, latest = planner.facts, planner.orders.latest
    is_in_store = has_entries(facts.commands, latest)
    return [
        peer.name
        for peer in facts.peers
        if not (
            is_in_store and peer.is_synced
            if peer.has_store
            else peer.is_witness or has_entries(legacy_orders.entries_in(peer.note), latest)
        )
    ]


def _restart(planner: ServicePlanner, name: str, entry: MaintenanceEntry) -> tuple[bool, str]:
    life, facts = planner.lives[name], planner.facts
    if planner.is_switched_off(life):
        return False, f"{name} was stopped by an operator; use `quorumdog service start`"
    node = facts.coordinator if life.is_exclusive else planner.me
    states = {x.name: x.note.rows.get(name, ServiceRow()).state for x in facts.peers if x.note}
    states[planner.me] = life.shown
    if node is None or states.get(node, "unknown") in ("stopped", "unknown"):
        return False, (
            f"{name} does not run, and `quorumdog service` says why; "
            f"after a failure use `quorumdog service reset {name}`"
        )
    planner.orders.give(entry._replace(author=node))
    return True, f"{name} restarts on {node}"
