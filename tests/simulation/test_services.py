"""The service runner survives faults, and the checkers find its planted bugs.

The scenarios that `make test` runs are in tests/scenarios/test_replicated_services.py.
"""

from functools import partial
from itertools import permutations

import pytest

from tests.simulation.__main__ import main
from tests.simulation.context import Violation
from tests.simulation.services import interfaces
from tests.simulation.services.checker import ONE_PRIMARY
from tests.simulation.services.mix import MARIADB, MYSQL, OPAQUE, REDIS, SNAPSHOT_REDIS
from tests.simulation.services.planted import SERVICE_PLANTS
from tests.simulation.services.scenarios import SCENARIOS, Scenario, boot_in_order, run_scenario
from watchdog.core.maintenance import PAUSE
from watchdog.resources.services.replication_watch import ReplicationWatch
from watchdog.resources.services.rules import candidates
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import DataStamp
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import MS, SECOND

ENGINES = {
    "one replica lags": MARIADB,
    "one server has data": MARIADB,
    "empty directory": REDIS,
    "restored directory": MYSQL,
    "unmounted disk": MYSQL,
    "reinstalled machine": MARIADB,
    "switchover after apply error": MYSQL,
    "older files after a promotion": REDIS,
    "older files without a replica": MARIADB,
    "older files again": REDIS,
    "older files rewritten": REDIS,
    "successor damaged": MARIADB,
    "all data lost": MYSQL,
    "machine snapshot": REDIS,
    "snapshot before a reinstallation": REDIS,
    "snapshot with the expected serial": REDIS,
    "snapshot during an upgrade": REDIS,
    "snapshot after an older image": REDIS,
    "witness forgets": REDIS,
    "replica forgets": REDIS,
    "switchover while promoting": REDIS,
    "better data in a pause": REDIS,
    "crash in a pause": REDIS,
    "replica cut off": OPAQUE,
    "replica elected by UDP": REDIS,
    "replica just back": OPAQUE,
    "replica restarts": OPAQUE,
    "link slow": REDIS,
    "link broken and runner hung": REDIS,
    "pair loses its primary": REDIS,
    "pair was partitioned": REDIS,
    "witness runner hung": REDIS,
    "witness runner down": REDIS,
    "witness runner long down": REDIS,
    "witness reboots without the removal": REDIS,
    "primary unwatched": MYSQL,
    "primary unwatched before a removal": REDIS,
    "primary unwatched for a while": REDIS,
    "primary unwatched in a pair": REDIS,
    "primary unwatched briefly": REDIS,
    "primary refuses queries, link up": REDIS,
    "primary refuses queries, link broken": REDIS,
    "primary ignores queries, link silent": MYSQL,
    "primary frozen": MYSQL,
    "node of the replica frozen": REDIS,
}


@pytest.mark.parametrize("name", ENGINES)
def test_the_scenario_causes_no_violation(name, service_checkpoints):
    run_scenario(SCENARIOS[name], ENGINES[name], checkpoints=service_checkpoints)


@pytest.mark.parametrize("order", list(permutations(range(3))), ids=str)
def test_no_order_of_boot_promotes_an_outdated_replica(order, service_checkpoints):
    scenario = Scenario(partial(boot_in_order, order), starts_formed=True)
    run_scenario(scenario, REDIS, checkpoints=service_checkpoints)


@pytest.mark.parametrize("plant", SERVICE_PLANTS, ids=lambda plant: plant.name)
def test_a_scenario_finds_the_planted_bug(plant):
    with plant.planted(), pytest.raises(Violation) as caught:
        run_scenario(SCENARIOS[plant.scenario], REDIS)
    assert caught.value.checker == SERVICE_PLANTS[plant]


@pytest.mark.parametrize(("alone_s", "saves"), [(20, True), (130, False)])
def test_an_operator_chooses_between_a_snapshot_and_a_replica_that_left_the_record(
    alone_s, saves, service_checkpoints
):
    def story(world):
        replica, primary = sorted(world.servers, key=lambda server: server.is_primary)
        primary.save()
        world.advance(12 * SECOND)
        world.network.isolate(replica.machine.index)
        world.advance(alone_s * SECOND)
        if saves:
            primary.save()
        primary.machine.lose_power()
        world.network.heal()
        primary.machine.power_on()
        assert not world.wait_until(lambda: world.primary, 40 * SECOND)
        assert f"cannot be compared: {primary.name} has crashed" in world.describe()

    scenario = Scenario(story, starts_formed=True)
    run_scenario(scenario, SNAPSHOT_REDIS, checkpoints=service_checkpoints)


@pytest.mark.parametrize("fate", ["unreachable", "restarted", "listed"])
def test_an_old_snapshot_does_not_replace_the_disk_of_a_replica(fate, service_checkpoints):
    def story(world):
        replica, primary = sorted(world.servers, key=lambda server: server.is_primary)
        primary.save()
        world.advance(12 * SECOND)
        replica.save()
        if fate != "listed":
            world.network.isolate(replica.machine.index)
            world.advance(20 * SECOND)
        primary.machine.lose_power()
        if fate != "unreachable":
            replica.machine.lose_power()
            world.network.heal()
            replica.machine.power_on()
        primary.machine.power_on()
        assert not world.wait_until(lambda: world.primary, 90 * SECOND)
        assert f"cannot be compared: {primary.name} has crashed" in world.describe()

    scenario = Scenario(story, starts_formed=True)
    run_scenario(scenario, SNAPSHOT_REDIS, checkpoints=service_checkpoints)


