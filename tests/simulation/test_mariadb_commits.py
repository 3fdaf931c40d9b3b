"""With the built-in agent, a second failure loses no commit that a server still has."""

import pytest

from tests.simulation.services.mix import MARIADB_FALLBACK
from tests.simulation.services.scenarios import TAKEOVER_NS, Scenario, run_scenario
from watchdog.timing.instant import SECOND


@pytest.fixture
def run(service_checkpoints):
    def play(story, topology):
        def with_roles(world):
            world.advance(4 * SECOND)
            story(world, *sorted(world.servers, key=lambda server: not server.is_primary))

        scenario = Scenario(with_roles, topology, starts_formed=True)
        run_scenario(scenario, MARIADB_FALLBACK.builtin, checkpoints=service_checkpoints)

    return play


@pytest.mark.parametrize("powerless", ["primary", "replica"])
def test_a_lagging_replica_waits_for_a_server_that_has_the_confirmed_commits(run, powerless):
    def story(world, primary, confirming, lagging):
        lagging.is_link_silent = True
        world.advance(2 * SECOND)
        confirming.can_start = False
        primary.kill()
        confirming.kill()
        (primary if powerless == "primary" else confirming).machine.lose_power()
        last = next(reversed(world.checker.acknowledged))
        assert not world.wait_until(lambda: lagging.is_primary, 10 * SECOND), world.describe()
        confirming.can_start = True
        assert world.wait_until(lambda: world.primary, 2 * TAKEOVER_NS), world.describe()
        assert last.is_in(world.primary.data.written), world.describe()

    run(story, "3")


def test_a_primary_that_restarts_without_its_replica_skips_gtids(run):
    def story(world, primary, replica):
        replica.machine.lose_power()
        assert world.wait_until(lambda: primary.unconfirmed, TAKEOVER_NS)
        primary.kill()
        assert world.wait_until(lambda: primary.is_primary, TAKEOVER_NS)
        assert primary.gtid_skips == 1

    run(story, "2w")
