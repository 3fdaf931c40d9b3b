"""Checks who wins the first election of a cluster, from the configuration and the machines."""

from typing import Any, Final

from tests.simulation.context import Violation
from tests.simulation.machine import Machine
from tests.simulation.node_process import NodeProcess
from watchdog.core.effects import StateChanged
from watchdog.quorum import Weights
from watchdog.timing.instant import MS, SECOND

World = Any
"""tests.simulation.world.World, which imports this module."""
BEST_WINS: Final = "the best node wins the first election"
IN_TIME: Final = "no election waits too long"
SPREAD_NS: Final = 4 * SECOND
STEP_NS: Final = 20 * MS


class BestNodeWins:
    """The next election is won by the best of `machines`, unless a random fault precedes it."""

    def __init__(self, world: World, machines: list[Machine]) -> None:
        members = {member.name: member for member in world.file.members}
        able = (x for x in machines if x.lifecheck.healthy and not members[x.name].witness)
        self.expected = max(
            able, key=lambda x: (x.lifecheck.check != "unknown", members[x.name].priority)
        )
        self.is_decided = False
        self._faults = world.context.faults
        world.context.watch.changed_state.append(self.saw_change)

    def saw_change(self, process: NodeProcess, change: StateChanged) -> None:
        if change.new != "COORDINATOR" or self.is_decided:
            return
        self.is_decided = True
        if process.name != self.expected.name and not self._faults:
            raise Violation(BEST_WINS, f"{process.name} leads instead of {self.expected.name}")


def staggered_starts(world: World) -> None:
    """A new cluster starts in any order, restarts after a power failure, and then fails over.

    Each time, the preferred node may be unhealthy, never pass its check, or stay off.
    """
    rng, timing, preferred = world.rng, world.mix.timing, world.voters[0]
    weights = Weights({member.name: member.weight for member in world.file.members})
    election_ns = timing.promise_ns + 2 * timing.window_ns + SECOND

    def others(lost: Machine) -> list[Machine]:
        """Return the other machines if they are a quorum."""
        left = [machine for machine in world.voters if machine is not lost]
        return left if weights.has_quorum([machine.name for machine in left]) else []

    def expect_winner(machines: list[Machine], limit_ns: int) -> Machine:
        checker, until_ns = BestNodeWins(world, machines), world.heap.now + limit_ns
        while not checker.is_decided:
            if world.heap.now > until_ns:
                raise Violation(IN_TIME, f"no coordinator within {limit_ns // MS} ms")
            world.advance(STEP_NS)
        world.advance(SPREAD_NS + election_ns)
        return checker.expected

    world.advance(SECOND)  # until then, the world switches its machines on
    for troubles in (("", "", "unchecked", "unhealthy"), ("", "", "unchecked", "off")):
        trouble = rng.choice(troubles)
        for machine in world.voters:
            machine.lose_power()
            machine.lifecheck.check = "up"
        preferred.lifecheck.healthy = trouble != "unhealthy"
        preferred.lifecheck.check = "unknown" if trouble == "unchecked" else "up"
        started = (trouble == "off" and others(preferred)) or world.voters
        delays_ns = [rng.randrange(SPREAD_NS) for _ in started]
        for machine, delay_ns in zip(started, delays_ns, strict=True):
            world.heap.after(delay_ns, machine.power_on)
        wait_ns = 5 * SECOND + timing.promise_ns if trouble in ("unchecked", "off") else 0
        winner = expect_winner(started, max(delays_ns) + election_ns + wait_ns + SECOND)
    if trouble != "off" and others(winner):
        winner.lose_power()
        expect_winner(others(winner), election_ns)
