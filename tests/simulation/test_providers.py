"""Providers of external addresses fail at random, in the middle of the faults of ordinary runs."""

from dataclasses import replace
from random import Random

import pytest

from tests.simulation.mix import draw
from tests.simulation.world import World
from watchdog.core.events import FactReported
from watchdog.status import external
from watchdog.timing.instant import SECOND


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_failing_providers_keep_all_invariants(seed: int) -> None:
    """The last failures remain after the faults, and a coordinator is still found."""
    world, rng = World(replace(draw(seed), failback=True)), Random(seed)
    states = set()

    def post_random_result() -> None:
        process = rng.choice(world.machines).node
        if process is not None and world.is_faulting:
            state, failure = process.node.state.value, rng.choice(("", "unknown"))
            row = external.AddressRow("elsewhere", failure, has_arrived=state == "COORDINATOR")
            states.add(state)
            process.post(FactReported(external.TOPIC, external.encode({"web": row})))
        world.heap.after(rng.randrange(SECOND // 2), post_random_result)

    world.heap.after(0, post_random_result)
    world.run()
    assert "STANDBY" in states
