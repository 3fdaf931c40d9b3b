"""Liveness of a pair that takes over by itself, so that either node alone is a quorum."""

from tests.simulation.liveness.world import LivenessWorld
from tests.simulation.machine import Machine
from tests.simulation.pairs.fence_device import TIMEOUT_NS
from tests.simulation.pairs.world import PairWorld
from watchdog.timing.instant import SECOND


class PairLivenessWorld(LivenessWorld, PairWorld):
    @property
    def workload_ns(self) -> int:
        """The takeover window, or the fence delay and two calls of the fence agent."""
        return 2 * self.slowest.promise_ns + SECOND + 2 * TIMEOUT_NS

    def _draw_quorum(self) -> list[Machine]:
        return self.rng.choices(self.machines, [1 if x.is_serving else 8 for x in self.machines])

    def _is_reached(self, machine: Machine) -> bool:
        return self.network.is_plugged(machine)
