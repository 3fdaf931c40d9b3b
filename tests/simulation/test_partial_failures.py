"""A half-failed node does not hold up a failover that the other nodes can complete."""

from contextlib import closing, contextmanager
from dataclasses import replace

import pytest

from tests.simulation.liveness.faults import freeze_guardian_at_start
from tests.simulation.liveness.pairs import PairLivenessWorld
from tests.simulation.liveness.postgresql import PostgresLivenessWorld
from tests.simulation.liveness.services import PlainServiceWorld
from tests.simulation.mix import draw
from tests.simulation.postgresql.mix import DatabaseConfig
from watchdog.core.events import PendingStopsChanged
from watchdog.resources.postgresql.rules import payload
from watchdog.timing.instant import MS, SECOND

ASYNCHRONOUS = DatabaseConfig(standby_count=0, hung_ms=10_000)


@contextmanager
def cluster(topology, database=None):
    """Yield the world, its coordinator and the other machines. A pair's topology is its mode."""
    mode = topology if topology in ("fence", "gateway") else ""
    mix = draw(0, profile="default", topology="2" if mode else topology)
    mix = replace(mix, kinds=(), on_loss_release=False, has_keeper=not mode, two_node=mode)
    if database:
        world = PostgresLivenessWorld(mix, database)
    else:
        world = PairLivenessWorld(mix) if mode else PlainServiceWorld(mix)
    with closing(world):
        world.start_cluster()
        others = [machine for machine in world.machines if machine is not world.holder]
        world.keep_healthy(others)
        yield world, world.holder, *others


def expect_service(world, machines, within_s):
    world.advance(SECOND)
    advance_until(world, lambda: any(map(world._answers_clients, machines)), within_s - 1)


def advance_until(world, condition, within_s, step_ns=50 * MS):
    end_ns = world.heap.now + within_s * SECOND
    while not condition():
        assert world.heap.now < end_ns, world._describe_outage()
        world.advance(step_ns)


def cut(world, one, other):
    world.network.cut([(one.index, other.index), (other.index, one.index)])
    world.advance(3 * SECOND)


def await_payload(world, machine, field):
    def is_sent():
        text = machine.node.node._parts.resources.payloads[0]
        return getattr(payload.read(text, machine.name), field)

    advance_until(world, is_sent, 5, MS)


@pytest.mark.parametrize("is_preferred", [True, False])
def test_a_standby_with_a_hung_disk_neither_leads_nor_is_awaited(is_preferred):
    with cluster("3", ASYNCHRONOUS) as (world, alpha, beta, gamma):
        world.break_permanently(beta if is_preferred else gamma, "data disk hangs")
        alpha.lose_power()
        expect_service(world, [gamma if is_preferred else beta], 6)


def test_a_promotion_whose_disk_hangs_is_given_up():
    with cluster("3", replace(ASYNCHRONOUS, hung_ms=30_000)) as (world, alpha, beta, gamma):
        alpha.lose_power()
        await_payload(world, beta, "answered")
        world.break_permanently(beta, "data disk hangs")
        expect_service(world, [gamma], 17)


def test_a_hung_standby_is_awaited_if_it_may_have_confirmed_a_commit():
    with cluster("3", replace(ASYNCHRONOUS, standby_count=1)) as (world, alpha, beta, gamma):
        beta.postgres.is_cut_off = True
        world.advance(SECOND)
        gamma.postgres.is_disk_hung = True
        alpha.lose_power()
        world.advance(12 * SECOND)
        assert not beta.postgres.accepts_writes
        gamma.postgres.is_disk_hung = beta.postgres.is_cut_off = False
        expect_service(world, [beta, gamma], 15)


@pytest.mark.parametrize("last_sent", ["asks_in", "answered"])
def test_a_keeper_that_freezes_during_the_failover_is_passed_over(last_sent):
    database = DatabaseConfig(standby_count=2)
    with cluster("5", database) as (world, alpha, beta, *others):
        alpha.lose_power()
        await_payload(world, beta, last_sent)
        world.break_permanently(beta, "manager hangs")
        expect_service(world, others, 33)


def test_the_fallback_does_not_need_the_keeper_of_the_standby():
    with cluster("2w", DatabaseConfig(falls_back=True)) as (world, alpha, beta, _):
        world.break_permanently(beta, "all disks hang")
        expect_service(world, [alpha], 8)


@pytest.mark.parametrize("mode", ["fence", "gateway"])
def test_a_pair_takes_over_from_a_frozen_guardian(mode):
    with cluster(mode) as (world, alpha, beta):
        world.break_permanently(alpha, "guardian freeze")
        expect_service(world, [beta], 9)


def test_a_lone_node_keeps_the_deciding_vote_while_its_guardian_is_frozen():
    with cluster("fence") as (world, alpha, beta):
        beta.lose_power()
        alpha.guardian.freeze(8 * SECOND)
        world.advance(8 * SECOND)
        assert alpha.has_deciding_vote


@pytest.mark.parametrize("topology", ["fence", "gateway", "3"])
def test_a_guardian_that_freezes_at_its_start_blocks_no_failover(topology):
    with cluster(topology) as (world, alpha, *others):
        alpha.lose_power()
        freeze_guardian_at_start(alpha)
        alpha.power_on()
        expect_service(world, others, 9)


