"""Adds the dependencies between the services' systemd units to the configured start order.

A drop-in keeps each unit from starting before quorumdog starts its service. So a service must come
after the services whose units it requires. If units start and stop each other, no such order
exists. Their services are then *partners*: they start and stop together, after everything that any
of them needs. A configured `after` is never overruled, except between partners, whose units systemd
orders.
"""

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import replace

from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.systemd import UnitLinks


class UnitOrder:
    """Reorders the services `plans` so that the dependencies of their systemd units are met.

    `plans` is in the configured start order. `links` has the unit dependencies of each service that
    has a unit.
    """

    def __init__(self, plans: Sequence[ServicePlan], links: Mapping[str, UnitLinks]) -> None:
        self.links = links
        self.conflicts: list[tuple[str, str]] = []
        """The pairs (service, other service) in which the first requires the unit of the second,
        but the configured `after` or `where` makes that impossible."""
        self._plans = {plan.name: plan for plan in plans}
        self._after = {plan.name: list(plan.after) for plan in plans}
        self._groups = {plan.name: [plan.name] for plan in plans}
        for group in self._bound_groups():
            self._groups |= dict.fromkeys(group, group)
            if group[0] in self._all_needs(group[0]):  # another service has to start in between
                self._groups |= {name: [name] for name in group}
        for name, other in itertools.permutations(links, 2):
            if other not in self._groups[name] and self._requires(name, other):
                self._add_dependency(name, other)
        self.plans = self._ordered()
        """The services in their new start order, with the additional `after` and `before_vip`."""

    def partners(self, name: str) -> list[str]:
        return [other for other in self._groups.get(name, ()) if other != name]

    def foreign(self, name: str) -> set[str]:
        """Return the units that the service `name` must leave to other services."""
        unit = self.links[name].unit
        others = (x for other, x in self.links.items() if other not in self._groups[name])
        return {one for x in others for one in ([x.unit] if unit in x.owned else x.owned)}

    def _requires(self, name: str, other: str) -> bool:
        own, theirs = self.links[name], self.links[other]
        return theirs.unit in own.required or not own.required.isdisjoint(theirs.owned - own.owned)

    def _bound_groups(self) -> list[list[str]]:
        groups = {name: {name} for name in self.links}
        for one, other in itertools.combinations(self.links, 2):
            if self._are_bound(one, other):
                merged = groups[one] | groups[other]
                groups |= dict.fromkeys(merged, merged)
        return [[name for name in self._plans if name in x] for x in groups.values() if len(x) > 1]

    def _are_bound(self, one: str, other: str) -> bool:
        places = {self._plans[name].where for name in (one, other)}
        is_shared = not self.links[one].owned.isdisjoint(self.links[other].owned)
        if not is_shared or places not in ({"coordinator"}, {"everywhere"}):
            return False
        return not self._can_follow(one, other) and not self._can_follow(other, one)

    def _can_follow(self, part: str, whole: str) -> bool:
        """Return True if the service `part` can be started separately, after the service `whole`.

        The unit of `whole` must want that of `part` without requiring it, and `after` must put
        `part` later.
        """
        links = self.links[whole]
        is_optional = self.links[part].unit in links.owned - links.required
        return is_optional and whole in self._all_needs(part)

    def _add_dependency(self, name: str, other: str) -> None:
        where, theirs = self._plans[name].where, self._plans[other].where
        if name in self._all_needs(other) or where != theirs == "coordinator":
            if theirs == "coordinator":  # no other unit needs a permit
                self.conflicts.append((name, other))
        elif theirs != "promoted":  # `after` would wait for the promotion
            self._after[name].append(other)

    def _needs(self, name: str) -> list[str]:
        group = self._groups[name]
        direct = (other for one in group for other in self._after[one] if other not in group)
        return list(dict.fromkeys(one for other in direct for one in self._groups[other]))

    def _all_needs(self, name: str) -> list[str]:
        found = self._needs(name)
        for one in found:  # the list grows during the loop
            found.extend([other for other in self._needs(one) if other not in found])
        return found

    def _ordered(self) -> list[ServicePlan]:
        plans, groups = self._plans, self._groups
        first = [name for name, plan in plans.items() if plan.before_vip]
        needed = (one for name in first for one in (*groups[name], *self._all_needs(name)))
        early = {*first, *(name for name in needed if plans[name].where != "everywhere")}
        # Partners take the place of the last one, which may rely on the configured order.
        waiting = [name for name in plans if name == groups[name][-1]]
        waiting.sort(key=lambda name: plans[name].where != "everywhere" and name not in early)
        order: list[str] = []
        while waiting:
            ready = next(name for name in waiting if set(self._needs(name)) <= set(order))
            waiting.remove(ready)
            order += groups[ready]
        return [
            replace(plans[x], after=tuple(self._needs(x)), before_vip=x in early) for x in order
        ]
