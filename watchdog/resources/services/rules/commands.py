"""The commands of `quorumdog service`: what each orders, and when it is refused."""

from watchdog.resources.services.rules.payload import OperatorCommand, ServiceRow
from watchdog.resources.services.rules.planner import ServicePlanner


def obey(
    planner: ServicePlanner, action: str, name: str, order: OperatorCommand
) -> tuple[bool, str]:
    """Take a command. Returns whether it was accepted, and the answer for the operator."""
    if action == "fenced":
        why = planner.fencing.confirm(name, planner.facts)
        return not why, why or f"{name} counts as fenced"
    if not planner.lives:
        return False, "a witness has no services; use this command on another node"
    if name not in planner.lives and (name or action != "reset"):
        return False, f"no service is called {name}; the services are: {', '.join(planner.lives)}"
    if action == "restart":
        return _restart(planner, name, order.stamp)
    if action == "reset":
        for one in [name] if name else planner.lives:
            planner.orders.give("reset", one, OperatorCommand(order.stamp))
        return True, f"the failures of {name or 'all services'} are reset"
    if not planner.facts.is_quorum({peer.name for peer in planner.facts.peers}):
        return False, "this node reaches no quorum; use this command on a node that does"
    absent = _about_the_absent(planner)
    if action == "stop":
        planner.orders.give("stop", name, order._replace(value="yes"))
        return (
            True,
            f"{name} stops, and stays stopped until `quorumdog service start {name}`{absent}",
        )
    planner.orders.give("stop", name, OperatorCommand(order.stamp))
    if planner.is_switched_off(planner.lives[name]):
        return True, f"{name} starts when the services that it needs are started, too{absent}"
    return True, f"{name} may run again{absent}"


def unaware(planner: ServicePlanner) -> list[str]:
    """The reachable nodes that do not know all orders yet."""
    return [
        peer.name
        for peer in planner.facts.peers
        if not peer.is_witness
        and any(
            peer.note is None or peer.note.orders.get(key, OperatorCommand()) < order
            for key, order in planner.orders.known.items()
        )
    ]


def _about_the_absent(planner: ServicePlanner) -> str:
    """A warning if a quorum could form without the order, because a witness stores none."""
    facts = planner.facts
    present = {peer.name for peer in facts.peers if not peer.is_witness}
    absent = ", ".join(sorted(facts.servers.keys() - present - {planner.me}))
    if not absent or facts.is_quorum(present):
        return ""
    return (
        f"; warning: the order has not reached {absent}, and a witness does not store it, "
        f"so keep this node running until every node is back"
    )


def _restart(planner: ServicePlanner, name: str, stamp: int) -> tuple[bool, str]:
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
    planner.orders.give("restart", name, OperatorCommand(stamp, node))
    return True, f"{name} restarts on {node}"
