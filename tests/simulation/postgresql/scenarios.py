"""Directed PostgreSQL scenarios: sequences that random faults produce only rarely.

Each starts with alpha as the primary. Afterwards all faults end, and the cluster must recover.
The seed decides whether there is a kernel gate, unless the name begins with `the_gate_`.
"""

import errno
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from copy import copy
from dataclasses import replace
from typing import Final

from tests.simulation.checkpoints import Checkpoints
from tests.simulation.cluster_stop import expect_clean_stop
from tests.simulation.context import Violation
from tests.simulation.postgresql.faults import HOUR_NS
from tests.simulation.postgresql.mix import DatabaseConfig, draw_cluster
from tests.simulation.postgresql.pairs import world_class
from tests.simulation.postgresql.server import WRITE_MAX, PostgresServer
from tests.simulation.postgresql.wal import RECORD, DataDirectory, Timeline
from tests.simulation.postgresql.world import PostgresWorld
from watchdog.core.events import Command, LifecheckReported, SettingsDoubted, Verdict
from watchdog.core.maintenance import DRAIN, PAUSE
from watchdog.core.members.membership import MemberEntries
from watchdog.resources.postgresql.rules import synchronous
from watchdog.resources.postgresql.rules.server import KeeperRecord, SetupState
from watchdog.resources.postgresql.rules.synchronous import StandbyList
from watchdog.resources.postgresql.rules.task_events import ListsAnnounced
from watchdog.timing.instant import MS, SECOND

FAILOVER_NS: Final = 20 * SECOND
EXPECTATION: Final = "the scenario's expectation"
Scenario = Callable[..., None]
SCENARIOS: Final[dict[str, tuple[Scenario, str, DatabaseConfig]]] = {}


def run_scenario(name: str, seed: int, checkpoints: Checkpoints | None = None) -> None:
    """Raises Violation. The `checkpoints` must be those of `formed_world`."""
    play, topology, database = SCENARIOS[name]

    def play_and_recover(world: PostgresWorld) -> None:
        play(world, *world.servers)
        world.heal()
        world.expect_progress()
        world.expect_full_recovery()

    arguments = seed, topology, database, name.startswith("the_gate_")
    if checkpoints:
        checkpoints.run(arguments, play_and_recover)
    else:
        with closing(formed_world(*arguments)) as world:
            play_and_recover(world)


def formed_world(
    seed: int, topology: str, database: DatabaseConfig, needs_gate: bool
) -> PostgresWorld:
    """Return a cluster that is ready for a failover. Close it after use."""
    mode = topology if topology in ("manual", "fence") else ""
    mix, _ = draw_cluster(seed, profile="default", topology="2" if mode else topology)
    mix = replace(mix, failback=False, two_node=mode, is_gated=mix.is_gated or needs_gate)
    with ExitStack() as on_failure:
        world = on_failure.enter_context(closing(world_class(mode)(mix, database)))
        world.expect_replication()
        if mode:
            world.expect_promise()
        world.expect_current_standby()
        world.advance(2 * SECOND)
        on_failure.pop_all()
    return world


def scenario(topology: str = "3", **settings: object) -> Callable[[Scenario], Scenario]:
    """Register a scenario. It gets the world and its servers. A pair's topology is its mode."""

    def register(play: Scenario) -> Scenario:
        SCENARIOS[play.__name__] = (play, topology, DatabaseConfig(**settings))
        return play

    return register


def _expect_primary(world: PostgresWorld, server: PostgresServer) -> None:
    world.expect_commits(FAILOVER_NS)
    if not server.accepts_writes:
        raise Violation(EXPECTATION, f"{server.name} is not the primary: {server.describe()}")


def _await_promotion_request(world: PostgresWorld, server: PostgresServer) -> None:
    world.wait_until(EXPECTATION, lambda: server.instance.promotion_requested_ns, FAILOVER_NS)


def _fall_behind(world: PostgresWorld, server: PostgresServer) -> None:
    world.advance(2 * SECOND)
    server.is_cut_off = True
    world.advance(2 * SECOND)


@scenario()
def coordinator_is_lost_while_all_standbys_detach(world, alpha, beta, gamma):
    """Neither standby waits for the other one's disk, and the open question blocks nothing."""
    beta.sync_ns = gamma.sync_ns = 200 * MS
    alpha.machine.lose_power()
    world.wait_until(EXPECTATION, lambda: not (beta.upstream and gamma.upstream), FAILOVER_NS)
    world.wait_until(EXPECTATION, lambda: not (beta.upstream or gamma.upstream), 700 * MS)
    beta.machine.lose_power()
    beta.sync_ns = gamma.sync_ns = 0
    beta.machine.power_on()
    world.expect_commits(3 * FAILOVER_NS)


@scenario("2w", standby_count=0)
def primary_is_lost_after_it_has_served_unmeasured(world, alpha, beta):
    """Its new keeper cannot log in, so nobody knows how far the standby falls behind."""
    alpha.instance.refuses_logins = beta.is_cut_off = True
    alpha.machine.keeper.stop()
    alpha.machine.keeper.start()
    world.advance(40 * SECOND)
    _expect_primary(world, alpha)
    alpha.machine.lose_power()
    world.advance(FAILOVER_NS)
    if beta.accepts_writes:
        raise Violation(EXPECTATION, "a standby with an unknown lag was promoted")


def _expect_no_promotion(world: PostgresWorld, server: PostgresServer, duration_ns: int) -> None:
    world.advance(duration_ns)
    if server.accepts_writes:
        raise Violation(EXPECTATION, f"{server.name} was promoted: {server.describe()}")


def _remove(world: PostgresWorld, server: PostgresServer) -> MemberEntries:
    """Return the former members."""
    members = world.holder.node.node.membership.entries
    world.holder.order_members(tuple(x for x in members if x.name != server.name))
    world.advance(5 * SECOND)
    return members


def _lose_primary_of(world: PostgresWorld, lagging: Sequence[PostgresServer]) -> None:
    primary = world.holder
    primary.lose_power()
    world.advance(FAILOVER_NS)
    for server in lagging:
        _expect_no_promotion(world, server, 0)
        server.is_cut_off = False
    primary.power_on()
    world.expect_commits(2 * FAILOVER_NS)


@scenario("5")
def primary_is_lost_after_the_removal_of_the_only_current_standby(world, alpha, current, *lagging):
    """The list is `*`, which has included that standby."""
    for server in lagging:
        server.is_cut_off = True
    world.advance(2 * SECOND)
    current.machine.lose_power()
    members = _remove(world, current)
    _lose_primary_of(world, lagging)
    world.holder.order_members(members)


@scenario("5")
def standby_confirms_commits_after_its_removal(world, alpha, removed, *lagging):
    members = _remove(world, removed)
    for server in lagging:
        server.is_cut_off = True
    world.advance(2 * SECOND)
    removed.machine.lose_power()
    _lose_primary_of(world, lagging)
    world.holder.order_members(members)


@scenario("5")
def primary_is_replaced_once_a_removed_standby_is_off(world, alpha, removed, *others):
    members = _remove(world, removed)
    removed.kill()
    removed.machine.lose_power()
    world.advance(70 * SECOND)  # until the primary has noticed
    alpha.machine.lose_power()
    world.expect_commits(FAILOVER_NS)
    world.advance(5 * SECOND)
    world.holder.order_members(members)


@scenario("2w", standby_count=0, lag_max=12 << 20)
def backends_of_a_hung_postmaster_exceed_the_lag_limit(world, alpha, beta):
    alpha.instance.is_hung = beta.is_cut_off = True
    _expect_no_promotion(world, beta, 45 * SECOND)
    _expect_primary(world, alpha)


@scenario("2w", standby_count=0, lag_max=1 << 20)
def hung_postmaster_is_replaced_by_a_standby_that_kept_up(world, alpha, beta):
    alpha.instance.is_hung = True
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, 48 * SECOND)


@scenario("2w", standby_count=0, lag_max=4 << 20)
def primary_exceeds_the_lag_limit_during_a_brief_refusal(world, alpha, beta):
    alpha.instance.refuses_logins = beta.is_cut_off = True
    alpha.machine.keeper.stop()
    alpha.machine.keeper.start()
    world.advance(15 * SECOND)
    alpha.machine.lose_power()
    _expect_no_promotion(world, beta, FAILOVER_NS)


@scenario("2w", standby_count=0, lag_max=12 << 20)
def hung_primary_exceeds_the_lag_limit_with_unreadable_wal(world, alpha, beta):
    alpha.wal_errno = errno.EACCES
    backends_of_a_hung_postmaster_exceed_the_lag_limit(world, alpha, beta)


@scenario("2w", standby_count=0)
def silent_primary_with_unreadable_wal_is_lost_before_a_poll_times_out(world, alpha, beta):
    alpha.wal_errno, alpha.instance.is_hung = errno.EACCES, True
    for disconnect in alpha.instance.on_disconnect:
        disconnect()
    world.advance(2500 * MS)
    alpha.machine.lose_power()
    _expect_no_promotion(world, beta, FAILOVER_NS)


@scenario("2w", standby_count=0)
def primary_is_replaced_when_even_reads_of_its_wal_volume_hang(world, alpha, beta):
    alpha.wal_errno = errno.ETIMEDOUT
    alpha.is_disk_hung = alpha.instance.is_hung = True
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, 48 * SECOND)


@scenario("2w", standby_count=0)
def crashed_primary_is_replaced_once_its_keeper_can_read_the_wal_again(world, alpha, beta):
    alpha.wal_errno, alpha.instance.is_hung = errno.ETIMEDOUT, True
    world.wait_until(EXPECTATION, lambda: not beta.machine.keeper.channel.view.reached, 15 * SECOND)
    alpha.wal_errno = 0
    alpha.kill()
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, 5 * SECOND)


@scenario("2w", standby_count=0)
def primary_is_replaced_when_its_wal_volume_dies(world, alpha, beta):
    alpha.wal_errno = errno.EIO
    alpha.shut_down()
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, 5 * SECOND)


def _expect_clean_handover(world: PostgresWorld, old: PostgresServer, new: PostgresServer) -> None:
    world.wait_until(EXPECTATION, lambda: old.instance is None, FAILOVER_NS)
    if old.data.cluster_state != "shut down":
        raise Violation(EXPECTATION, f"{old.name} was killed")
    _expect_primary(world, new)


@scenario("2w", standby_count=0)
def daemon_stops_after_its_primary_has_missed_a_poll(world, alpha, beta):
    alpha.instance.is_hung = True
    world.advance(6500 * MS)
    alpha.continue_postmaster()
    alpha.machine.stop_service()
    _expect_clean_handover(world, alpha, beta)


@scenario("2w", standby_count=0)
def daemon_stops_while_its_primary_refuses_logins(world, alpha, beta):
    alpha.instance.refuses_logins = True
    world.advance(15 * SECOND)
    alpha.machine.stop_service()
    _expect_clean_handover(world, alpha, beta)


@scenario(standby_count=0)
def primary_and_the_preferred_standby_lose_a_volume(world, alpha, beta, gamma):
    beta.lacks_volume = True
    world.advance(3 * SECOND)
    alpha.lacks_volume = True
    world.wait_until(EXPECTATION, lambda: gamma.machine.is_serving, FAILOVER_NS)


