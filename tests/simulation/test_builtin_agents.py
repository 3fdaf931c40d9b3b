"""The shipped built-in agents in simulated clusters, also beside OCF agents."""

import pytest

from tests.simulation.services.mix import MARIADB_FALLBACK, REDIS
from tests.simulation.services.scenarios import TAKEOVER_NS, Scenario, run_scenario
from watchdog.timing.instant import SECOND

ENGINES = [pytest.param(engine, id=engine.name) for engine in (REDIS, MARIADB_FALLBACK)]


def expect_failover(world, fault):
    world.expect_service()
    world.advance(4 * SECOND)
    replica, primary = sorted(world.servers, key=lambda server: server.is_primary)
    fault(primary)

    def has_acknowledged():
        return next(reversed(world.checker.acknowledged)).server_id == replica.id

    assert world.wait_until(has_acknowledged, TAKEOVER_NS), world.describe()


@pytest.mark.parametrize("engine", ENGINES)
def test_a_cluster_with_both_kinds_of_agent_fails_over_in_both_directions(engine):
    def story(world):
        for _ in range(2):
            expect_failover(world, lambda server: server.machine.lose_power())
            world.heal()

    run_scenario(Scenario(story), engine._replace(builtin_on=(0,)))


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("fault", ["frozen", "disk full"])
def test_a_primary_that_cannot_serve_is_replaced(engine, fault, service_checkpoints):
    def disable(server):
        server.process.is_frozen, server.is_disk_full = fault == "frozen", fault == "disk full"

    scenario = Scenario(lambda world: expect_failover(world, disable), starts_formed=True)
    run_scenario(scenario, engine.builtin, checkpoints=service_checkpoints)


@pytest.mark.parametrize("engine", [REDIS, REDIS.builtin], ids=lambda engine: engine.label)
def test_a_busy_primary_is_kept(engine, service_checkpoints):
    def story(world):
        run = world.primary.process
        run.runs_script = True
        world.advance(TAKEOVER_NS)
        assert world.primary.process is run

    run_scenario(Scenario(story, starts_formed=True), engine, checkpoints=service_checkpoints)
