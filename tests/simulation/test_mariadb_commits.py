"""A second failure loses no commit that a server still has."""

import pytest

from tests.simulation.services.data import DataDirectory, extended
from tests.simulation.services.mix import MARIADB, MARIADB_FALLBACK
from tests.simulation.services.scenarios import TAKEOVER_NS, Scenario, run_scenario
from watchdog.core.events import Command
from watchdog.core.maintenance import DRAIN
from watchdog.resources.services.rules.survey import REMOVED_MS
from watchdog.timing.instant import MS, SECOND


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


def test_a_confirming_replica_counts_after_it_has_left_the_record(run):
    def story(world, primary, confirming, lagging):
        lagging.is_link_silent = True
        world.advance(SECOND)
        confirming.can_start = False
        confirming.kill()
        world.advance(4 * SECOND)
        assert lagging.machine.keeper.stored_record.replicas == (lagging.name,)
        primary.machine.lose_power()
        last = world.checker.lacking(lagging)[-1]
        assert not world.wait_until(lambda: world.primary, 20 * SECOND), world.describe()
        primary.machine.power_on()
        assert world.wait_until(lambda: world.primary, 2 * TAKEOVER_NS), world.describe()
        assert last.is_in(world.primary.data.written), world.describe()

    run(story, "3", MARIADB.builtin)


def test_removing_the_lost_primary_does_not_end_the_wait_for_its_commits(run):
    def story(world, primary, confirming, lagging):
        lagging.is_link_silent = True
        world.advance(2 * SECOND)
        confirming.can_start = False
        confirming.kill()
        primary.machine.lose_power()
        world.advance(10 * SECOND)
        members = lagging.machine.node.node.membership.entries
        lagging.machine.order_members(tuple(x for x in members if x.name != primary.name))
        assert not world.wait_until(lambda: world.primary, 20 * SECOND), world.describe()
        assert len(lagging.machine.node.node.membership.entries) == 2
        assert f"waiting for {confirming.name}" in world.describe()
        last = world.checker.lacking(lagging)[-1]
        lagging.machine.order_members(members)
        primary.machine.power_on()
        assert world.wait_until(lambda: world.primary, 2 * TAKEOVER_NS), world.describe()
        assert last.is_in(world.primary.data.written), world.describe()

    run(story, "3", MARIADB.builtin)


def add_again(world, members, removed):
    """Each scenario must end with the service on all servers."""
    removed.machine.lose_power()
    world.advance(5 * SECOND)
    world.primary.machine.order_members(members)
    world.advance(2 * SECOND)
    removed.machine.power_on()


@pytest.mark.parametrize("delay_s", [1, 4, 9])
def test_after_a_replica_is_removed_a_lagging_one_waits_for_the_primary(run, delay_s):
    def story(world, primary, confirming, lagging):
        members = primary.machine.node.node.membership.entries
        lagging.is_link_silent = True
        world.advance(SECOND)
        primary.machine.order_members(tuple(x for x in members if x.name != confirming.name))
        world.advance(delay_s * SECOND)
        primary.can_start = False
        primary.kill()
        last = world.checker.lacking(lagging)[-1]
        assert not world.wait_until(lambda: world.primary, 10 * SECOND), world.describe()
        lagging.machine.keeper.stop()
        lagging.machine.keeper.start()
        assert not world.wait_until(lambda: world.primary, 20 * SECOND), world.describe()
        primary.can_start = True
        assert world.wait_until(lambda: world.primary, 8 * TAKEOVER_NS), world.describe()
        assert last.is_in(world.primary.data.written), world.describe()
        add_again(world, members, confirming)

    run(story, "3", MARIADB.builtin)


def test_a_removed_replica_does_not_hold_up_failovers_for_ever(run):
    def story(world, primary, removed, replica):
        members = primary.machine.node.node.membership.entries
        primary.machine.order_members(tuple(x for x in members if x.name != removed.name))
        world.advance(30 * SECOND)  # its daemon first takes 7 s to end the replication
        primary.can_start = False
        primary.kill()
        assert world.wait_until(lambda: replica.is_primary, TAKEOVER_NS), world.describe()
        add_again(world, members, removed)

    run(story, "3", MARIADB.builtin)


def test_a_removed_replica_is_awaited_for_as_long_as_it_confirms_commits(run):
    def story(world, primary, confirming, lagging):
        members = primary.machine.node.node.membership.entries
        confirming.machine.keeper.stop()
        primary.machine.order_members(tuple(x for x in members if x.name != confirming.name))
        world.advance(REMOVED_MS * MS + 5 * SECOND)
        assert confirming.replicates_from(primary), world.describe()
        alarms = str(primary.machine.node.node.status())
        assert "a server outside the cluster confirms" in alarms
        assert f"would wait for {confirming.name}, which was removed" in alarms
        lagging.is_link_silent = True
        world.advance(SECOND)
        primary.can_start = False
        primary.kill()
        last = world.checker.lacking(lagging)[-1]
        assert not world.wait_until(lambda: world.primary, 20 * SECOND), world.describe()
        primary.can_start = True
        assert world.wait_until(lambda: world.primary, 8 * TAKEOVER_NS), world.describe()
        assert last.is_in(world.primary.data.written), world.describe()
        add_again(world, members, confirming)

    run(story, "3", MARIADB.builtin)