@scenario("2w", standby_count=0)
def a_volume_is_lost_between_the_last_probe_and_the_promotion(world, alpha, beta):
    instance = beta.instance
    alpha.machine.lose_power()
    world.wait_until(EXPECTATION, lambda: not beta.upstream, FAILOVER_NS)
    beta.lacks_volume = True
    world.advance(FAILOVER_NS)
    if instance.promotion_requested_ns is not None:
        raise Violation(EXPECTATION, "a standby without its tablespace was promoted")


@scenario()
def the_only_standby_with_the_last_commits_boots_without_a_volume(world, alpha, beta, gamma):
    _fall_behind(world, beta)
    alpha.machine.lose_power()
    gamma.machine.lose_power()
    gamma.lacks_volume, beta.is_cut_off = True, False
    gamma.machine.power_on()
    _expect_no_promotion(world, beta, FAILOVER_NS)
    gamma.lacks_volume = False
    world.expect_commits(3 * FAILOVER_NS)


def _snapshot(server: PostgresServer) -> DataDirectory:
    snapshot = copy(server.data)
    snapshot.flushed = dict(snapshot.flushed)
    snapshot.lose_power()
    return snapshot


def _boot_from_a_snapshot(world, restored, absent, lagging) -> None:
    """Afterwards only `absent` has the last commits."""
    _fall_behind(world, lagging)
    snapshot = _snapshot(restored)
    world.advance(2 * SECOND)
    absent.machine.lose_power()
    restored.machine.lose_power()
    restored.data, lagging.is_cut_off = snapshot, False
    restored.machine.power_on()
    _expect_no_promotion(world, restored, 2 * FAILOVER_NS)


@scenario()
def the_primary_boots_from_a_snapshot_of_all_volumes(world, alpha, beta, gamma):
    _boot_from_a_snapshot(world, alpha, beta, gamma)


@scenario()
def the_synchronous_standby_boots_from_a_snapshot_of_all_volumes(world, alpha, beta, gamma):
    _boot_from_a_snapshot(world, beta, alpha, gamma)


def _restore_during_an_outage(world, restored, absent, lagging) -> None:
    """`lagging` is far ahead of the snapshot, but only `absent` has the last commits."""
    snapshot = _snapshot(restored)
    world.advance(10 * SECOND)
    _fall_behind(world, lagging)
    for machine in world.machines:
        machine.lose_power()
    restored.data, lagging.is_cut_off = snapshot, False
    for machine in world.machines:
        if machine is not absent.machine:
            machine.power_on()
    _expect_no_promotion(world, restored, 2 * FAILOVER_NS)


@scenario()
def a_standby_is_restored_during_an_outage(world, alpha, beta, gamma):
    _restore_during_an_outage(world, beta, alpha, gamma)


@scenario("2w")
def the_only_standby_is_restored_during_an_outage(world, alpha, beta):
    _restore_during_an_outage(world, beta, alpha, beta)


@scenario("2w")
def the_primary_is_restored_during_an_outage(world, alpha, beta):
    _restore_during_an_outage(world, alpha, beta, beta)


@scenario("2w")
def unconfirmed_wal_is_not_awaited_after_an_outage(world, alpha, beta):
    world.advance(10 * SECOND)
    beta.is_cut_off = True
    world.advance(10 * SECOND)
    for machine in world.machines:
        machine.lose_power()
    for machine in world.machines[1:]:
        machine.power_on()
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, 2 * FAILOVER_NS)


@scenario()
def the_primary_is_lost_while_its_only_current_standby_reboots(world, alpha, beta, gamma):
    """The WAL that no standby has is unacknowledged, and no sign of a restored snapshot."""
    _fall_behind(world, beta)
    gamma.machine.lose_power()
    world.advance(3 * SECOND)
    alpha.machine.lose_power()
    gamma.machine.power_on()
    beta.is_cut_off = False
    _expect_primary(world, gamma)


@scenario()
def restart_with_replay_backlog(world, alpha, beta, gamma):
    """Only gamma has the last commits, and after a reboot it does not know that yet."""
    gamma.replay_speed = WRITE_MAX // 64
    _fall_behind(world, beta)
    alpha.machine.lose_power()
    gamma.machine.lose_power()
    gamma.machine.power_on()
    beta.is_cut_off = False
    world.advance(15 * SECOND)
    gamma.replay_speed = WRITE_MAX
    _expect_primary(world, gamma)


def _request_synchronous(world: PostgresWorld, primary: PostgresServer) -> Callable[[], bool]:
    """Return one pass of `MemberAdmission`, which is true once commits wait for a standby."""
    rule, members = StandbyList(), [one.name for one in world.servers]

    def is_enabled() -> bool:
        channel, position = primary.machine.keeper.channel, primary.flush_position[1]
        senders = {name: one.confirmed for name, one in primary.wal_senders().items()}
        if names := rule.step(
            "", 1, primary.name, members, senders, position, channel.view.known_lists
        ):
            world.make_synchronous(*synchronous.read(names))
        channel.send(ListsAnnounced(rule.announced))
        return bool(names)

    return is_enabled


@scenario(standby_count=0)
def a_standby_list_takes_effect_only_once_a_quorum_has_stored_it(world, alpha, beta, gamma):
    """The primary fails right after the change, so it has no time to report the new list."""
    is_enabled = _request_synchronous(world, alpha)
    beta.machine.disk.fails = gamma.machine.disk.fails = True
    for _ in range(5):
        if is_enabled():
            raise Violation(EXPECTATION, "commits depend on a list that no peer has stored")
        world.advance(SECOND)
    beta.machine.disk.fails = gamma.machine.disk.fails = False
    world.wait_until(EXPECTATION, is_enabled, FAILOVER_NS)
    beta.is_cut_off = True
    world.advance(200 * MS)
    alpha.machine.lose_power()
    gamma.kill()
    beta.is_cut_off = False
    world.expect_commits(3 * FAILOVER_NS)


@scenario("2w", standby_count=0)
def synchronous_replication_is_requested_while_the_standby_is_cut_off(world, alpha, beta):
    """Its WAL sender still exists, but commits must wait for it only once it has caught up."""
    is_enabled = _request_synchronous(world, alpha)
    _fall_behind(world, beta)
    for _ in range(5):
        is_enabled()
        world.advance(SECOND)
        world.expect_commits(SECOND)
    beta.is_cut_off = False
    world.wait_until(EXPECTATION, is_enabled, FAILOVER_NS)
    world.expect_commits(SECOND)
    beta.is_cut_off = True
    world.advance(200 * MS)
    alpha.machine.lose_power()
    beta.is_cut_off = False
    world.wait_until(EXPECTATION, lambda: beta.machine.is_serving, FAILOVER_NS)


@scenario()
def the_old_standby_list_outlasts_an_edit_and_a_keeper_restart(world, alpha, beta, gamma):
    """Under the new list beta alone would suffice, but it lacks commits of the old one."""
    _fall_behind(world, beta)
    world.make_synchronous(2)
    world.advance(2 * SECOND)
    alpha.machine.keeper.stop()
    alpha.machine.keeper.start()
    world.advance(3 * SECOND)
    alpha.machine.lose_power()
    gamma.kill()
    beta.is_cut_off, gamma.is_disk_hung = False, True
    world.advance(10 * SECOND)
    gamma.is_disk_hung = False
    world.wait_until(EXPECTATION, lambda: world.holder, FAILOVER_NS)


@scenario()
def the_old_standby_list_is_forgotten_once_the_new_one_has_its_commits(world, alpha, beta, gamma):
    world.make_synchronous(2)
    world.advance(4 * SECOND)
    alpha.machine.lose_power()
    gamma.is_disk_hung = True
    gamma.kill()
    world.wait_until(EXPECTATION, lambda: beta.machine.is_serving, FAILOVER_NS)


@scenario(standby_count=2)
def primary_crashes_right_after_an_edit_of_its_standby_list(world, alpha, beta, gamma):
    """Under the stored list beta would suffice, but only gamma has the last commits."""
    alpha.machine.keeper.loop.is_frozen = beta.is_cut_off = True
    alpha.machine.database, alpha.need = replace(world.database, standby_count=1), 1
    world.advance(600 * MS)
    alpha.kill()
    gamma.kill()
    alpha.machine.keeper.thaw()
    beta.is_cut_off = False
    world.expect_commits(3 * FAILOVER_NS)


@scenario()
def standby_without_a_list_is_promoted_after_an_outage_of_all_nodes(world, alpha, beta, gamma):
    """Its copy of the list is empty, as versions up to 0.5.0 can leave it after a fallback."""
    for server in (alpha, beta, gamma):
        server.machine.lose_power()
    for server in (beta, gamma):
        server.machine.database, server.need = replace(world.database, standby_count=0), 0
        server.machine.power_on()
    world.expect_commits(3 * FAILOVER_NS)
    if not any(server.accepts_writes and server.standby_names for server in (beta, gamma)):
        raise Violation(EXPECTATION, "the new primary is asynchronous")


@scenario(standby_count=0)
def standby_that_has_missed_a_new_list_is_promoted(world, alpha, beta, gamma):
    """Only gamma has stored the list, and a failed check rules it out."""
    gamma.machine.lifecheck.set_health(healthy=False)
    world.network.isolate(beta.machine.index)
    world.make_synchronous()
    beta.machine.database, beta.need = replace(world.database, standby_count=0), 0
    world.advance(5 * SECOND)
    alpha.machine.lose_power()
    world.network.restore(beta.machine.index)
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, FAILOVER_NS)
    if not beta.standby_names:
        raise Violation(EXPECTATION, "the new primary is asynchronous")


@scenario()
def old_primary_is_started_during_the_promotion(world, alpha, *_):
    """A supervisor or an operator restarts the crashed server before quorumdog does."""
    alpha.kill()
    world.wait_until(
        EXPECTATION,
        lambda: any(one.instance and one.instance.promotion_requested_ns for one in world.servers),
        FAILOVER_NS,
    )
    alpha.start()
    world.expect_commits(FAILOVER_NS)


