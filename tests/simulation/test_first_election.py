"""The best node leads a starting cluster of any shape. `test_directed` covers three nodes."""

from contextlib import closing
from dataclasses import replace

import pytest

from tests.simulation.directed import quiet_world
from tests.simulation.first_election import staggered_starts
from tests.simulation.services.mix import MARIADB, OPAQUE, REDIS, draw_service
from tests.simulation.services.world import ServiceWorld
from watchdog.timing.instant import SECOND


@pytest.mark.parametrize(
    ("topology", "profile"), [("2w", "default"), ("2t", "wan"), ("5", "relaxed")]
)
def test_the_best_node_wins_whatever_the_order_of_the_starts(topology, profile):
    for seed in range(3):
        staggered_starts(quiet_world(seed, profile=profile, topology=topology))


@pytest.mark.parametrize("engine", [REDIS, MARIADB, OPAQUE], ids=["redis", "mariadb", "opaque"])
def test_a_new_service_is_promoted_on_the_preferred_node_although_that_starts_last(engine):
    mix, _, _ = draw_service(0, profile="relaxed", topology="2w")
    with closing(ServiceWorld(replace(mix, kinds=(), failback=False), engine)) as world:
        preferred = world.machines[0]
        world.advance(SECOND)
        preferred.lose_power()
        world.advance(10 * SECOND)
        preferred.power_on()
        world.wait_until(lambda: world.primary, 60 * SECOND)
        assert world.primary is preferred.server