@pytest.mark.parametrize(
    "faults", [("service crashes",), ("VIP interface down",), ("manager hangs", "check fails")]
)
def test_a_failed_coordinator_gives_way_to_a_node_that_only_the_witness_reaches(faults):
    with cluster("2w") as (world, alpha, beta, _):
        cut(world, alpha, beta)
        for kind in faults:
            world.break_permanently(alpha, kind)
        expect_service(world, [beta], 9)
        world.expect_served()


@pytest.mark.parametrize(("fault", "moves"), [("service crashes", 1), ("VIP interface down", 0)])
def test_two_failed_nodes_do_not_give_way_to_each_other(fault, moves):
    with cluster("2w") as (world, alpha, beta, _):
        cut(world, alpha, beta)
        before = world.context.log_events["resigns"]
        for machine in (alpha, beta):
            world.break_permanently(machine, fault)
        world.advance(20 * SECOND)
        assert world.context.log_events["resigns"] - before == moves


@pytest.mark.parametrize("faults", [("VIP interface down",), ("manager hangs", "check fails")])
def test_the_witness_elects_no_node_that_cannot_hear_of_an_unconfirmed_stop(faults):
    with cluster("2w") as (world, alpha, beta, _):
        cut(world, alpha, beta)
        alpha.node.post(PendingStopsChanged(has_any=True, has_stray=False))
        for kind in faults:
            world.break_permanently(alpha, kind)
        world.advance(12 * SECOND)
        assert not beta.kernel.has_services
        alpha.node.post(PendingStopsChanged(has_any=False, has_stray=False))
        expect_service(world, [beta], 4)


def test_an_unconfirmed_stop_holds_up_no_candidate_that_would_fence():
    with cluster("2w") as (world, alpha, beta, _):
        ctx = alpha.node.node._parts.ctx
        ctx.use(replace(ctx.settings, has_fence=True))
        cut(world, alpha, beta)
        alpha.node.post(PendingStopsChanged(has_any=True, has_stray=False))
        for kind in ("manager hangs", "check fails"):
            world.break_permanently(alpha, kind)
        expect_service(world, [beta], 9)


def give_way_with_a_stray_instance(world, alpha, beta):
    """The cgroup tree shows the instance to every node process of `alpha`."""
    stray, replay = PendingStopsChanged(has_any=True, has_stray=True), alpha.replay_conditions
    alpha.replay_conditions = lambda process: (process.post(stray), replay(process))
    cut(world, alpha, beta)
    alpha.node.post(stray)
    for kind in ("manager hangs", "check fails"):
        world.break_permanently(alpha, kind)
    world.advance(8 * SECOND)
    assert not alpha.is_on


@pytest.mark.parametrize(
    ("who", "how"),
    [
        ("coordinator", "kill_node"),
        ("coordinator", "crash_guardian"),
        ("coordinator", "stop_service"),
        ("witness", "kill_node"),
    ],
)
def test_an_unconfirmed_stop_is_still_awaited_after_a_restart(who, how):
    with cluster("2w") as (world, alpha, beta, gamma):
        give_way_with_a_stray_instance(world, alpha, beta)
        machine = gamma if who == "witness" else alpha
        before, elections = machine.node, world.context.log_events["elected"]
        getattr(machine, how)()
        world.advance(4 * SECOND)
        machine.start_service()
        world.advance(9 * SECOND)
        assert machine.node not in (None, before)
        assert not beta.kernel.has_services
        assert world.context.log_events["elected"] == elections
        alpha.node.post(PendingStopsChanged(has_any=False))
        expect_service(world, [beta], 4)


def test_an_unconfirmed_stop_is_not_awaited_for_long_after_a_power_loss():
    with cluster("2w") as (world, alpha, beta, _):
        give_way_with_a_stray_instance(world, alpha, beta)
        alpha.lose_power()
        expect_service(world, [beta], 12)


def test_a_daemon_that_stops_cleanly_holds_up_no_indirect_candidate():
    with cluster("2w") as (world, alpha, beta, _):
        cut(world, alpha, beta)
        alpha.stop_service()
        expect_service(world, [beta], 4)


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_restart_awaits_a_stop_that_only_the_witness_hears_of(is_lost):
    with cluster("2w") as (world, alpha, beta, _):
        cut(world, alpha, beta)
        beta.node.post(PendingStopsChanged(has_any=True, has_stray=True))
        world.advance(SECOND)
        alpha.server.kill()
        world.advance(12 * SECOND)
        assert not world._answers_clients(alpha)
        if is_lost:
            beta.lose_power()
        else:
            beta.node.post(PendingStopsChanged(has_any=False))
        expect_service(world, [alpha], 12 if is_lost else 3)


def test_a_restart_awaits_a_stop_that_is_reported_before_the_coordinator_notices_the_cut():
    with cluster("2w") as (world, alpha, beta, _):
        world.network.cut([(alpha.index, beta.index), (beta.index, alpha.index)])
        beta.node.post(PendingStopsChanged(has_any=True, has_stray=True))
        alpha.server.kill()
        world.advance(100 * MS)
        assert alpha.node.published_view().relayed_stops
        world.advance(4 * SECOND)
        assert not world._answers_clients(alpha)
