"""When a crashed MariaDB primary serves again without another server, and when it waits."""

from contextlib import closing

import pytest

from tests.simulation.liveness.directed import replicated_cluster
from tests.simulation.liveness.doubt import GTID_MISSING, REPLICAS_HIDDEN
from tests.simulation.services.mix import MARIADB, MARIADB_FALLBACK
from watchdog.timing.instant import SECOND


def primary_first(world):
    return sorted(world.servers, key=lambda server: not server.is_primary)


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


def test_the_ocf_agent_needs_no_absent_server_if_a_replica_has_kept_running():
    with closing(replicated_cluster(MARIADB, "3")) as world:
        primary, survivor, absent = primary_first(world)
        absent.machine.lose_power()
        primary.kill()
        world.keep_healthy([primary.machine, survivor.machine])
        world.bound_ns = 50 * SECOND
        world.expect_served()
        assert not world.context.excused


@pytest.mark.parametrize(("can_start", "excused"), [(True, set()), (False, {REPLICAS_HIDDEN})])
def test_a_crashed_primary_keeps_the_lead_while_it_reaches_no_replica(can_start, excused):
    with closing(replicated_cluster(MARIADB_FALLBACK.builtin)) as world:
        primary, replica = primary_first(world)
        world.keep_healthy([x for x in world.machines if x is not primary.machine])
        one, other = primary.machine.index, replica.machine.index
        world.network.cut([(one, other), (other, one)])
        primary.can_start = can_start
        primary.kill()
        world.bound_ns = 45 * SECOND
        world.expect_served()
        assert (primary.is_primary, set(world.context.excused)) == (can_start, excused)
