"""Checks online membership changes: member lists that can both elect have intersecting quorums.

It counts machines by their addresses, and tries every way to split them into two sides.
"""

from collections.abc import Collection
from functools import lru_cache
from itertools import combinations

from tests.simulation.context import SimulationContext, Violation
from tests.simulation.node_process import NodeProcess
from watchdog.core.effects import HardState
from watchdog.core.members.membership import Membership


def is_majority(addresses: Collection[str], membership: Membership) -> bool:
    """True if these machines have more than half of the votes in each part of the list."""
    for entries in (membership.entries, membership.before):
        votes = [
            s.weight if s.address in addresses else -s.weight for s in entries if not s.joining
        ]
        if entries and sum(votes) <= 0:
            return False
    return True


@lru_cache(maxsize=1024)
def _split(one: Membership, other: Membership) -> tuple[str, ...] | None:
    """Return a quorum of `one` whose complement is a quorum of `other`, or None."""
    every = {entry.address for each in (one, other) for entry in (*each.entries, *each.before)}
    sides = (side for size in range(len(every)) for side in combinations(sorted(every), size))
    split = (s for s in sides if is_majority(s, one) and is_majority(every - set(s), other))
    return next(split, None)


class QuorumsIntersect:
    """Every quorum of a new member list intersects those of all lists that can still elect."""

    def __init__(self, context: SimulationContext, first: Membership) -> None:
        self._stage = context
        self._lists = [first]
        self._newest: dict[str, Membership] = {}
        """Address -> the newest list that the machine has stored."""
        context.watch.saved.append(self._saw_save)
        context.watch.used_list.append(self._saw_list)

    def _saw_save(self, machine, record: HardState) -> None:
        if stored := record.membership:
            self._newest[machine.address] = max(stored, self._newest.get(machine.address, stored))

    def _can_elect(self, membership: Membership) -> bool:
        voting = [a for a in self._stage.index_of if self._newest.get(a, membership) <= membership]
        return is_majority(voting, membership)

    def _saw_list(self, process: NodeProcess, made: Membership) -> None:
        if made in self._lists:
            return
        # A list that is only confirmed makes no new quorum.
        is_new = made[3:] != process.lists[-1][3:]
        for other in self._lists if is_new else ():
            if self._can_elect(other) and (side := _split(made, other)):
                text = f"{side} are a quorum of {made}, and the others of {other}"
                raise Violation("quorums intersect", text)
        self._lists.append(made)