def _start_by_hand(world: PostgresWorld, server: PostgresServer, duration_ns: int) -> None:
    """Try to start a server again and again, as a supervisor does."""
    for _ in range(duration_ns // (100 * MS)):
        if server.instance is None:
            server.start()
        world.advance(100 * MS)


def _pause(world: PostgresWorld, server: PostgresServer) -> None:
    server.machine.plan_work(PAUSE, None, 20_000)
    world.advance(SECOND)


@scenario()
def old_primary_is_started_while_its_keeper_hangs(world, alpha, *_):
    """The guardian kills the server, and no process acts after that."""
    alpha.machine.keeper.loop.is_frozen = True
    world.later(9 * SECOND, alpha.machine.keeper.thaw)
    alpha.machine.kill_node()
    _start_by_hand(world, alpha, 10 * SECOND)


@scenario()
def primary_is_killed_during_a_pause_and_started(world, alpha, *_):
    """The node process hangs, so the keeper still believes that its node is the coordinator."""
    _pause(world, alpha)
    alpha.machine.node.frozen = True
    _start_by_hand(world, alpha, 10 * SECOND)


@scenario()
def unlock_notice_is_withdrawn_without_waiting_for_a_regular_poll(world, alpha, *_):
    _pause(world, alpha)
    alpha.kill()
    world.advance(1200 * MS)
    alpha.start()
    world.wait_until(EXPECTATION, lambda: alpha.accepts_writes, FAILOVER_NS)
    keeper = alpha.machine.keeper.keeper
    world.wait_until(EXPECTATION, lambda: keeper.machine.unlock_notice is None, 300 * MS)


@scenario()
def primary_is_restarted_during_a_pause(world, alpha, *_):
    _pause(world, alpha)
    alpha.shut_down()
    _start_by_hand(world, alpha, 3 * SECOND)
    if not (alpha.accepts_writes and alpha.data.is_locked):
        raise Violation(EXPECTATION, f"alpha is not a locked primary: {alpha.describe()}")


@scenario("2w", standby_count=0)
def unlocked_primary_is_cut_off_and_started(world, alpha, beta):
    _pause(world, alpha)
    alpha.kill()
    world.advance(SECOND)
    alpha.machine.keeper.loop.is_frozen = True
    world.network.isolate(alpha.machine.index)
    _expect_no_promotion(world, beta, 5 * SECOND)
    for machine in world.machines[1:]:
        machine.keeper.stop()
        machine.keeper.start()
    _start_by_hand(world, alpha, 3 * SECOND)
    _expect_no_promotion(world, beta, SECOND)
    alpha.machine.keeper.thaw()


@scenario("2w", standby_count=0)
def primary_stays_locked_if_no_peer_hears_of_its_stop(world, alpha, beta):
    _pause(world, alpha)
    world.network.isolate(alpha.machine.index)
    alpha.kill()
    world.advance(300 * MS)
    alpha.machine.keeper.loop.is_frozen = True
    _expect_primary(world, beta)
    _start_by_hand(world, alpha, 3 * SECOND)
    alpha.machine.keeper.thaw()


@scenario("2w", standby_count=0)
def restarted_primary_is_replaced_during_the_same_pause(world, alpha, beta):
    primary_is_restarted_during_a_pause(world, alpha)
    world.advance(2 * SECOND)
    alpha.machine.lose_power()
    _expect_primary(world, beta)


def _await_planned_stop(world: PostgresWorld, server: PostgresServer) -> None:
    old = server.instance
    server.machine.keeper.restart_server()
    world.wait_until(EXPECTATION, lambda: server.instance is not old, FAILOVER_NS)


@scenario("2w")
def keepers_restart_both_servers_without_a_failover(world, alpha, beta):
    timeline = alpha.flush_position[0]
    _await_planned_stop(world, beta)
    world.expect_replication()
    _pause(world, alpha)
    _await_planned_stop(world, alpha)
    _expect_primary(world, alpha)
    if alpha.flush_position[0] != timeline:
        raise Violation(EXPECTATION, "the primary returned through a promotion")


@scenario()
def node_is_cut_off_while_its_keeper_restarts_the_primary(world, alpha, *_):
    _pause(world, alpha)
    _await_planned_stop(world, alpha)
    alpha.slowness_ns = 8 * SECOND
    world.network.isolate(alpha.machine.index)
    world.advance(FAILOVER_NS)


@scenario()
def primary_is_started_after_the_lease_and_its_node_is_cut_off(world, alpha, *_):
    """No guardian would kill this server, so it is not enough that it is locked again."""
    _pause(world, alpha)
    alpha.kill()
    world.advance(SECOND)
    alpha.machine.lose_power()
    alpha.machine.power_on()
    alpha.start()
    beta = world.servers[1].machine.keeper
    world.advance(50 * MS)
    world.wait_until(
        EXPECTATION,
        lambda: "primary is on" in beta.ineligibility or alpha.machine.is_serving,
        FAILOVER_NS,
    )
    world.network.isolate(alpha.machine.index)
    world.advance(FAILOVER_NS)


@scenario()
def primary_is_started_after_a_lease_that_its_keeper_still_assumes(world, alpha, beta, _):
    """The node process hangs, so only the guardian knows that the lease has ended."""
    _pause(world, alpha)
    alpha.kill()
    world.advance(SECOND)
    alpha.machine.node.freeze(3 * SECOND)
    world.wait_until(EXPECTATION, lambda: not alpha.machine.is_serving, FAILOVER_NS)
    world.advance(200 * MS)
    alpha.start()
    keeper = beta.machine.keeper
    world.wait_until(
        EXPECTATION,
        lambda: "primary is on" in keeper.ineligibility or alpha.machine.is_serving,
        FAILOVER_NS,
    )
    world.network.isolate(alpha.machine.index)
    world.advance(FAILOVER_NS)


@scenario()
def keeper_dies_while_it_restarts_the_primary(world, alpha, *_):
    _pause(world, alpha)
    _await_planned_stop(world, alpha)
    alpha.machine.keeper.stop()
    alpha.machine.keeper.start()
    world.expect_commits(2 * FAILOVER_NS)


@scenario()
def stopped_primary_is_started_right_after_resume(world, alpha, *_):
    _pause(world, alpha)
    alpha.kill()
    world.advance(SECOND)
    alpha.machine.plan_work(PAUSE, None, 0)
    world.wait_until(EXPECTATION, lambda: alpha.machine.keeper.ineligibility, FAILOVER_NS)
    alpha.start()
    if not alpha.data.has_standby_signal:
        raise Violation(EXPECTATION, "the failover began while alpha could start as a primary")


@scenario()
def promotion_outlasts_its_timeout(world, alpha, beta, _):
    """The successor's promotion would complete after another node has taken over."""
    beta.slowness_ns = 50 * SECOND
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    _await_promotion_request(world, beta)
    world.advance(SECOND)
    beta.is_cut_off = True  # or a rejoin would stop it
    beta.machine.lifecheck.set_health(healthy=False)
    world.advance(52 * SECOND)


@scenario()
def keeper_hangs_during_promotion(world, alpha, beta, _):
    """Only the guardian can stop the server when its node is cut off as well."""
    beta.slowness_ns = 15 * SECOND
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    _await_promotion_request(world, beta)
    beta.machine.keeper.loop.is_frozen = True
    world.network.isolate(beta.machine.index)
    world.advance(17 * SECOND)


@scenario(standby_count=0)
def the_gate_blocks_a_primary_whose_daemon_is_frozen(world, alpha, *standbys):
    alpha.machine.freeze_daemon(FAILOVER_NS)
    _expect_replaced_while_running(world, alpha, standbys)


@scenario()
def the_gate_blocks_a_promotion_that_ends_under_a_frozen_daemon(world, alpha, beta, _):
    beta.slowness_ns = 15 * SECOND
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    _await_promotion_request(world, beta)
    beta.machine.freeze_daemon(FAILOVER_NS)
    world.advance(FAILOVER_NS)


@scenario(standby_count=0)
def the_gate_outlasts_a_primary_that_survives_two_guardians(world, alpha, *standbys):
    machine = alpha.machine
    machine.survives_kills = machine.keeper.loop.is_frozen = True
    world.network.isolate(machine.index)
    machine.guardian.freeze(2 * SECOND)
    _expect_replaced_while_running(world, alpha, standbys)
    machine.crash_sentinel()
    machine.crash_guardian()
    world.advance(3 * SECOND)
    machine.survives_kills = False


def _expect_replaced_while_running(world, old: PostgresServer, standbys) -> None:
    world.wait_until(EXPECTATION, lambda: any(one.accepts_writes for one in standbys), FAILOVER_NS)
    world.advance(2 * SECOND)
    if not old.accepts_connections or old.instance.in_recovery:
        raise Violation(EXPECTATION, f"the gate was not needed: {old.describe()}")


@scenario(standby_count=0)
def disks_of_the_primary_and_the_preferred_standby_hang(world, alpha, beta, gamma):
    alpha.is_disk_hung = beta.is_disk_hung = True
    world.advance(29 * SECOND)
    if not alpha.machine.is_serving:
        raise Violation(EXPECTATION, "the primary was given up early")
    _expect_primary(world, gamma)


@scenario("2w", standby_count=0)
def shared_storage_hangs_and_returns_to_the_standby_first(world, alpha, beta):
    """Logins hang too, as when the server log is on that disk."""
    instance = alpha.instance
    alpha.is_disk_hung = beta.is_disk_hung = instance.is_hung = True
    world.advance(45 * SECOND)
    beta.is_disk_hung = False
    world.advance(2 * SECOND)
    alpha.is_disk_hung = instance.is_hung = False
    world.advance(10 * SECOND)
    if alpha.instance is not instance:
        raise Violation(EXPECTATION, "the primary was killed")


@scenario("2w", hung_ms=10_000, falls_back=True)
def shared_stalls_outlast_a_short_hang_timeout(world, alpha, beta):
    instance = alpha.instance
    for has_disks in (False, True):
        instance.is_hung = beta.instance.is_hung = True
        alpha.is_disk_hung = beta.is_disk_hung = has_disks
        world.advance(20 * SECOND)
        for server in (beta, alpha):
            server.is_disk_hung = False
            server.continue_postmaster()
            world.advance(2 * SECOND)
        world.advance(5 * SECOND)
        if alpha.instance is not instance:
            raise Violation(EXPECTATION, "the primary was killed")
    alpha.is_disk_hung = True
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, 15 * SECOND)


@scenario("2w", hung_ms=10_000, falls_back=True)
def smart_shutdown_waits_for_a_client(world, alpha, beta):
    alpha.instance.stop_at_ns = HOUR_NS
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, 15 * SECOND)


@scenario()
def switchover_is_forced_while_the_disk_hangs(world, alpha, beta, gamma):
    alpha.is_disk_hung = True
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    request = {"event": "request", "verb": "evict", "node": alpha.name, "rid": 1}
    gamma.machine.keeper.link.command(request)
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes or gamma.accepts_writes, FAILOVER_NS)


@scenario("2w", falls_back=True)
def outdated_standby_takes_over_from_a_hung_primary(world, alpha, beta):
    beta.is_cut_off = True
    world.wait_until(EXPECTATION, lambda: alpha.names_override == "", FAILOVER_NS)
    alpha.instance.is_hung = True
    world.advance(12 * SECOND)
    beta.machine.keeper.accept_loss()
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, 10 * SECOND)


@scenario("2w", falls_back=True)
def operator_moves_away_from_a_primary_behind_a_firewall(world, alpha, beta):
    """The standby of an idle primary seems to have caught up."""
    alpha.has_clients, running = False, alpha.instance
    world.advance(SECOND)
    beta.is_cut_off = True
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    world.advance(8 * SECOND)
    if alpha.instance is not running or not alpha.accepts_writes:
        raise Violation(EXPECTATION, "alpha was shut down for a standby that cannot reach it")
    alpha.machine.stop_service()
    world.wait_until(EXPECTATION, lambda: alpha.machine.guardian is None, 2 * FAILOVER_NS)
    world.advance(3 * SECOND)
    beta.machine.keeper.accept_loss()
    _expect_primary(world, beta)


@scenario("2w", standby_count=0)
def disk_hangs_during_a_switchover(world, alpha, beta):
    alpha.is_disk_hung = True
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    world.advance(25 * SECOND)
    _expect_primary(world, beta)


