"""A coordinator that was paused together with its clocks does not disturb its successor.

No protocol can prevent the overlap after such a pause, so it is not among the random faults. The
checkers ignore the machine until it goes off, and these tests bound that time. `PAUSE_SEEDS=N` runs
more seeds.
"""

import os
from contextlib import closing
from dataclasses import replace

import pytest

from tests.simulation.clocks import PPM
from tests.simulation.directed import led, quiet_world
from tests.simulation.postgresql.mix import DatabaseConfig, draw_cluster
from tests.simulation.postgresql.world import PostgresWorld
from tests.simulation.services.mix import MARIADB, REDIS
from tests.simulation.services.scenarios import Scenario, run_scenario
from watchdog.core.events import Command
from watchdog.timing.instant import MS, SECOND

pytestmark = [
    pytest.mark.slow,
    pytest.mark.parametrize("seed", range(int(os.environ.get("PAUSE_SEEDS", "2")))),
]


def pause(world, machine, seed):
    """With an even seed, the hypervisor queues the packets. Otherwise they are lost."""

    def end_exemption(which):
        which.is_stale = False

    world.context.watch.went_off.append(end_exemption)
    machine.suspend()
    machine.clock.set_rates(world.heap.now, -PPM, -PPM)
    machine.is_stale = machine.is_on
    if seed % 2:
        world.network.isolate(machine.index)


def resume_beside_successor(world, stale, cut=()):
    successor, resigned = led(world), set()
    world.context.watch.gave_up.append(lambda process, _: resigned.add(process.name))
    world.network.restore(stale.index)
    world.network.cut(cut)
    stale.resume()
    world.advance(world.mix.timing.hard_ns)
    assert not stale.is_on
    world.advance(4 * SECOND)
    assert world.holder is successor
    assert resigned <= {stale.name}


@pytest.mark.parametrize("topology", ["3", "2w", "5"])
@pytest.mark.parametrize("trouble", ["none", "handover", "disorder", "cut"])
def test_only_the_resumed_coordinator_resigns(seed, topology, trouble):
    world = quiet_world(seed, topology=topology)
    led(world)
    world.advance(world.rng.randrange(SECOND, 2 * SECOND))
    stale = led(world)
    if trouble == "handover":
        stale.command(Command.SWITCHOVER)
        world.advance(world.rng.randrange(8 * MS))
    pause(world, stale, seed)
    successor = led(world)
    world.advance(world.rng.choice((0, 100 * MS, 3 * SECOND)))
    if trouble == "disorder":
        world.network.duplication = world.network.reordering = 0.3
    path = stale.index, successor.index
    resume_beside_successor(world, stale, [path, path[::-1]] if trouble == "cut" else [])


@pytest.mark.parametrize(("topology", "standbys"), [("3", 1), ("2w", 0)])
@pytest.mark.parametrize("is_promoted", [True, False])
def test_the_new_postgresql_primary_stays_up(seed, topology, standbys, is_promoted):
    mix, _ = draw_cluster(seed, profile="default", topology=topology)
    mix = replace(mix, failback=False, two_node="")
    with closing(PostgresWorld(mix, DatabaseConfig(standby_count=standbys))) as world:
        world.expect_replication()
        world.advance(2 * SECOND)
        stale, resigned = world.holder, set()
        pause(world, stale, seed)

        def chosen():
            return next((x for x in world.servers if x.instance.promotion_requested_ns), None)

        world.wait_until("a promotion", chosen)
        server = chosen()
        instance = server.instance
        world.context.watch.gave_up.append(lambda process, _: resigned.add(process.name))
        if is_promoted:
            world.expect_commits()
        world.heal()
        world.advance(mix.timing.hard_ns)
        assert not stale.postgres.accepts_writes
        world.expect_replication()
        assert (world.holder, resigned) == (server.machine, {stale.name})
        assert server.instance is instance


def test_the_promoted_service_stays_up(seed):
    def story(world):
        world.expect_service()
        world.advance(12 * SECOND)
        stale = world.holder
        pause(world, stale, seed)
        assert world.wait_until(lambda: world.primary and world.holder, 60 * SECOND)
        primary, process = world.primary, world.primary.process
        resume_beside_successor(world, stale)
        world.expect_service()
        assert world.primary is primary
        assert primary.process is process

    run_scenario(Scenario(story), (MARIADB, REDIS, REDIS, MARIADB)[seed % 4], seed)
