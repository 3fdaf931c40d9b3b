"""A Redis replica that someone has taken from its primary does not replace that primary."""

import pytest

from tests.simulation.services.mix import REDIS
from tests.simulation.services.scenarios import Scenario, run_scenario
from watchdog.core.events import Command
from watchdog.timing.instant import MS, SECOND


def flush(replica):
    replica._stream = replica._new_id()
    replica.process.received = replica.data.synced = replica.data.written = ()
    replica.process.link = None


def make_writable(replica):
    replica.follow(None)
    replica.process.is_primary = True
    flush(replica)


def make_writable_unwatched(replica):
    replica.machine.keeper.stop()
    make_writable(replica)
    replica.machine.keeper.start()


def flush_as_writable_replica(replica):
    replica.replica_read_only = False
    replica.process.received = replica.data.synced = replica.data.written = ()
    replica.process.link = None


@pytest.mark.parametrize(
    ("engine", "tamper", "delay_ms"),
    [
        (REDIS, make_writable, 0),
        (REDIS.builtin, make_writable, 1500),
        (REDIS.builtin, make_writable_unwatched, 0),
        (REDIS.builtin, flush, 0),
        (REDIS.builtin, flush_as_writable_replica, 0),
        (REDIS.builtin, flush_as_writable_replica, 1500),
    ],
)
def test_the_killed_primary_returns_with_its_data(engine, tamper, delay_ms, service_checkpoints):
    def story(world):
        world.advance(5 * SECOND)
        primary, replica = sorted(world.servers, key=lambda server: not server.is_primary)
        last = primary.data.written[-1]
        tamper(replica)
        world.advance(delay_ms * MS)
        primary.kill()
        limit_s = 20 if engine.builtin_on else 200  # the OCF agent's demotion awaits a link
        assert world.wait_until(lambda: primary.is_primary, limit_s * SECOND), world.describe()
        assert last.is_in(primary.data.written)

    run_scenario(Scenario(story, starts_formed=True), engine, checkpoints=service_checkpoints)


def test_a_writable_replica_is_restarted_and_can_then_take_over(service_checkpoints):
    def story(world):
        world.advance(5 * SECOND)
        primary, replica = sorted(world.servers, key=lambda server: not server.is_primary)
        replica.replica_read_only = False
        assert world.wait_until(lambda: replica.replica_read_only, 15 * SECOND), world.describe()
        world.advance(10 * SECOND)
        assert primary.is_primary
        primary.kill()
        assert world.wait_until(lambda: replica.is_primary, 10 * SECOND), world.describe()

    scenario = Scenario(story, starts_formed=True)
    run_scenario(scenario, REDIS.builtin, checkpoints=service_checkpoints)


def test_a_switchover_succeeds_if_the_demoted_server_stays_writable(service_checkpoints):
    def story(world):
        world.advance(5 * SECOND)
        primary, replica = sorted(world.servers, key=lambda server: not server.is_primary)
        primary.replica_read_only = False
        primary.machine.command(Command.SWITCHOVER)
        assert world.wait_until(lambda: replica.is_primary, 10 * SECOND), world.describe()
        assert primary.process is None or primary.replica_read_only

    scenario = Scenario(story, starts_formed=True)
    run_scenario(scenario, REDIS.builtin, checkpoints=service_checkpoints)