@scenario(standby_count=0)
def standby_with_the_most_wal_has_a_slow_disk(world, alpha, beta, gamma):
    """Its answer and its promotion both exceed the fixed time limits."""
    gamma.sync_ns, gamma.slowness_ns = 2200 * MS, 35 * SECOND
    _fall_behind(world, beta)
    alpha.machine.lose_power()
    world.advance(55 * SECOND)
    _expect_primary(world, gamma)


@scenario()
def query_blocks_the_successor(world, alpha, beta, _):
    """A switchover terminates the query."""
    beta.instance.query_until_ns = HOUR_NS
    world.advance(2 * SECOND)
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    _await_promotion_request(world, beta)
    _expect_primary(world, beta)


@scenario()
def archive_blocks_the_promotion_of_all_standbys(world, alpha, beta, gamma):
    """Each is restarted in turn, without waiting for the time limit of its promotion."""
    beta.instance.hangs_in_archive = gamma.instance.hangs_in_archive = True
    alpha.machine.lose_power()
    world.expect_commits(2 * FAILOVER_NS)


@scenario()
def queries_block_all_standbys(world, alpha, beta, gamma):
    """One must be promoted, and the other must confirm its commits."""
    beta.instance.query_until_ns = gamma.instance.query_until_ns = HOUR_NS
    world.advance(2 * SECOND)
    alpha.machine.lose_power()
    world.expect_commits(FAILOVER_NS)


@scenario()
def replay_paused_on_all_standbys(world, alpha, beta, gamma):
    """As after a higher `max_connections` on the primary."""
    beta.instance.is_paused = gamma.instance.is_paused = True
    world.advance(2 * SECOND)
    alpha.machine.lose_power()
    world.expect_commits(FAILOVER_NS)


@scenario(delayed_node="beta")
def delayed_standby_is_ahead(world, alpha, _, gamma):
    """Gamma fetches the missing WAL from it, and then needs it to confirm commits."""
    _fall_behind(world, gamma)
    alpha.machine.lose_power()
    gamma.is_cut_off = False
    _expect_primary(world, gamma)


@scenario()
def drained_standby_is_ahead(world, alpha, beta, gamma):
    """Gamma fetches the missing WAL from it."""
    alpha.machine.plan_work(DRAIN, beta.name, 30_000)
    _fall_behind(world, gamma)
    alpha.machine.lose_power()
    gamma.is_cut_off = False
    _expect_primary(world, gamma)


@scenario()
def two_promotions_take_the_same_timeline(world, alpha, beta, _):
    """Beta is cut off at the moment when it accepts writes, so nobody has its history file."""
    beta.slowness_ns = SECOND // 4
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    _await_promotion_request(world, beta)
    world.network.isolate(beta.machine.index)
    world.expect_commits(FAILOVER_NS)
    if beta.data.histories.get(2) in (None, world.holder.postgres.data.histories[2]):
        raise Violation(EXPECTATION, "there is only one timeline 2")


