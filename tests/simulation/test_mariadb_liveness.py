"""A MariaDB server that has every acknowledged commit serves, although another one is absent."""

from contextlib import closing

import pytest

from tests.simulation.liveness.directed import replicated_cluster
from tests.simulation.liveness.doubt import GTID_MISSING
from tests.simulation.services.mix import MARIADB, MARIADB_FALLBACK
from watchdog.timing.instant import SECOND


def primary_first(world):
    return sorted(world.servers, key=lambda server: not server.is_primary)


def expect_commit_on(world, server, limit_s):
    count = len(world.checker.acknowledged)
    world.wait_until(lambda: server.is_primary, limit_s * SECOND)
    assert server.is_primary, world.describe()
    assert world.wait_until(lambda: len(world.checker.acknowledged) > count, 30 * SECOND)
    assert not world.checker.lacking(server)


@pytest.mark.parametrize(
    ("engine", "excused"), [(MARIADB, {GTID_MISSING}), (MARIADB.builtin, set())]
)
def test_only_the_ocf_agent_needs_every_gtid_after_a_restart(engine, excused):
    with closing(replicated_cluster(engine, "3")) as world:
        primary, lagging, confirming = primary_first(world)
        lagging.is_link_silent = True
        world.advance(SECOND)
        primary.kill()
        lagging.kill()
        lagging.is_link_silent = False
        confirming.machine.lose_power()
        world.keep_healthy([primary.machine, lagging.machine])
        world.bound_ns = 50 * SECOND
        world.expect_served()
        assert set(world.context.excused) == excused


def cut_between(world, *servers):
    one, other = (x.machine.index for x in servers)
    world.network.cut([(one, other), (other, one)])


def test_a_crashed_primary_gives_way_to_a_replica_that_only_the_witness_reaches():
    with closing(replicated_cluster(MARIADB_FALLBACK)) as world:
        primary, replica = primary_first(world)
        cut_between(world, primary, replica)
        primary.can_start = False
        primary.kill()
        expect_commit_on(world, replica, 15)


def test_that_replica_returns_the_lead_if_it_has_lost_its_relay_log():
    with closing(replicated_cluster(MARIADB_FALLBACK.builtin)) as world:
        primary, replica = primary_first(world)
        replica.is_apply_slow = True
        world.advance(SECOND)
        cut_between(world, primary, replica)
        primary.kill()
        replica.kill()
        assert world.wait_until(lambda: replica.machine.node.is_coordinator, 15 * SECOND)
        expect_commit_on(world, primary, 45)
