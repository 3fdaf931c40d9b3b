"""Reloads at random moments, in the middle of the faults of ordinary runs."""

from dataclasses import replace
from random import Random

import pytest

from tests.simulation.mix import draw
from tests.simulation.world import World
from tests.unit.watchdog.core.support import unchanged
from watchdog.timing.instant import SECOND


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_nodes_with_ever_changing_priorities_keep_all_invariants(seed: int) -> None:
    """No two nodes have the same file, and a coordinator is still found after the faults."""
    world, rng = World(replace(draw(seed), failback=False)), Random(seed)
    states = set()

    def reload() -> None:
        process = rng.choice(world.machines).node
        if process is not None:
            event = unchanged(process.settings)
            if world.is_faulting:
                priorities = tuple((m.name, rng.randrange(100)) for m in world.machines)
                event = replace(event, priorities=priorities, failback=rng.random() < 0.5)
                world.context.faults["priorities changed"] += 1  # no node is the best any more
            states.add(process.node.state.value)
            process.post(event)
        world.heap.after(rng.randrange(SECOND // 2), reload)

    world.heap.after(0, reload)
    world.run()
    assert {"STANDBY", "COORDINATOR"} <= states