@scenario(standby_count=0)
def successor_misses_the_last_commits(world, alpha, beta, _):
    """Replication stalls between the check of the successor and the shutdown."""
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    world.advance(SECOND // 20)
    beta.is_cut_off = True
    world.advance(20 * SECOND)
    _expect_primary(world, alpha)


@scenario("2w", standby_count=0)
def asynchronous_failover(world, alpha, beta):
    """The last commits are lost, although no keeper has seen a lag."""
    beta.is_cut_off = True
    world.advance(SECOND // 10)
    alpha.machine.lose_power()
    _expect_primary(world, beta)


@scenario()
def reinstalled_node_has_forgotten_a_failover(world, alpha, *standbys):
    """The old primary returns with a reinstalled node, and neither knows of the failover."""
    alpha.machine.lose_power()
    world.expect_commits(FAILOVER_NS)
    primary = world.holder.postgres
    (reinstalled,) = {*standbys} - {primary}
    world.advance(2 * SECOND)
    primary.machine.lose_power()
    reinstalled.machine.lose_power()
    reinstalled.machine.keeper.stored = KeeperRecord()
    alpha.machine.power_on()
    reinstalled.machine.power_on()
    world.advance(60 * SECOND)


@scenario()
def successor_returns_after_another_failover(world, alpha, beta, gamma):
    """It remembers the switchover, and is elected before any other keeper can contradict it."""
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    for _ in range(FAILOVER_NS // MS * 10):
        if beta.machine.node.node.election_view().inherited:
            break
        world.advance(MS // 10)
    world.network.isolate(beta.machine.index)
    world.advance(SECOND)
    world.expect_commits(FAILOVER_NS)
    world.advance(5 * SECOND)
    standby = gamma if alpha.accepts_writes else alpha
    alpha.machine.lose_power()
    gamma.machine.lose_power()
    world.network.restore(beta.machine.index)
    standby.slowness_ns = 5 * SECOND
    standby.machine.power_on()
    world.advance(60 * SECOND)


@scenario()
def node_turns_unhealthy_during_its_promotion(world, alpha, *standbys):
    """The other standby has all of the old primary's WAL, so it need not wait for that node."""
    for server in standbys:
        server.slowness_ns = SECOND
    alpha.has_clients = False
    world.advance(SECOND)
    alpha.machine.lose_power()

    def promoting():
        return [server for server in standbys if server.instance.promotion_requested_ns]

    world.wait_until(EXPECTATION, promoting, FAILOVER_NS)
    (first,) = promoting()
    first.machine.keeper.loop.is_frozen = True
    world.wait_until(EXPECTATION, lambda: first.accepts_writes, FAILOVER_NS)
    first.machine.lifecheck.set_health(healthy=False)
    world.later(3 * SECOND, first.machine.keeper.thaw)
    world.expect_commits(3 * FAILOVER_NS)


@scenario()
def abandoned_promotion_returns_during_a_failover(world, alpha, beta, _):
    """Beta never followed the last primary, so it has confirmed none of its commits."""
    beta.slowness_ns = SECOND // 4
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    _await_promotion_request(world, beta)
    world.network.isolate(beta.machine.index)
    world.advance(SECOND)
    world.expect_commits(FAILOVER_NS)
    world.advance(5 * SECOND)
    world.holder.lose_power()
    world.network.restore(beta.machine.index)
    world.expect_commits(3 * FAILOVER_NS)


@scenario(standby_count=0)
def drained_standby_cannot_hand_over_its_wal(world, alpha, beta, gamma):
    """With asynchronous replication, gamma's small lag must not prevent the failover."""
    alpha.machine.plan_work(DRAIN, beta.name, 40_000)
    world.advance(2 * SECOND)
    gamma.is_cut_off = True
    world.advance(SECOND // 5)
    alpha.machine.lose_power()
    _expect_primary(world, gamma)


@scenario(standby_count=0, delayed_node="gamma")
def outage_leaves_a_delay_in_effect(world, alpha, beta, gamma):
    """Only the last primary may lead, so nothing is gained if gamma replays its backlog."""
    world.advance(5 * SECOND)
    for server in (alpha, beta, gamma):
        server.machine.lose_power()
    beta.machine.power_on()
    gamma.machine.power_on()
    world.advance(30 * SECOND)
    if gamma.instance.wait_event != "RecoveryApplyDelay":
        raise Violation(EXPECTATION, f"the delay was overridden: {gamma.describe()}")


@scenario("5", standby_count=0, delayed_node="gamma")
def a_spare_delayed_standby_does_not_hold_up_a_failover(world, alpha, _, gamma, *__):
    """If it were listed, it would have to return, and replay its backlog to find its last WAL."""
    world.wait_until(EXPECTATION, _request_synchronous(world, alpha), FAILOVER_NS)
    alpha.machine.keeper.channel.send(ListsAnnounced(frozenset()))
    world.advance(10 * SECOND)
    for server in (alpha, gamma):
        server.machine.lose_power()
    world.expect_commits(FAILOVER_NS)


@scenario(standby_count=0, delayed_node="gamma")
def a_delayed_standby_is_listed_if_commits_need_it_after_a_failover(world, alpha, beta, _):
    world.wait_until(EXPECTATION, _request_synchronous(world, alpha), FAILOVER_NS)
    world.advance(5 * SECOND)
    alpha.machine.lose_power()
    _expect_primary(world, beta)


@scenario(synchronous_commit="remote_apply", delayed_node="gamma")
def commits_await_the_replay_of_a_delayed_standby(world, alpha, beta, _):
    """Its delay stays suspended for as long as it is the only standby."""
    alpha.machine.lose_power()
    _expect_primary(world, beta)
    for _ in range(10):
        world.advance(SECOND)
        world.expect_commits(SECOND)


@scenario(synchronous_commit="remote_apply", delayed_node="gamma")
def the_only_prompt_standby_vanishes_beside_a_delayed_one(world, _, beta, gamma):
    """Its WAL sender seems to stream until `wal_sender_timeout`."""
    beta.machine.lose_power()
    world.advance(SECOND)
    world.expect_commits(10 * SECOND)
    for _ in range(10):
        world.advance(SECOND)
        world.expect_commits(SECOND)
    beta.machine.power_on()
    world.wait_until(EXPECTATION, lambda: gamma.apply_delay_ns > 0, 60 * SECOND)


@scenario(synchronous_commit="remote_apply")
def the_only_prompt_standby_vanishes_beside_a_paused_one(world, _, beta, gamma):
    gamma.instance.is_paused = True
    world.advance(10 * SECOND)
    if not gamma.instance.is_paused:
        raise Violation(EXPECTATION, "the pause was overridden without need")
    beta.machine.lose_power()
    world.advance(SECOND)
    world.expect_commits(10 * SECOND)


@scenario(synchronous_commit="remote_apply")
def queries_block_the_replay_of_all_standbys(world, _, *standbys):
    for standby in standbys:
        standby.instance.query_until_ns = world.heap.now + 600 * SECOND
    world.advance(SECOND)
    world.expect_commits(10 * SECOND)


@scenario(synchronous_commit="remote_apply", delayed_node="gamma")
def a_query_is_given_up_before_a_delay(world, _, beta, gamma):
    beta.instance.query_until_ns = world.heap.now + 600 * SECOND
    for _ in range(100):
        world.advance(SECOND // 10)
        if not gamma.apply_delay_ns:
            raise Violation(EXPECTATION, "the delay was suspended")
    world.expect_commits(SECOND)


@scenario()
def all_daemons_are_stopped(world, *_):
    """In any order. No server is killed, and the cluster comes back without an operator."""
    world.stop_and_start()


@scenario(topology="2w")
def all_daemons_of_a_pair_and_its_witness_are_stopped(world, *_):
    world.stop_and_start()


@scenario()
def a_node_is_stopped_while_it_promotes(world, alpha, *standbys):
    """The promotion completes, so that the server can be shut down instead of being killed."""

    def promoting():  # the standby that first reports the end of the WAL
        return [server for server in standbys if server.instance.promotion_requested_ns]

    alpha.machine.stop_service()
    world.wait_until(EXPECTATION, promoting, FAILOVER_NS)
    (successor,) = promoting()
    successor.machine.stop_service()
    world.wait_until(EXPECTATION, lambda: successor.machine.guardian is None)
    if successor.data.cluster_state != "shut down":
        raise Violation(EXPECTATION, f"{successor.name} was killed: {successor.describe()}")


# --- two nodes


def _expect_refusal(
    world: PostgresWorld, server: PostgresServer, command: str, after_ns: int = FAILOVER_NS
) -> None:
    world.advance(after_ns)
    reason = server.machine.keeper.ineligibility
    if server.accepts_writes or command not in reason:
        raise Violation(EXPECTATION, f"{server.name} does not ask for {command}: {reason}")


def _stall_ns(world: PostgresWorld, limit_ns: int) -> int:
    """Wait until commits have stopped, and return how long they take to resume."""
    world.advance(SECOND // 5)
    return world.expect_commits(limit_ns)


@scenario("manual", falls_back=True)
def standby_of_a_pair_is_rebooted_and_then_loses_power(world, alpha, beta):
    beta.machine.stop_service()
    world.wait_until(EXPECTATION, lambda: beta.machine.guardian is None)
    beta.machine.lose_power()
    _stall_ns(world, SECOND)
    beta.machine.start_service()
    beta.machine.power_on()
    world.expect_promise()
    beta.machine.lose_power()
    _stall_ns(world, 10 * SECOND)
    _expect_primary(world, alpha)


@scenario("fence", falls_back=True)
def standby_server_of_a_pair_stalls(world, _, beta):
    """Its keeper acknowledges the fallback, so the long promise is not awaited."""
    beta.is_cut_off = True
    _stall_ns(world, 12 * SECOND)


@scenario("manual", falls_back=True)
def primary_of_a_pair_fails_in_each_way_that_its_standby_notices(world, alpha, beta):
    primary, standby = alpha, beta
    for fail in ("crash_guardian", "kill_node", "stop_service", None):
        getattr(primary.machine, fail)() if fail else primary.kill()
        world.wait_until(EXPECTATION, lambda standby=standby: standby.accepts_writes, FAILOVER_NS)
        _expect_primary(world, standby)
        world.heal()
        world.expect_promise()
        world.advance(3 * SECOND)
        primary, standby = standby, primary


@scenario("fence", falls_back=True)
def isolated_primary_is_fenced_before_it_falls_back(world, alpha, beta):
    beta.machine.fence_ns = 9 * SECOND
    world.network.isolate(alpha.machine.index)
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, FAILOVER_NS)
    _expect_primary(world, beta)


@scenario("fence", standby_count=0, lag_max=1 << 20)
def isolated_asynchronous_primary_is_fenced(world, alpha, beta):
    world.checker.unnoticed_s = 5
    isolated_primary_is_fenced_before_it_falls_back(world, alpha, beta)


@scenario("fence", standby_count=0, lag_max=1 << 20)
def isolated_primary_that_cannot_hold_its_commits_is_killed(world, alpha, beta):
    world.checker.unnoticed_s, alpha.instance.is_hung = 7, True
    beta.machine.fence_ns = 9 * SECOND
    world.network.isolate(alpha.machine.index)
    world.wait_until(EXPECTATION, lambda: not alpha.accepts_writes, 8 * SECOND)
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, FAILOVER_NS)
    _expect_primary(world, beta)


@scenario("fence", standby_count=0, lag_max=1 << 20)
def isolated_primary_is_killed_if_its_checkpointer_ignores_the_hold(world, alpha, beta):
    world.checker.unnoticed_s = 7
    alpha.occupy_checkpointer(HOUR_NS)
    isolated_primary_is_fenced_before_it_falls_back(world, alpha, beta)


@scenario("fence", standby_count=0, lag_max=1 << 20)
def isolated_primary_is_killed_if_its_checkpointer_ignores_a_new_list(world, alpha, beta):
    alpha.occupy_checkpointer(HOUR_NS)
    world.make_synchronous()
    world.checker.is_synchronous = False
    world.network.isolate(alpha.machine.index)
    beta.machine.fence_ns = 9 * SECOND
    world.wait_until(EXPECTATION, lambda: not alpha.accepts_writes, 8 * SECOND)
    world.advance(FAILOVER_NS)  # a fence may be under way


def _clear_list_unseen(world: PostgresWorld, server: PostgresServer, duration_ns: int) -> None:
    """The checkpointer reads an empty list, and is then too busy to read the restored one."""
    world.advance(3 * SECOND)
    server.reload()
    server.instance.has_list = world.checker.is_synchronous = False
    server.occupy_checkpointer(duration_ns)


@scenario("fence", lag_max=1 << 20)
def primary_without_its_standby_is_killed_if_its_list_was_cleared_unseen(world, alpha, beta):
    _clear_list_unseen(world, alpha, HOUR_NS)
    beta.machine.lose_power()
    world.wait_until(EXPECTATION, lambda: not alpha.accepts_writes, 8 * SECOND)


@scenario("fence", lag_max=1 << 20)
def a_standby_that_was_cut_off_from_an_unseen_change_qualifies_its_report(world, alpha, beta):
    _clear_list_unseen(world, alpha, HOUR_NS)
    world.checker.has_unseen_change, world.checker.unnoticed_s = True, 8
    world.network.isolate(beta.machine.index)
    beta.machine.fence_ns = 9 * SECOND
    world.wait_until(EXPECTATION, lambda: beta.machine.is_serving, 2 * FAILOVER_NS)


@scenario("2w", lag_max=1 << 20)
def the_lag_limit_outlasts_an_outage_after_an_unseen_change(world, alpha, beta):
    _clear_list_unseen(world, alpha, HOUR_NS)
    world.checker.has_unseen_change = True
    world.network.isolate(beta.machine.index)
    world.advance(6 * SECOND)
    for machine in world.machines:
        machine.lose_power()
    world.network.heal()
    for machine in world.machines[1:]:
        machine.power_on()
    _expect_no_promotion(world, beta, FAILOVER_NS)


@scenario("2w", lag_max=1 << 20)
def unconfirmed_wal_beyond_the_lag_limit_is_awaited_after_an_outage(world, alpha, beta):
    """It may be a bulk load, or the commits of a session with `synchronous_commit = local`."""
    world.advance(3 * SECOND)
    alpha.reload()
    world.network.isolate(beta.machine.index)
    world.advance(6 * SECOND)
    for machine in world.machines:
        machine.lose_power()
    world.network.heal()
    for machine in world.machines[1:]:
        machine.power_on()
    _expect_no_promotion(world, beta, FAILOVER_NS)
    alpha.machine.power_on()
    _expect_primary(world, alpha)


@scenario("2w", standby_count=0, lag_max=1 << 20)
def a_restarted_witness_remembers_the_lag_of_a_standby_that_was_cut_off(world, alpha, beta):
    world.advance(3 * SECOND)
    world.network.isolate(beta.machine.index)
    world.advance(8 * SECOND)
    witness = world.machines[2]
    alpha.machine.lose_power()
    witness.lose_power()
    world.network.heal()
    witness.power_on()
    _expect_no_promotion(world, beta, FAILOVER_NS)


@scenario("2w")
def an_old_minor_release_is_not_promoted_before_its_checkpointer_starts(world, alpha, beta):
    beta.start_window_ns = 15 * SECOND
    beta.crash_backend()
    world.advance(4 * SECOND)
    alpha.machine.lose_power()
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, FAILOVER_NS)
    if not beta.instance.has_list:
        raise Violation(EXPECTATION, "commits do not wait for a standby")


@scenario("2w")
def commits_from_the_start_of_an_old_minor_release_are_awaited(world, alpha, beta):
    alpha.start_window_ns, beta.is_cut_off = 2 * SECOND, True
    alpha.crash_backend()
    world.advance(6 * SECOND)
    alpha.machine.lose_power()
    beta.is_cut_off = False
    _expect_no_promotion(world, beta, 10 * SECOND)


@scenario("2w")
def an_old_minor_release_is_replaced_once_its_first_commits_are_replicated(world, alpha, beta):
    alpha.start_window_ns = 2 * SECOND
    alpha.crash_backend()
    world.advance(10 * SECOND)
    alpha.machine.keeper.stop()
    alpha.machine.keeper.start()
    world.advance(SECOND)
    alpha.machine.lose_power()
    world.wait_until(EXPECTATION, lambda: beta.machine.is_serving, FAILOVER_NS)


@scenario("2w")
def a_failover_after_a_keeper_restart_waits_for_no_checkpoint(world, alpha, beta):
    beta.reload()
    world.advance(2 * SECOND)
    beta.occupy_checkpointer(FAILOVER_NS)
    beta.machine.keeper.stop()
    beta.machine.keeper.start()
    world.advance(3 * SECOND)
    alpha.machine.lose_power()
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, 8 * SECOND)


@scenario("fence", lag_max=1 << 20)
def primary_survives_a_reload_that_its_checkpointer_has_not_read(world, alpha, beta):
    world.advance(3 * SECOND)
    instance = alpha.instance
    alpha.occupy_checkpointer(HOUR_NS)
    alpha.reload()
    beta.machine.lose_power()
    world.advance(12 * SECOND)
    if alpha.instance is not instance or not instance.test_commit:
        raise Violation(EXPECTATION, "the primary was killed, or its list was not tested")


@scenario("2w")
def commits_under_a_list_that_was_cleared_unseen_are_reported_as_lost(world, alpha, beta):
    _clear_list_unseen(world, alpha, 500 * MS)
    beta.is_cut_off = True
    world.advance(3 * SECOND)
    alpha.machine.lose_power()
    beta.is_cut_off = False
    world.wait_until(EXPECTATION, lambda: beta.machine.is_serving, FAILOVER_NS)


@scenario("2w")
def primary_crashes_right_after_synchronous_commit_was_lowered(world, alpha, beta):
    alpha.has_clients = False
    world.advance(3 * SECOND)
    alpha.machine.keeper.loop.is_frozen = beta.is_cut_off = alpha.has_clients = True
    alpha.machine.database = replace(world.database, synchronous_commit="local")
    world.checker.is_synchronous = False
    world.advance(600 * MS)
    alpha.kill()
    alpha.machine.keeper.thaw()
    beta.is_cut_off = False
    world.expect_commits(FAILOVER_NS)


@scenario("fence", standby_count=0, lag_max=1 << 20)
def primary_survives_a_hold_that_takes_effect_late(world, alpha, beta):
    instance = alpha.instance
    alpha.occupy_checkpointer(3500 * MS)
    beta.machine.lose_power()
    world.advance(40 * SECOND)
    _expect_primary(world, alpha)
    if alpha.instance is not instance:
        raise Violation(EXPECTATION, "the primary was killed")


@scenario("fence", standby_count=0, lag_max=1 << 20)
def primary_needs_no_hold_while_the_standby_of_a_silent_keeper_streams(world, alpha, beta):
    alpha.occupy_checkpointer(HOUR_NS)
    beta.machine.keeper.loop.is_frozen = True
    for _ in range(12):
        world.advance(SECOND)
        world.expect_commits(SECOND)
    beta.machine.keeper.thaw()


@scenario(standby_count=0)
def a_list_that_the_checkpointer_has_not_read_proves_no_lossless_failover(world, alpha, *standbys):
    alpha.occupy_checkpointer(HOUR_NS)
    world.make_synchronous()
    world.checker.is_synchronous = False
    world.advance(5 * SECOND)
    for server in standbys:
        server.is_cut_off = True
    world.advance(200 * MS)
    alpha.machine.lose_power()
    for server in standbys:
        server.is_cut_off = False
    world.expect_commits(FAILOVER_NS)


@scenario(standby_count=0)
def a_promotion_waits_until_the_checkpointer_has_read_the_list(world, alpha, beta, gamma):
    for server in (beta, gamma):
        server.occupy_checkpointer(15 * SECOND)
    world.make_synchronous()
    world.advance(5 * SECOND)
    alpha.machine.lose_power()
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes or gamma.accepts_writes, FAILOVER_NS)
    if any(one.accepts_writes and not one.instance.has_list for one in (beta, gamma)):
        raise Violation(EXPECTATION, "commits do not wait for a standby")


@scenario(standby_count=0)
def a_switchover_after_a_keeper_restart_stops_no_primary_before_the_proof(world, alpha, beta, _):
    world.make_synchronous()
    world.advance(5 * SECOND)
    beta.occupy_checkpointer(14 * SECOND)
    beta.machine.keeper.stop()
    beta.reload()  # this outdates the stored proof
    beta.machine.keeper.start()
    world.advance(5 * SECOND)
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    for _ in range(12):
        world.advance(SECOND)
        if not alpha.accepts_writes:
            raise Violation(EXPECTATION, "the primary was stopped")
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, FAILOVER_NS)


@scenario(standby_count=0)
def a_busy_checkpointer_delays_no_promotion_under_a_proven_list(world, alpha, beta, gamma):
    world.make_synchronous()
    world.advance(5 * SECOND)
    for server in (beta, gamma):
        server.occupy_checkpointer(HOUR_NS)
    alpha.machine.lose_power()
    world.expect_commits(FAILOVER_NS)


@scenario("fence", standby_count=0, lag_max=1 << 20)
def isolated_primary_is_killed_if_its_keeper_hangs(world, alpha, beta):
    world.checker.unnoticed_s, beta.machine.fence_ns = 9, 9 * SECOND
    alpha.machine.keeper.loop.is_frozen = True
    world.network.isolate(alpha.machine.index)
    world.wait_until(EXPECTATION, lambda: not alpha.accepts_writes, 9 * SECOND)
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, FAILOVER_NS)


