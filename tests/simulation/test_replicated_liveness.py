"""Redis waits for an operator only if its data is in doubt, and the liveness checker can tell."""

from contextlib import closing

import pytest

from tests.simulation.context import Violation
from tests.simulation.liveness.directed import replicated_cluster
from tests.simulation.liveness.doubt import SUCCESSOR_UNREAD, WROTE_ON
from tests.simulation.liveness.faults import CHECK_FAILS
from tests.simulation.liveness.world import SERVED
from tests.simulation.services.checker import NOTICE_NS
from tests.simulation.services.mix import MARIADB, REDIS, SNAPSHOT_REDIS
from watchdog.resources.services.rules import last_write
from watchdog.timing.instant import SECOND


def reboot_all_but_the_replica(world):
    replica = next(x for x in world.servers if not x.is_primary)
    world.reboot([x for x in world.machines if x is not replica.machine], 15 * SECOND)
    world.bound_ns = 25 * SECOND
    world.expect_served()
    return replica


@pytest.mark.parametrize(("engine", "topology"), [(REDIS, "2w"), (SNAPSHOT_REDIS, "2")])
def test_the_replica_takes_over_after_all_other_machines_have_rebooted(engine, topology):
    with closing(replicated_cluster(engine, topology)) as world:
        assert reboot_all_but_the_replica(world).is_primary


def test_a_needless_hold_is_a_violation(monkeypatch):
    monkeypatch.setattr(last_write, "closed", lambda kept, *_: kept)
    with closing(replicated_cluster(REDIS)) as world, pytest.raises(Violation, match=SERVED):
        reboot_all_but_the_replica(world)


def test_a_primary_that_wrote_unwatched_before_its_reboot_needs_an_operator():
    with closing(replicated_cluster(REDIS)) as world:
        world.primary.machine.keeper.loop.is_frozen = True
        for server in world.servers:
            server.is_link_silent = True
        world.advance(NOTICE_NS + SECOND)
        reboot_all_but_the_replica(world)
        assert world.context.excused == {WROTE_ON: 1}


def break_coordinator(world, *kinds):
    coordinator = world.holder
    world.keep_healthy([x for x in world.machines if x is not coordinator])
    for kind in kinds:
        world.break_permanently(coordinator, kind)
    return coordinator


@pytest.mark.parametrize(("engine", "topology"), [(REDIS, "2w"), (MARIADB, "3")])
def test_a_frozen_primary_that_also_fails_its_check_is_replaced_in_time(engine, topology):
    with closing(replicated_cluster(engine.builtin, topology)) as world:
        old = break_coordinator(world, "server freezes", CHECK_FAILS)
        world.advance(15 * SECOND)
        assert world.primary not in (None, old.server)


def test_the_best_replica_keeps_the_lead_if_it_loses_its_runner_before_the_promotion():
    with closing(replicated_cluster(REDIS.builtin, "3")) as world:
        _, best, lagging = sorted(world.servers, key=lambda server: not server.is_primary)
        lagging.is_link_silent = True
        world.advance(2 * SECOND)
        break_coordinator(world, "server crashes")
        lagging.is_link_silent = False
        for _ in range(10_000):
            world.advance(SECOND // 500)
            if world.holder is best.machine:
                break
        world.break_permanently(best.machine, "manager gone")
        world.advance(12 * SECOND)
        assert world.checker.lacking(lagging)
        assert (world.holder, world.primary) == (best.machine, None)


def test_five_nodes_wait_for_the_runner_of_a_successor_that_has_all_writes():
    with closing(replicated_cluster(REDIS.builtin, "5")) as world:
        old = break_coordinator(world, "server crashes")
        for _ in range(10_000):
            world.advance(SECOND // 500)
            if (successor := world.holder) not in (None, old):
                break
        world.keep_healthy([x for x in world.machines if x not in (old, successor)])
        world.break_permanently(successor, "manager gone")
        world.bound_ns = 15 * SECOND
        world.expect_served()
        assert set(world.context.excused) == {SUCCESSOR_UNREAD}