def test_a_replica_that_was_left_behind_but_has_kept_running_holds_up_no_failover(run):
    def story(world, primary, complete, behind):
        behind.is_link_broken = True
        world.advance(12 * SECOND)
        primary.machine.lose_power()
        assert world.wait_until(lambda: complete.is_primary, TAKEOVER_NS), world.describe()

    run(story, "3", MARIADB.builtin)


def test_a_primary_without_its_data_does_not_end_the_wait(run):
    def story(world, primary, replica):
        last = crash_with_backlog(world, primary, replica)
        unmounted, primary.data = primary.data, DataDirectory()
        assert not world.wait_until(lambda: world.primary, 40 * SECOND), world.describe()
        assert "quorumdog service promote" in world.describe()
        primary.kill()
        primary.data = unmounted
        assert world.wait_until(lambda: world.primary, 2 * TAKEOVER_NS), world.describe()
        assert last.is_in(world.primary.data.written), world.describe()

    run(story, "2w", MARIADB.builtin)


@pytest.mark.parametrize("is_restored", [False, True], ids=["restarted", "restored"])
@pytest.mark.parametrize("is_discarded", [True, False])
def test_a_replica_with_a_domain_that_recovery_has_discarded_must_be_rebuilt(
    run, is_discarded, is_restored
):
    def story(world, primary, replica):
        if is_restored:
            world.take_backups()
        replica.machine.lose_power()
        if is_restored:
            replica.data = world.backups[replica].copy()
        replica.other_gtids = ",7-1-1" * is_discarded
        assert world.wait_until(lambda: primary.unconfirmed, TAKEOVER_NS)
        for _ in range(2):  # the domain exists at the second hole
            primary.kill()
            assert world.wait_until(lambda: primary.is_primary, 2 * TAKEOVER_NS)
            primary.other_gtids = ",7-1-1"
            world.advance(3 * SECOND)
        replica.machine.power_on()
        assert world.wait_until(lambda: replica.replicates_from(primary), TAKEOVER_NS)
        replica.other_gtids = primary.other_gtids
        world.advance(10 * SECOND)
        assert primary.machine.keeper.stored_record.lists(replica.name) != is_discarded
        assert replica.data.stamp.is_foreign == is_discarded

    run(story, "2w")


@pytest.mark.parametrize("delay_ms", [0, 1500])
def test_a_replica_that_has_written_a_transaction_of_its_own_is_not_promoted(run, delay_ms):
    def story(world, primary, replica):
        replica.reset_replica()
        replica.data.written = extended(replica.data.written, replica.id)
        errant = replica.data.written[-1]
        world.advance(delay_ms * SECOND // 1000)
        primary.kill()
        assert world.wait_until(lambda: world.primary, 2 * TAKEOVER_NS), world.describe()
        assert not errant.is_in(world.primary.data.written), world.describe()

    run(story, "2w")


def test_an_errant_replica_of_an_idle_primary_does_not_become_complete_again(run):
    def story(world, primary, replica):
        primary.has_clients = False
        world.advance(2 * SECOND)
        replica.other_gtids = f",7-{replica.id}-1"
        world.advance(5 * SECOND)
        keeper = primary.machine.keeper
        assert not world.wait_until(lambda: keeper.stored_record.replicas, 5 * SECOND)
        replica.other_gtids, primary.has_clients = "", True

    run(story, "2w", MARIADB.builtin)


def test_a_former_primary_that_has_applied_nothing_of_its_successor_is_not_errant(run):
    def story(world, first, second):
        first.is_apply_broken = True
        first.machine.command(Command.SWITCHOVER)
        assert world.wait_until(lambda: second.is_primary, TAKEOVER_NS)
        world.advance(5 * SECOND)
        assert first.has_backlog
        assert second.machine.keeper.stored_record.lists(first.name), world.describe()

    run(story, "2w", MARIADB.builtin)


def test_a_replica_with_all_commits_of_a_stopped_primary_needs_no_other_server(run):
    def story(world, primary, replica, down):
        down.can_start = False
        down.kill()
        world.advance(5 * SECOND)
        primary.machine.stop_service()
        assert world.wait_until(lambda: replica.is_primary, TAKEOVER_NS), world.describe()
        assert not world.checker.lacking(replica)

    run(story, "3", MARIADB.builtin)