@scenario("fence", standby_count=0, lag_max=1 << 20)
def primary_of_a_pair_recovers_when_its_dead_keeper_returns(world, alpha, beta):
    alpha.machine.keeper.stop()
    beta.machine.lose_power()
    world.wait_until(EXPECTATION, lambda: not alpha.accepts_writes, 9 * SECOND)
    world.advance(5 * SECOND)
    alpha.machine.keeper.start()
    world.expect_commits(2 * FAILOVER_NS)


@scenario("fence", standby_count=0, lag_max=1 << 20)
def a_pause_spares_no_primary_that_its_keeper_cannot_hold_back(world, alpha, beta):
    _pause(world, alpha)
    alpha.instance.is_hung, beta.machine.fence_ns = True, 9 * SECOND
    world.network.isolate(alpha.machine.index)
    world.wait_until(EXPECTATION, lambda: not alpha.accepts_writes, 8 * SECOND)
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, FAILOVER_NS)


def _expect_to_outlast_keeper(world: PostgresWorld, server: PostgresServer, seconds: int) -> None:
    instance = server.instance
    server.machine.keeper.stop()
    world.advance(seconds * SECOND)
    server.machine.keeper.start()
    world.advance(5 * SECOND)
    if server.instance is not instance:
        raise Violation(EXPECTATION, f"{server.name} was killed: {server.describe()}")


@scenario("fence", standby_count=0, lag_max=1 << 30)
def primary_of_a_pair_outlasts_a_keeper_that_no_promise_needs(world, alpha, beta):
    _expect_to_outlast_keeper(world, alpha, 12)
    beta.machine.lose_power()
    _expect_to_outlast_keeper(world, alpha, 6)
    world.wait_until(EXPECTATION, lambda: alpha.machine.keeper.stored.is_alone)
    _expect_to_outlast_keeper(world, alpha, 12)


@scenario("fence", standby_count=0, lag_max=1 << 20)
def primary_without_a_keeper_outlasts_the_exit_of_its_peer(world, alpha, beta):
    world.later(SECOND, beta.machine.stop_service)
    _expect_to_outlast_keeper(world, alpha, 20)


@scenario("2w", standby_count=0, lag_max=1 << 20)
def primary_is_lost_after_it_has_led_by_udp_alone(world, alpha, beta):
    """Its heartbeats arrive, but neither its WAL nor its reports of the WAL position."""
    world.network.is_tcp_stalled = True
    world.advance(8 * SECOND)
    _expect_primary(world, alpha)
    alpha.machine.lose_power()
    world.network.is_tcp_stalled = False
    _expect_no_promotion(world, beta, FAILOVER_NS)


@scenario("2w", standby_count=0, lag_max=1 << 20)
def primary_is_replaced_once_tcp_has_returned(world, alpha, beta):
    world.network.is_tcp_stalled = True
    world.advance(5 * SECOND)
    world.network.is_tcp_stalled = False
    world.advance(10 * SECOND)
    alpha.machine.lose_power()
    _expect_primary(world, beta)


def _kill_successor_of_node_without_tcp(world, alpha, beta, gamma) -> PostgresServer:
    """The last reports that alpha has of its peers still name it as the primary."""
    world.network.without_tcp, alpha.is_cut_off = alpha.machine.index, True
    world.network.isolate(alpha.machine.index)
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes or gamma.accepts_writes, FAILOVER_NS)
    world.expect_commits(FAILOVER_NS)
    world.network.restore(alpha.machine.index)
    alpha.start()
    world.advance(3 * SECOND)
    successor = beta if beta.accepts_writes else gamma
    successor.kill()
    return successor


@scenario()
def old_primary_is_elected_by_udp_alone(world, alpha, beta, gamma):
    _kill_successor_of_node_without_tcp(world, alpha, beta, gamma)
    _expect_no_promotion(world, alpha, 15 * SECOND)


@scenario()
def node_without_tcp_gives_up_the_lead(world, alpha, beta, gamma):
    killed = _kill_successor_of_node_without_tcp(world, alpha, beta, gamma)
    world.wait_until(
        EXPECTATION, lambda: alpha.machine.node.node.election_view().epoch, FAILOVER_NS
    )
    world.advance(SECOND)
    killed.start()
    world.expect_commits(10 * SECOND)


@scenario()
def old_primary_is_elected_before_its_connections_time_out(world, alpha, beta, gamma):
    """The timeout depends on the node's own timing, and starts only when it sends something."""
    node = alpha.machine.node
    usual_ns, node.user_timeout_ns = node.user_timeout_ns, HOUR_NS
    old_primary_is_elected_by_udp_alone(world, alpha, beta, gamma)
    node.user_timeout_ns = usual_ns


@scenario("fence", standby_count=0, lag_max=1 << 20)
def primary_without_tcp_is_killed_if_its_keeper_hangs(world, alpha, _):
    """The standby answers heartbeats, but cannot learn that the position is outdated."""
    world.checker.unnoticed_s = 9
    world.network.is_tcp_stalled = alpha.machine.keeper.loop.is_frozen = True
    world.wait_until(EXPECTATION, lambda: not alpha.accepts_writes, 9 * SECOND)


@scenario(standby_count=0, lag_max=1 << 20)
def primary_is_lost_while_its_keeper_hangs(world, alpha, beta, gamma):
    alpha.machine.keeper.loop.is_frozen = beta.is_cut_off = gamma.is_cut_off = True
    world.advance(6 * SECOND)
    alpha.machine.lose_power()
    _expect_no_promotion(world, beta, FAILOVER_NS)
    _expect_no_promotion(world, gamma, SECOND)


@scenario()
def unhealthy_primary_stays_while_its_keeper_hangs(world, alpha, beta, _):
    """Commits may have stopped waiting for the standbys since the keeper's last report."""
    world.advance(5 * SECOND)
    alpha.machine.keeper.loop.is_frozen = True
    alpha.machine.node.post(LifecheckReported(alpha.machine.name, Verdict.DEAD, "web: down"))
    _expect_no_promotion(world, beta, 25 * SECOND)
    assert alpha.machine.kernel.has_vip


@scenario("2w", standby_count=0)
def primary_leaves_a_full_disk_once_its_standby_has_space(world, alpha, beta):
    alpha.is_disk_full = beta.is_disk_full = True
    _expect_no_promotion(world, beta, 8 * SECOND)
    beta.is_disk_full = False
    world.wait_until(EXPECTATION, lambda: beta.machine.is_serving, 10 * SECOND)
    alpha.is_disk_full = False


@scenario("2w")
def primary_that_has_outlived_its_keeper_is_awaited(world, alpha, beta):
    """The standby still shows a stream, and an operator may have cleared the list meanwhile."""
    alpha.machine.keeper.loop.is_frozen = beta.is_cut_off = True
    world.advance(12 * SECOND)
    alpha.kill()
    _expect_no_promotion(world, beta, 12 * SECOND)


@scenario("2w", lag_max=1 << 20)
def primary_is_reconfigured_and_crashes_without_its_keeper(world, alpha, beta):
    world.advance(3 * SECOND)
    alpha.machine.keeper.loop.is_frozen = True
    world.advance(SECOND)
    alpha.machine.keeper.has_missed_edit = True
    alpha.kill()
    _expect_no_promotion(world, beta, 10 * SECOND)
    alpha.machine.keeper.thaw()
    world.wait_until(EXPECTATION, lambda: beta.machine.is_serving, 5 * SECOND)


@scenario("2w", lag_max=1 << 20)
def primary_is_reconfigured_and_lost_without_its_keeper(world, alpha, beta):
    world.advance(3 * SECOND)
    alpha.machine.keeper.loop.is_frozen = True
    world.advance(8 * SECOND)
    alpha.machine.keeper.has_missed_edit = True
    world.advance(2 * SECOND)
    alpha.machine.lose_power()
    _expect_no_promotion(world, beta, 10 * SECOND)