@pytest.mark.parametrize(
    ("is_first", "state_file"),
    [(True, "current"), (False, "current"), (True, "of the claim"), (True, "lost")],
)
def test_a_blackout_just_after_a_promotion_does_not_promote_the_old_snapshot(
    is_first, state_file, service_checkpoints
):
    def story(world):
        def advance_until(is_met):
            for _ in range(40_000):
                if is_met():
                    return
                world.advance(MS)
                for server in world.servers:
                    if server.process:
                        server.process.connect_ns = 0  # a full copy takes no time
            pytest.fail(world.describe())

        if not is_first:
            keeper = world.primary.machine.keeper
            keeper.command("stop")
            world.advance(15 * SECOND)
            keeper.command("start")
        advance_until(lambda: world.primary)
        replica, primary = sorted(world.servers, key=lambda server: server.is_primary)
        keeper, claimed = primary.machine.keeper, primary.machine.keeper.stored
        replica.follow(primary)
        advance_until(lambda: primary.data.written)
        primary.save()
        advance_until(lambda: len(replica.data.written) > len(primary.data.synced))
        world.advance(3 * SECOND * (state_file == "lost"))  # until the stamp has the generation
        replica.shut_down()
        for server in world.servers:
            server.machine.lose_power()
        keeper.stored = {"current": keeper.stored, "of the claim": claimed}.get(state_file)
        for server in world.servers:
            server.machine.power_on()
        assert not world.wait_until(lambda: primary.is_primary, 25 * SECOND)
        assert "has crashed with `appendonly no`" in world.describe()

    scenario = Scenario(story, starts_formed=not is_first)
    run_scenario(scenario, SNAPSHOT_REDIS, checkpoints=service_checkpoints)


def test_a_forced_promotion_beside_full_disks_does_not_return_with_its_snapshot(monkeypatch):
    def story(world):
        def check_disk():
            if interfaces.local_machine() in full:
                raise OSError(28, "No space left on device")

        world.expect_service()
        replica, primary = sorted(world.servers, key=lambda server: server.is_primary)
        primary.machine.keeper.command("stop")
        world.advance(15 * SECOND)
        full = [*world.machines]
        monkeypatch.setattr(interfaces, "_check_disk", check_disk)
        primary.machine.keeper.command("start")
        world.advance(3 * SECOND)
        primary.machine.keeper.command("promote")
        if not world.wait_until(lambda: primary.is_primary, 10 * SECOND):
            full.remove(primary.machine)
        assert world.wait_until(lambda: primary.is_primary, 20 * SECOND)
        assert world.wait_until(
            lambda: len(replica.data.written) > len(primary.data.synced), 20 * SECOND
        )
        replica.shut_down()
        for machine in world.machines:
            machine.lose_power()
        full.clear()
        for machine in world.machines:
            machine.power_on()
        assert not world.wait_until(lambda: primary.is_primary, 40 * SECOND)
        replica.machine.keeper.command("promote")

    run_scenario(Scenario(story), SNAPSHOT_REDIS)


def test_snapshots_of_a_clean_stop_need_no_operator(service_checkpoints):
    def story(world):
        world.advance(6 * SECOND)
        keeper = world.primary.machine.keeper
        keeper.command("stop")
        world.advance(15 * SECOND)
        assert not world.primary
        keeper.command("start")
        assert world.wait_until(lambda: world.primary, 40 * SECOND)

    scenario = Scenario(story, starts_formed=True)
    run_scenario(scenario, SNAPSHOT_REDIS, checkpoints=service_checkpoints)


@pytest.mark.parametrize("name", ["primary lost", "primary frozen"])
def test_redis_fails_over_without_an_append_only_file(name, service_checkpoints):
    run_scenario(SCENARIOS[name], SNAPSHOT_REDIS, checkpoints=service_checkpoints)


def test_the_record_alone_cannot_choose_among_its_replicas(monkeypatch):
    monkeypatch.setattr(candidates, "better_than", lambda *_: "")
    with pytest.raises(Violation):
        run_scenario(SCENARIOS["replica restarts"], OPAQUE)


def test_a_handover_after_a_promotion_violates_the_pause(monkeypatch):
    def ineligible(planner):
        if planner.election.is_paused and planner.election.epoch:
            return Reason(ReasonCode.SERVICE_DATA, "service db has more recent data elsewhere")
        return None

    def story(world):
        world.expect_service()
        world.advance(2 * SECOND)
        world.primary.machine.plan_work(PAUSE, None, 60_000)
        world.advance(15 * SECOND)

    monkeypatch.setattr(ServicePlanner, "ineligible", property(ineligible))
    with pytest.raises(Violation, match="gives up in a pause"):
        run_scenario(Scenario(story), REDIS)


def test_a_second_primary_is_a_violation():
    def story(world):
        world.expect_service()
        next(server for server in world.servers if not server.is_primary).promote()

    with pytest.raises(Violation, match=ONE_PRIMARY):
        run_scenario(Scenario(story), REDIS)


def test_a_seed_with_a_service_runs_the_same_way_twice(capsys):
    assert main(["--services", "--seeds", "1..1", "--nodes", "2w", "--profile", "wan"]) == 0
    assert "1 seeds run a second time, 0 with another trace" in capsys.readouterr().out


def test_a_blank_stamp_stays_until_the_new_copy_can_be_measured(monkeypatch):
    measure, errors = ReplicationWatch.extent, [OSError(), OSError()]

    async def extent(watch):
        if watch._service.stamp == DataStamp() and errors:
            raise errors.pop()
        return await measure(watch)

    monkeypatch.setattr(ReplicationWatch, "extent", extent)
    run_scenario(SCENARIOS["older files again"], REDIS)
    assert not errors
