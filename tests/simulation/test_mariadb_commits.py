"""A second failure loses no commit that a server still has."""

import pytest

from tests.simulation.services.mix import MARIADB, MARIADB_FALLBACK
from tests.simulation.services.scenarios import TAKEOVER_NS, Scenario, run_scenario
from watchdog.core.maintenance import DRAIN
from watchdog.timing.instant import SECOND


@pytest.fixture
def run(service_checkpoints):
    def play(story, topology, engine=MARIADB_FALLBACK.builtin):
        def with_roles(world):
            world.advance(4 * SECOND)
            story(world, *sorted(world.servers, key=lambda server: not server.is_primary))

        scenario = Scenario(with_roles, topology, starts_formed=True)
        run_scenario(scenario, engine, checkpoints=service_checkpoints)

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
        if powerless == "primary":  # nothing else shows what the lost relay log had
            primary.machine.power_on()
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


def crash_with_backlog(world, primary, replica):
    """Return a commit that only the primary still has."""
    replica.is_apply_slow = True
    world.advance(2 * SECOND)
    primary.kill()
    replica.kill()
    replica.is_apply_slow = False
    return world.checker.lacking(replica)[-1]


@pytest.mark.parametrize(("topology", "end"), [("2w", "start"), ("2w", "promote"), ("3", "start")])
def test_a_lost_relay_log_needs_the_primary_or_an_operator(run, topology, end):
    def story(world, primary, replica, *lagging):
        for server in lagging:
            server.is_link_silent = True
        last = crash_with_backlog(world, primary, replica)
        primary.machine.lose_power()
        assert not world.wait_until(lambda: world.primary, 60 * SECOND), world.describe()
        assert "quorumdog service promote" in world.describe()
        if end == "start":
            primary.machine.power_on()
        else:
            replica.machine.keeper.command("promote")
        assert world.wait_until(lambda: world.primary, 2 * TAKEOVER_NS), world.describe()
        assert last.is_in(world.primary.data.written) == (end == "start")

    run(story, topology, MARIADB.builtin)


def test_with_the_ocf_agent_a_lost_relay_log_needs_even_a_drained_primary(run):
    def story(world, primary, replica):
        last = crash_with_backlog(world, primary, replica)
        primary.machine.plan_work(DRAIN, primary.name, 50_000)
        assert world.wait_until(lambda: world.primary, 120 * SECOND), world.describe()
        assert last.is_in(world.primary.data.written), world.describe()

    run(story, "2w", MARIADB)


def test_after_a_clean_stop_the_replica_needs_no_primary(run):
    def story(world, primary, replica):
        primary.machine.keeper.command("stop")
        world.advance(15 * SECOND)
        replica.machine.lose_power()
        replica.machine.power_on()
        world.advance(20 * SECOND)
        primary.can_start = False
        replica.machine.keeper.command("start")
        assert world.wait_until(lambda: replica.is_primary, 90 * SECOND), world.describe()

    run(story, "2w", MARIADB.builtin)
