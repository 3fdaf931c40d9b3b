"""The meta attributes that tell an OCF agent about the other instances of its service. No I/O.

Pacemaker calls a service that runs on several nodes a *clone*. The names and their meaning are
those of "Pacemaker Administration", section "Clone Notifications".
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from watchdog.plan.services import ServicePlan

OPERATIONS: Final = ("start", "stop", "promote", "demote")
STATES_BEFORE: Final = {
    "start": "stopped",
    "stop": "running",
    "promote": "running",
    "demote": "promoted",
}
ROLES: Final = {
    "running": "Unpromoted",
    "promoting": "Unpromoted",
    "promoted": "Promoted",
    "demoting": "Promoted",
}
"""The role of an instance in each state in which it is active."""


class CloneEvent(NamedTuple):
    """The subject of a notification: `operation` is about to run, or has run, on `node`."""

    phase: str
    """`pre` or `post`; "" for the operation itself."""
    operation: str
    node: str


def clone_attributes(service: ServicePlan, node: str, nodes: Collection[str]) -> dict[str, object]:
    """Return the meta attributes of the instance on `node`, under their old and new names.

    A service that runs everywhere gets them only if its agent has `notify`. Other agents, such as
    IPaddr2, would change their behaviour.
    """
    if service.where != "promoted" and not service.is_notified:
        return {}
    found: dict[str, object] = {
        "clone": sum(name < node for name in nodes),
        "clone_max": len(nodes),
        "clone_node_max": 1,
        "globally_unique": "false",
        "notify": "true" if service.is_notified else "false",
    }
    if service.where == "promoted":
        ones = "master_max", "master_node_max", "promoted_max", "promoted_node_max"
        found |= {**dict.fromkeys(ones, 1), "promotable": "true"}
    return found


def notify_attributes(
    service: ServicePlan, event: CloneEvent, nodes: Collection[str], states: Mapping[str, str]
) -> dict[str, object]:
    """Return the `notify_*` meta attributes, given the service's `states` on the reachable nodes.

    The lists describe the instances before the operation, even in a `post` notification. The
    exception is `post-promote`, which lists the new role, as version 0.2.0 did. Agents that add
    the `promote` list, as Pacemaker's manual tells them to, get the same result.
    """
    before = "promoted" if event[:2] == ("post", "promote") else STATES_BEFORE[event.operation]
    roles = {name: ROLES.get(state) for name, state in {**states, event.node: before}.items()}
    ordered = sorted(nodes)
    lists = {name: [event.node] if name == event.operation else [] for name in OPERATIONS}
    lists["active"] = [name for name in ordered if roles.get(name)]
    lists["inactive"] = [name for name in ordered if not roles.get(name)]
    if service.where == "promoted":
        for old, role in (("master", "Promoted"), ("slave", "Unpromoted")):
            lists[old] = lists[role.lower()] = [x for x in ordered if roles.get(x) == role]
    found: dict[str, object] = {
        "notify_all_uname": _joined(ordered),
        "notify_available_uname": _joined(name for name in ordered if name in roles),
    }
    for kind, names in lists.items():
        numbers = (sum(other < name for other in ordered) for name in names)
        found[f"notify_{kind}_resource"] = _joined(f"{service.name}:{n}" for n in numbers)
        found[f"notify_{kind}_uname"] = _joined(names)
    del found["notify_inactive_uname"]
    if event.phase:
        found |= {"notify_type": event.phase, "notify_operation": event.operation}
        found |= {"notify_key_type": event.phase, "notify_key_operation": event.operation}
    return found


def _joined(words: Iterable[str]) -> str:
    return " ".join(words) or " "  # Pacemaker passes an empty list as one space