@scenario("2w", lag_max=1 << 20)
def primary_is_reconfigured_and_lost_as_its_keeper_freezes(world, alpha, beta):
    world.advance(3 * SECOND)
    alpha.machine.keeper.loop.is_frozen = True
    alpha.machine.node.post(SettingsDoubted(is_in_doubt=True))
    world.advance(SECOND // 5)
    alpha.machine.lose_power()
    _expect_no_promotion(world, beta, 8 * SECOND)


@scenario("2w", lag_max=1 << 20)
def primary_is_lost_after_its_keeper_was_late_to_verify_an_edit(world, alpha, beta):
    world.advance(3 * SECOND)
    for is_in_doubt in (True, False):
        alpha.machine.node.post(SettingsDoubted(is_in_doubt))
        world.advance(SECOND)
    alpha.machine.lose_power()
    world.wait_until(EXPECTATION, lambda: beta.machine.is_serving, FAILOVER_NS)


@scenario("2w", lag_max=1 << 20)
def primary_is_lost_after_it_has_outlived_its_keeper(world, alpha, beta):
    """Commits hang, so an operator may have run an ALTER ROLE that no standby has received."""
    alpha.machine.keeper.loop.is_frozen = beta.is_cut_off = True
    world.advance(12 * SECOND)
    alpha.machine.lose_power()
    _expect_no_promotion(world, beta, 8 * SECOND)


@scenario("2w")
def primary_is_lost_before_an_alter_role_is_polled_or_replayed(world, alpha, beta):
    alpha.machine.keeper.loop.is_frozen, beta.replay_speed = True, 0
    timeline, position = alpha.flush_position
    timeline.lowered = range(position + RECORD, 1 << 62)
    world.advance(SECOND // 2)
    alpha.machine.lose_power()
    world.wait_until(EXPECTATION, lambda: not beta.upstream, FAILOVER_NS)
    world.advance(SECOND)
    world.heal_server(beta)
    _expect_no_promotion(world, beta, 8 * SECOND)


@scenario("2w")
def replay_hangs_after_an_alter_role_that_was_not_polled(world, alpha, beta):
    alpha.machine.keeper.loop.is_frozen = True
    timeline, position = alpha.flush_position
    timeline.lowered = range(position + RECORD, 1 << 62)
    world.advance(SECOND // 2)
    beta.instance.hangs_in_archive = beta.instance.is_replay_stuck = True
    _lose_primary_after_a_few_commits(world, alpha)
    _expect_refusal(world, beta, "--accept-loss` here", 8 * SECOND)
    beta.machine.keeper.accept_loss()
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, FAILOVER_NS)


def _lose_primary_after_a_few_commits(world: PostgresWorld, primary: PostgresServer) -> None:
    world.advance(SECOND // 2)
    primary.machine.lose_power()


@scenario("2w")
def the_only_standby_is_delayed_and_hangs_in_the_archive(world, alpha, beta):
    beta.apply_delay_ns = HOUR_NS
    beta.instance.hangs_in_archive = beta.instance.is_replay_stuck = True
    _lose_primary_after_a_few_commits(world, alpha)
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, FAILOVER_NS)
    world.advance(SECOND)
    beta.apply_delay_ns = 0


@scenario("2w")
def the_only_standby_is_delayed_by_its_command_line(world, alpha, beta):
    beta.apply_delay_ns, beta.is_delay_fixed = HOUR_NS, True
    _lose_primary_after_a_few_commits(world, alpha)
    _expect_refusal(world, beta, "--accept-loss` here", 8 * SECOND)
    beta.apply_delay_ns = 10 * SECOND  # as if the hour were nearly over
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, 10 * SECOND)
    beta.apply_delay_ns = 0


@scenario(lag_max=1 << 16)
def restarted_primary_cannot_escalate_and_alone_has_its_timeline(world, alpha, beta, gamma):
    """The standbys lag too much to replace it, and it is killed right after each promotion."""
    beta.is_cut_off = gamma.is_cut_off = True
    world.advance(2 * SECOND)
    alpha.machine.vips_added = lambda: False
    alpha.kill()
    beta.is_cut_off = gamma.is_cut_off = False
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes or gamma.accepts_writes, 15 * SECOND)
    del alpha.machine.vips_added


@scenario("2w")
def long_disconnected_standby_replaces_no_primary_without_a_keeper(world, alpha, beta):
    """Commits hang, so an operator is likely to clear the list."""
    beta.is_cut_off = True
    beta.instance.receiver.heard_ns -= 60 * SECOND  # `wal_receiver_timeout` has passed
    world.advance(8 * SECOND)
    alpha.machine.keeper.loop.is_frozen = True
    world.advance(3 * SECOND)
    alpha.kill()
    _expect_no_promotion(world, beta, 12 * SECOND)


@scenario("2w", falls_back=True, hung_ms=10_000)
def one_stalled_disk_stops_the_primary_and_its_keeper(world, alpha, beta):
    alpha.machine.keeper.loop.is_frozen = alpha.is_disk_hung = True
    world.wait_until(EXPECTATION, lambda: beta.machine.is_serving, 15 * SECOND)


@scenario("2w", falls_back=True, hung_ms=10_000)
def primary_without_a_keeper_outlasts_a_stall_of_shared_storage(world, alpha, beta):
    alpha.machine.keeper.loop.is_frozen = alpha.is_disk_hung = beta.is_disk_hung = True
    world.advance(18 * SECOND)
    beta.is_disk_hung = False
    world.advance(3 * SECOND)
    assert alpha.machine.kernel.has_vip


@scenario("2w", standby_count=0)
def primary_is_replaced_after_its_keeper_has_returned(world, alpha, beta):
    _expect_to_outlast_keeper(world, alpha, 12)
    alpha.machine.lose_power()
    _expect_primary(world, beta)


@scenario("fence", standby_count=0, lag_max=1 << 20)
def hung_primary_of_a_pair_recovers_without_its_standby(world, alpha, beta):
    hung, alpha.instance.is_hung = alpha.instance, True
    beta.machine.lose_power()
    world.wait_until(EXPECTATION, lambda: alpha.instance is not hung, 48 * SECOND)
    world.expect_commits(2 * FAILOVER_NS)


@scenario("fence", falls_back=True)
def fence_becomes_possible_after_the_fallback(world, alpha, beta):
    """A failed check has kept beta from fencing in time."""
    beta.machine.lifecheck.set_health(healthy=False)
    world.advance(SECOND)
    world.network.isolate(alpha.machine.index)
    _stall_ns(world, 40 * SECOND)
    beta.machine.lifecheck.set_health(healthy=True)
    _expect_refusal(world, beta, "--accept-loss")
    if not alpha.machine.power:
        raise Violation(EXPECTATION, "alpha was fenced, although beta cannot replace it")


@scenario("manual", falls_back=True)
def primary_exits_as_its_standby_returns(world, alpha, beta):
    beta.is_cut_off = True
    beta.machine.keeper.loop.is_frozen = True
    _stall_ns(world, 10 * SECOND)
    alpha.machine.kill_node()
    world.wait_until(EXPECTATION, lambda: beta.machine.has_deciding_vote, FAILOVER_NS)
    alpha.machine.lose_power()
    world.later(MS, beta.machine.keeper.thaw)
    _expect_refusal(world, beta, "--accept-loss")


@scenario("manual")
def operator_replaces_a_strictly_synchronous_primary(world, alpha, beta):
    """Alpha's promise has expired, so it may have been made asynchronous since."""
    alpha.machine.lose_power()
    _expect_refusal(world, beta, "`quorumdog form --without alpha` and")
    beta.machine.continue_without(alpha.name)
    _expect_refusal(world, beta, "run `quorumdog takeover --accept-loss` here")
    beta.machine.accept_loss()
    world.wait_until(EXPECTATION, lambda: beta.machine.is_serving, FAILOVER_NS)


@scenario("manual", falls_back=True)
def both_nodes_of_a_pair_write_on_timeline_two(world, alpha, beta):
    """Alpha promotes itself alone. Then the operator gives it up, and later it boots alone."""
    beta.machine.lose_power()
    alpha.kill()
    _stall_ns(world, FAILOVER_NS)
    alpha.machine.lose_power()
    beta.machine.power_on()
    world.advance(10 * SECOND)
    beta.machine.continue_without(alpha.name)
    _expect_refusal(world, beta, "--accept-loss")
    beta.machine.accept_loss()
    _expect_primary(world, beta)
    beta.machine.lose_power()
    alpha.machine.power_on()
    world.advance(10 * SECOND)
    alpha.machine.continue_without(beta.name)
    _expect_refusal(world, alpha, "--accept-loss")
    beta.machine.power_on()
    world.expect_commits()
    _expect_primary(world, beta)


@scenario("manual", falls_back=True)
def both_daemons_of_a_pair_are_stopped(world, *_):
    world.stop_and_start()


# --- restores


def restore(server: PostgresServer, point: tuple[Timeline, int], number: int) -> Timeline:
    """Replace the data with that of `point`, recovered to timeline `number` and shut down."""
    server.kill()
    timeline = Timeline(number, *point)
    server.data = data = DataDirectory(timeline, timeline.begin + RECORD)
    data.has_standby_signal, data.cluster_state = False, "shut down"
    data.backup_start, data.is_protected = timeline.begin, True
    return timeline


def _choose(world: PostgresWorld, server: PostgresServer, restored: Timeline, *, keeps: bool):
    """The operator keeps or discards the restored data, and all servers must obey."""
    if keeps:
        server.machine.keeper.accept_loss()
        world.wait_until(EXPECTATION, lambda: server.machine.is_serving, 2 * FAILOVER_NS)
    else:
        if world.holder is None:
            others = (one for one in world.servers if one is not server)
            best = max(others, key=lambda one: one.flush_position[1])
            best.machine.keeper.accept_loss()
            world.advance(FAILOVER_NS)
        server.data.is_protected = False
        server.machine.keeper.accept_loss("rejoin")
    world.expect_replication()
    if any((restored in one.data.written) != keeps for one in world.servers):
        raise Violation(EXPECTATION, f"the choice to keep the restore ({keeps}) was not obeyed")


def restore_while_all_daemons_are_stopped(world, alpha, *_):
    """On any node, to a timeline ID that may be in use, with the daemons started in any order."""
    rng, point = world.context.rng("restore"), alpha.flush_position
    world.advance(2 * SECOND)
    expect_clean_stop(world, rng)
    server = rng.choice(world.servers)
    restored = restore(server, point, rng.choice((2, 3, 5)))
    if rng.random() < 0.7:
        server.start()
        server.instance.is_started_by_hand = True
    last = max(one.machine.keeper.stored.record for one in world.servers)
    if last.node == server.name:  # it may lead without a command
        world.checker.on_loss_accepted(server)
    for machine in rng.sample(world.voters, len(world.voters)):
        machine.start_service()
        world.advance(rng.choice((MS, SECOND, FAILOVER_NS)))
    world.advance(FAILOVER_NS)
    if world.holder not in (None, server.machine) and server.accepts_writes:
        raise Violation(EXPECTATION, f"{server.name} still runs as a second primary")
    if world.holder not in (None, server.machine) and last.node == server.name:
        raise Violation(EXPECTATION, f"{world.holder.name} has replaced the restored primary")
    _choose(world, server, restored, keeps=server.machine.is_serving or rng.random() < 0.6)


for _topology, _count in (("3", 1), ("5", 1), ("2w", 0), ("manual", 0)):
    SCENARIOS[f"{restore_while_all_daemons_are_stopped.__name__}_{_topology}"] = (
        restore_while_all_daemons_are_stopped,
        _topology,
        DatabaseConfig(standby_count=_count),
    )


@scenario()
def absent_standby_has_more_wal_under_the_id_of_the_restored_timeline(world, alpha, beta, gamma):
    """It returns during the next failover, and must not be chosen."""
    point = alpha.flush_position
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    world.advance(3 * FAILOVER_NS)
    gamma.machine.lose_power()
    alpha.machine.keeper.stop()
    restored = restore(alpha, point, 2)
    alpha.machine.keeper.start()
    world.advance(5 * SECOND)
    alpha.machine.keeper.accept_loss()
    _expect_primary(world, alpha)
    alpha.machine.lose_power()
    gamma.machine.power_on()
    world.advance(FAILOVER_NS)
    world.heal()
    world.expect_replication()
    if restored not in gamma.data.written:
        raise Violation(EXPECTATION, f"the restore was undone: {gamma.describe()}")


