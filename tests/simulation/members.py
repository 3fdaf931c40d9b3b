"""Simulates an operator who adds, removes and replaces nodes while faults are injected.

Removed machines keep running, and files are not corrected. One case is left out, because no node
can notice it (docs/internals/election.md, "Changes without a stop"): a machine that loses its state
gets the file of its last list, and no copy of the state from before that list is put back.
"""

from dataclasses import replace
from random import Random
from typing import Any, Final

from tests.simulation.files import NAMES, PORT, address_of
from tests.simulation.machine import Machine
from tests.simulation.victims import down_ns
from watchdog.core.effects import HardState
from watchdog.core.events import Command
from watchdog.core.members.membership import MemberEntries, MemberEntry, Membership
from watchdog.core.settings import Member
from watchdog.timing.instant import SECOND

World = Any
"""tests.simulation.world.World, which imports this module."""
TROUBLES: Final = ("power loss", "node crash", "node freeze", "symmetric partition", "fsync delay")


def change_ordered(world: World, rng: Random) -> bool:
    """One or two operators submit a membership change. Often a fault interrupts it."""
    running = [machine for machine in world.machines if machine.node is not None]
    for machine in rng.sample(running, min(len(running), rng.choice((1, 1, 2)))):
        if machine.node is not None:  # the first change may have removed and wiped it
            _order(world, machine, rng)
    if rng.random() < 0.4:
        late_ns = rng.randrange(5 * world.mix.timing.beacon_ns)
        world.later(late_ns, world.inject, rng.choice(TROUBLES))
    return bool(running)


def _order(world: World, typed_on: Machine, rng: Random) -> None:
    entries = list(typed_on.node.node.membership.entries)
    what, count = rng.choice(("add", "add", "remove", "replace")), rng.choice((1, 1, 2))
    free = list(range(len(world.machines), len(world.network.up)))
    if what == "add" or len(entries) <= count:
        for _ in range(count):
            entries += _one_more(world, entries, free, rng)
    elif what == "replace" and free:
        at = rng.randrange(len(entries))
        entries[at] = entries[at]._replace(address=address_of(free[0]))
    else:
        for entry in rng.sample(entries, count):
            entries.remove(entry)
    for machine in set_up(world, tuple(entries)):
        world.later(rng.choice((0, down_ns(rng))), machine.power_on)
    typed_on.order_members(tuple(entries))


def _one_more(
    world: World, entries: list[MemberEntry], free: list[int], rng: Random
) -> list[MemberEntry]:
    """A machine that is not a member now, or else a new one; none if there is no room."""
    names = {entry.name for entry in entries}
    if outside := [machine.own_entry for machine in world.machines if machine.name not in names]:
        return [rng.choice(outside)]
    if not free:
        return []
    index, weight = free.pop(0), min(entry.weight for entry in entries)
    return [MemberEntry(NAMES[index], address_of(index), PORT, weight, rng.random() < 0.2)]


def set_up(world: World, entries: MemberEntries) -> list[Machine]:
    """Make the machines of `entries` that do not exist yet, with these members in their files."""
    made = [world.add_machine(s.name) for s in entries if s.address not in world.context.index_of]
    for machine in made:
        write_file(machine, entries)
    return made


def write_file(machine: Machine, entries: MemberEntries) -> None:
    """Give a machine a file with these members. It always has the machine itself."""
    if all(entry.address != machine.address for entry in entries):
        others = [entry for entry in entries if entry.name != machine.name]
        if not others:
            return  # with such a file it would be a cluster of its own
        entries = (*others, machine.own_entry)
    members = tuple(
        Member(entry.name, entry.weight, 100 - 10 * i, entry.witness, i, entry.address, entry.port)
        for i, entry in enumerate(entries)
    )
    machine.file = replace(machine.file, members=members)


class RecoveryOperator:
    """Simulates the operator's recovery steps for machines that have lost their state."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._last: dict[int, Membership] = {}
        self._has_lost = False
        world.context.watch.saved.append(self._saw_save)
        world.context.watch.state_gone.append(self._state_gone)

    def _saw_save(self, machine: Machine, record: HardState) -> None:
        if record.membership is not None and record.membership != self._last.get(machine.index):
            self._last[machine.index] = record.membership
            del machine.disk.node_file.history[:-1]

    def _state_gone(self, machine: Machine, _: str) -> None:
        self._has_lost = True
        if machine.index in self._last:
            write_file(machine, self._last[machine.index].entries)

    def help_after_losses(self, wait_ns: int) -> None:
        """If the healed cluster finds no coordinator: correct files, then `quorumdog form`."""
        world = self._world
        if not (self._has_lost and self._last) or self._is_led_within(wait_ns):
            return
        world.context.excused["an operator helped after a change of members"] += 1
        newest = self._surviving_list()
        for machine in world.machines:
            if machine.durable is None:
                write_file(machine, newest.entries)
                machine.kill_node()
        if not self._is_led_within(wait_ns):
            for machine in world.machines:
                machine.command(Command.FORM)

    def _surviving_list(self) -> Membership:
        """The newest member list, unless it was lost with every disk that had it.

        Members with intact state then accept only their own list, so the operator uses that one.
        """
        newest = max(self._last.values())
        intact = [m for m in self._world.machines if m.durable is not None and m.node is not None]
        lists = [(m.own_entry, m.node.node.membership) for m in intact]
        if any(known.number >= newest.number for _, known in lists):
            return newest
        return max((known for entry, known in lists if entry in newest.entries), default=newest)

    def _is_led_within(self, wait_ns: int) -> bool:
        for _ in range(wait_ns // SECOND):
            if self._world.holder is not None:
                return True
            self._world.advance(SECOND)
        return False
