"""Guardians add VIPs again and again, in the middle of the faults of ordinary runs."""

from random import Random

import pytest

from tests.simulation.mix import draw
from tests.simulation.world import World
from watchdog.timing.instant import SECOND


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_a_vip_that_is_added_at_any_moment_keeps_all_invariants(seed: int) -> None:
    """The checkers count a machine as a holder as soon as a switch has added an address."""
    world, rng = World(draw(seed)), Random(seed)
    answers: list[str] = []

    def add() -> None:
        guardian = rng.choice(world.machines).guardian
        if guardian is not None:
            guardian.add_vip(answers.append)
        world.heap.after(rng.randrange(SECOND // 4), add)

    world.heap.after(0, add)
    world.run()
    assert answers.count("") > len(answers) / 2