@scenario("fence", falls_back=True)
def restored_standby_of_a_pair_replaces_the_running_primary(world, alpha, beta):
    point = alpha.flush_position
    world.advance(2 * SECOND)
    restored = restore(beta, point, 2)
    world.advance(FAILOVER_NS)
    _expect_primary(world, alpha)
    _choose(world, beta, restored, keeps=True)


def _reinstall(*servers: PostgresServer) -> None:
    for server in servers:
        server.machine.lose_power()
        server.machine.keeper.stored = KeeperRecord()


@scenario()
def the_prepared_server_is_down_at_the_first_start(world, alpha, beta, gamma):
    _reinstall(alpha, beta, gamma)
    alpha.data.setup, gamma.data.setup = SetupState.FIRST_PRIMARY, SetupState.UNPREPARED
    for server in (gamma, beta, alpha):
        server.machine.power_on()
        world.advance(10 * SECOND)
    _expect_primary(world, alpha)
    if gamma.instance is not None:
        raise Violation(EXPECTATION, "an unprepared server was started")
    gamma.data.setup = SetupState.PREPARED


@scenario()
def two_prepared_servers_are_down_at_the_first_start(world, alpha, beta, gamma):
    _reinstall(alpha, beta, gamma)
    alpha.data.setup = gamma.data.setup = SetupState.FIRST_PRIMARY
    for server in (alpha, beta, gamma):
        server.machine.power_on()
    world.advance(30 * SECOND)
    if alpha.instance or gamma.instance:
        raise Violation(EXPECTATION, "one of two prepared servers was started")
    gamma.data.setup = SetupState.PREPARED
    _expect_primary(world, alpha)


@scenario()
def the_prepared_server_was_replaced_before_the_first_start(world, alpha, *standbys):
    _reinstall(alpha)
    alpha.data.setup = SetupState.FIRST_PRIMARY
    world.expect_commits(FAILOVER_NS)
    world.advance(10 * SECOND)
    backups = [server.machine.keeper.stored for server in standbys]
    _reinstall(*standbys)
    for server in (alpha, *standbys):
        server.machine.power_on()
    world.advance(30 * SECOND)
    if alpha.instance is not None:
        raise Violation(EXPECTATION, "the old primary was started")
    for server, stored in zip(standbys, backups, strict=True):
        server.machine.lose_power()
        server.machine.keeper.stored = stored


@scenario()
def the_replaced_first_primary_and_a_voter_have_lost_their_state(world, alpha, *standbys):
    """They are a quorum that knows no primary, but the missing server has newer commits."""
    _reinstall(alpha)
    alpha.data.setup = SetupState.FIRST_PRIMARY
    world.expect_commits(FAILOVER_NS)
    primary = world.holder.postgres
    (voter,) = {*standbys} - {primary}
    primary.machine.lose_power()
    _reinstall(voter)
    alpha.machine.power_on()
    voter.machine.power_on()
    world.advance(30 * SECOND)
    if alpha.instance is not None:
        raise Violation(EXPECTATION, "the old primary was started")
    primary.machine.power_on()
    world.advance(30 * SECOND)
    voter.machine.lose_power()
    voter.machine.keeper.stored = KeeperRecord(
        primary.machine.keeper.stored.record
    )  # from a backup


# --- `synchronous_fallback` with a witness


def _outdate(world: PostgresWorld, standby: PostgresServer) -> None:
    standby.is_cut_off = True
    world.network.isolate(standby.machine.index)
    _stall_ns(world, 9 * SECOND)
    world.advance(SECOND)


def _expect_to_wait_for(world: PostgresWorld, lost: PostgresServer, other: PostgresServer) -> None:
    lost.machine.lose_power()
    world.network.heal()
    _expect_refusal(world, other, f"waits for {lost.name}")


@scenario("2w", falls_back=True)
def each_server_beside_a_witness_loses_power(world, alpha, beta):
    for lost, survivor in ((beta, alpha), (alpha, beta), (beta, alpha)):
        lost.machine.lose_power()
        _stall_ns(world, 8 * SECOND)
        _expect_primary(world, survivor)
        lost.machine.power_on()
        world.expect_current_standby()


@scenario("2w", falls_back=True)
def only_a_rebooted_witness_knows_that_the_standby_is_outdated(world, alpha, beta):
    _outdate(world, beta)
    witness = world.machines[-1]
    witness.lose_power()
    witness.power_on()
    _expect_to_wait_for(world, alpha, beta)
    beta.machine.keeper.accept_loss()
    _expect_primary(world, beta)


@scenario("2w", falls_back=True)
def witness_of_a_fallback_is_wiped(world, alpha, beta):
    _outdate(world, beta)
    witness = world.machines[-1]
    _reinstall(witness.postgres)
    witness.power_on()
    _expect_to_wait_for(world, alpha, beta)


@scenario("2w", falls_back=True)
def witness_of_a_fallback_is_downgraded_and_upgraded(world, alpha, beta):
    _outdate(world, beta)
    witness = world.machines[-1]
    witness.lose_power()
    witness.keeper.stored = witness.keeper.stored._replace(fallback_no=None)
    witness.power_on()
    _expect_to_wait_for(world, alpha, beta)


@scenario("2w", falls_back=True)
def primary_is_downgraded_during_a_fallback(world, alpha, beta):
    """It is started by hand, because a promotion's new timeline would rule the standby out."""
    _outdate(world, beta)
    alpha.machine.stop_service()
    world.wait_until(EXPECTATION, lambda: alpha.machine.guardian is None)
    alpha.machine.keeper.sends_fallback = alpha.data.has_standby_signal = False
    alpha.start()
    alpha.instance.is_started_by_hand = True
    alpha.machine.start_service()
    world.network.heal()
    world.advance(FAILOVER_NS)
    _expect_to_wait_for(world, alpha, beta)
    alpha.machine.keeper.sends_fallback = True


@scenario("2w", falls_back=True)
def witness_cannot_store_the_fallback(world, alpha, beta):
    witness, beta.is_cut_off = world.machines[-1], True
    witness.disk.fails = True
    world.network.isolate(beta.machine.index)
    world.advance(12 * SECOND)
    alpha.machine.lose_power()
    witness.lose_power()
    witness.disk.fails = False
    witness.power_on()
    world.network.heal()
    _expect_primary(world, beta)


@scenario("2w", falls_back=True)
def stalled_standby_stores_the_fallback_without_the_witness(world, alpha, beta):
    witness, beta.is_cut_off = world.machines[-1], True
    witness.lose_power()
    _stall_ns(world, 9 * SECOND)
    beta.machine.keeper.stop()
    beta.machine.keeper.start()
    witness.power_on()
    _expect_to_wait_for(world, alpha, beta)


@scenario("2w", falls_back=True)
def witness_misses_the_end_of_the_fallback(world, alpha, beta):
    witness, beta.is_cut_off = world.machines[-1], True
    _stall_ns(world, 9 * SECOND)
    witness.lose_power()
    beta.is_cut_off = False
    world.wait_until(EXPECTATION, lambda: beta.machine.keeper.stored.fallback_no % 2 == 0)
    alpha.machine.lose_power()
    witness.power_on()
    _expect_primary(world, beta)


def _return(world: PostgresWorld, primary: PostgresServer, standby: PostgresServer) -> None:
    standby.is_cut_off = False
    world.network.heal()
    world.wait_until(EXPECTATION, lambda: primary.standby_names)
    world.advance(7 * SECOND)


@scenario("2w", falls_back=True)
def standby_is_lost_twice_beside_slow_checkpoints(world, alpha, beta):
    alpha.fast_checkpoint_ns = 60 * SECOND
    _outdate(world, beta)
    _return(world, alpha, beta)
    world.wait_until(EXPECTATION, lambda: not alpha.machine.keeper.stored.is_alone, 5 * SECOND)
    _outdate(world, beta)


@scenario("2w", falls_back=True)
def the_checkpoint_of_a_promotion_follows_its_fallback(world, alpha, beta):
    beta.fast_checkpoint_ns = 20 * SECOND
    beta.machine.keeper.stop()
    beta.reload()  # this outdates the proof of its list
    beta.machine.keeper.start()
    world.advance(5 * SECOND)
    world.expect_current_standby()
    alpha.machine.lose_power()
    _stall_ns(world, 8 * SECOND)
    world.wait_until(EXPECTATION, lambda: beta.is_checkpointer_busy, SECOND)


@scenario("2w", falls_back=True)
def standby_stays_outdated_while_the_checkpointer_ignores_the_list(world, alpha, beta):
    """The next fallback does not queue behind the wait for that proof."""
    _outdate(world, beta)
    alpha.occupy_checkpointer(HOUR_NS)
    _return(world, alpha, beta)
    if not alpha.machine.keeper.stored.is_alone:
        raise Violation(EXPECTATION, "the fallback has ended without a proof")
    _outdate(world, beta)
    world.wait_until(EXPECTATION, lambda: not alpha.standby_names, 8 * SECOND)
    _expect_to_wait_for(world, alpha, beta)


@scenario("2w", falls_back=True)
def a_switchover_gives_way_to_a_fallback(world, alpha, beta):
    instance, alpha.fast_checkpoint_ns = alpha.instance, 10 * SECOND
    alpha.machine.command(Command.SWITCHOVER, beta.name)
    world.wait_until(EXPECTATION, lambda: alpha.is_checkpointer_busy)
    beta.is_cut_off = True
    _stall_ns(world, 11 * SECOND)
    if alpha.instance is not instance:
        raise Violation(EXPECTATION, "the primary was stopped")


@scenario("2w", falls_back=True)
def primary_restarts_in_each_way_during_a_fallback(world, alpha, beta):
    _outdate(world, beta)
    for fail in (alpha.machine.keeper.stop, alpha.kill, alpha.machine.lose_power):
        fail()
        alpha.machine.power_on()
        alpha.machine.keeper.start()
        world.advance(3 * SECOND)
        world.expect_commits(2 * FAILOVER_NS)
    _expect_to_wait_for(world, alpha, beta)


@scenario("2w", falls_back=True)
def primary_is_stopped_beside_an_outdated_standby(world, alpha, beta):
    beta.is_cut_off = True
    _stall_ns(world, 9 * SECOND)
    alpha.machine.stop_service()
    world.wait_until(EXPECTATION, lambda: alpha.machine.guardian is None)
    _expect_refusal(world, beta, "--accept-loss")


@scenario("2w", falls_back=True)
def hung_postmaster_does_not_outdate_the_standby_that_it_keeps_out(world, alpha, beta):
    alpha.instance.is_hung = True
    beta.instance.receiver = None
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, 48 * SECOND)


@scenario("2w", falls_back=True)
def hung_disk_of_the_primary_does_not_outdate_the_standby(world, alpha, beta):
    alpha.is_disk_hung = True
    world.advance(4 * SECOND)
    beta.is_cut_off = True
    world.wait_until(EXPECTATION, lambda: beta.accepts_writes, 48 * SECOND)


@scenario("2w", falls_back=True, synchronous_commit="remote_apply")
def paused_standby_stays_paused_and_outdated(world, alpha, beta):
    beta.instance.is_paused, alpha.has_clients = True, False
    world.advance(15 * SECOND)
    alpha.has_clients = True
    world.expect_commits(SECOND)
    if not beta.instance.is_paused:
        raise Violation(EXPECTATION, "the pause was overridden")
