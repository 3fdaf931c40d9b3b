"""When a hung disk causes a failover, and how slow disks raise the time limits."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    POSITION,
    RECORD,
    SILENT,
    cases,
    elected,
    leader,
    standby,
)
from watchdog.child.resource_api import ElectionView
from watchdog.resources.postgresql.rules import actions, payload
from watchdog.resources.postgresql.rules.machine import (
    disks,
    events,
    report,
)
from watchdog.resources.postgresql.rules.machine.disks import DISK_HUNG, SUCCESSOR_MS, DiskWatch
from watchdog.resources.postgresql.rules.payload import (
    KeeperPayload,
    StandbyDisk,
)
from watchdog.resources.postgresql.rules.server import (
    HUNG_MS,
    STALLED_MS,
    DiskState,
    KeeperRecord,
    ServerRole,
    ServerState,
)
from watchdog.resources.postgresql.rules.space import Space
from watchdog.resources.postgresql.rules.synchronous import (
    CommitPolicy,
)

FIT = KeeperPayload(RECORD, disk=StandbyDisk(0, can_succeed=True))
LEADING = leader(b=FIT, c=None, now_ms=1).view
REPLICA = standby(a=None, coordinator=None, lag_max=1000).view
SYNCHRONOUS = KeeperRecord(RECORD, policy=CommitPolicy("ANY 1 (b, c)", waits=True))
KEEPER_DOWN = {"problems": [{"node": "b", "code": "keeper_down", "cause": "", "remedy": ""}]}
WORKING = DiskState(is_tested=True)
STALLED = WORKING._replace(stalled_ms=STALLED_MS)


def with_disk(view, disk):
    return view._replace(poll=view.poll._replace(disk=disk))


def watch_after(*views, watch=None):
    for view in views:
        watch = (watch or DiskWatch()).after(events.Polled(view.poll, view.now_ms), view)
    return watch


def offer(view, disk):
    return watch_after(with_disk(view, disk)).published(with_disk(view, disk), RECORD)


def is_given_up(view, stalled_ms=HUNG_MS, available_ms=SUCCESSOR_MS):
    view = with_disk(view, WORKING._replace(stalled_ms=stalled_ms))
    later = view._replace(now_ms=view.now_ms + available_ms)
    return watch_after(view, later).effective_poll(later, view.poll).why == DISK_HUNG.format(30)


def test_a_primary_is_given_up_after_30_s_if_a_standby_has_been_available():
    assert is_given_up(LEADING)
    assert is_given_up(LEADING._replace(stored=SYNCHRONOUS, payloads={"b": FIT, "c": FIT}))
    assert not is_given_up(LEADING, stalled_ms=HUNG_MS - 1)
    assert not is_given_up(LEADING, available_ms=SUCCESSOR_MS - 1)


@pytest.mark.parametrize(
    "change",
    [
        {"payloads": {}},
        {"payloads": {"b": KeeperPayload(RECORD)}},
        {"payloads": {"b": FIT._replace(disk=StandbyDisk(0, can_succeed=False))}},
        {"payloads": {"b": FIT._replace(published=KEEPER_DOWN)}},
        {"stored": SYNCHRONOUS},
        {"stored": KeeperRecord(RECORD, is_alone=True)},
        {"cluster": ElectionView(5, "a", paused=True)},
    ],
    ids=["no peer", "unknown disk", "unfit", "stale report", "c is needed", "alone", "paused"],
)
def test_a_primary_is_kept_if_no_failover_would_follow(change):
    assert not is_given_up(LEADING._replace(**change))


@pytest.mark.parametrize(
    ("view", "has_lost_tables", "may_lead"),
    [(REPLICA, False, False), (LEADING, True, False), (LEADING, False, True)],
)
def test_doubt_about_a_volume_bars_a_standby_but_only_lost_tables_depose_a_primary(
    view, has_lost_tables, may_lead
):
    disk = WORKING._replace(is_complete=False, has_lost_tables=has_lost_tables)
    server = DiskWatch().effective_poll(view, view.server._replace(disk=disk))
    assert server.is_known == may_lead


def test_a_standby_offers_itself_only_with_a_working_disk_and_enough_wal():
    assert offer(REPLICA, WORKING) == FIT.disk
    assert not offer(REPLICA._replace(reached=3000), WORKING).can_succeed
    assert offer(REPLICA, DiskState()) is None
    stalled = WORKING._replace(stalled_ms=STALLED_MS)
    assert offer(REPLICA, stalled) is None
    assert disks.blocker(with_disk(REPLICA, stalled))
    assert payload.read(payload.write(FIT), "b") == FIT


def test_time_limits_grow_during_a_failover_and_shrink_only_after_it():
    watch = watch_after(with_disk(REPLICA, WORKING._replace(sync_ms=1100)), REPLICA)
    assert watch.sync_ms == 2000
    watch = watch.after(events.ActionFailed(actions.Detach(6), "slow", is_timeout=True), REPLICA)
    assert watch.sync_ms == 4000
    assert watch_after(LEADING, watch=watch).sync_ms == 0


@pytest.mark.parametrize("payloads", [{"b": FIT}, {}], ids=["successor", "none"])
def test_an_unresponsive_primary_on_a_stalled_disk_is_kept_only_without_a_successor(payloads):
    """Otherwise a disk that completes one write every 20 s would prevent any failover."""
    view = LEADING._replace(payloads=payloads)
    disk = WORKING._replace(stalled_ms=STALLED_MS)
    later = with_disk(view, disk)._replace(now_ms=STALLED_MS)
    watch = watch_after(with_disk(view, WORKING._replace(stalled_ms=1000)), later)
    silent = ServerState(ServerRole.STARTING, disk=disk)
    assert watch.must_keep_primary(later, silent) == (not payloads)


def test_one_fit_standby_is_enough_to_replace_a_hung_primary():
    unfit = FIT._replace(disk=StandbyDisk(0, can_succeed=False))
    assert is_given_up(LEADING._replace(payloads={"b": FIT, "c": unfit}))


def test_a_successor_counts_only_from_when_the_primarys_disk_has_stalled():
    later = with_disk(LEADING, STALLED)._replace(now_ms=HUNG_MS)
    assert not watch_after(LEADING, later).will_replace_primary(later)


def test_only_the_coordinators_primary_is_kept_or_given_up_for_its_disk():
    deposed = LEADING._replace(cluster=ElectionView())
    assert not is_given_up(deposed)
    assert not DiskWatch().must_keep_primary(deposed, SILENT._replace(disk=STALLED))


def test_an_unresponsive_primary_on_a_working_disk_is_not_excused():
    assert not DiskWatch().must_keep_primary(LEADING, SILENT._replace(disk=WORKING))


@cases(
    ("state", "can_succeed"),
    at_the_lag_limit=(standby(lag_max=1000, reached=POSITION + 1000), True),
    beyond_it=(standby(lag_max=1000, reached=POSITION + 1001), False),
    no_limit=(standby(lag_max=None, reached=POSITION + 1001), True),
    an_old_timeline=(standby(timeline=1), False),
    drained=(standby(eligible=False), False),
)
def test_a_standby_offers_itself_only_if_it_could_be_promoted(state, can_succeed):
    assert offer(state.view, WORKING).can_succeed == can_succeed


def test_a_stopped_server_offers_nothing():
    assert offer(standby(server=CRASHED).view, WORKING) is None


@pytest.mark.parametrize(
    ("measured_ms", "sent_ms"), [(249, 0), (250, 500), (500, 500), (501, 1000), (60_000, 8000)]
)
def test_the_primary_allows_for_the_slow_disk_of_a_standby(measured_ms, sent_ms):
    sent = offer(REPLICA, WORKING._replace(sync_ms=measured_ms))
    assert watch_after(leader(b={"disk": sent}).view).sync_ms == sent_ms


@cases(
    ("state", "sync_ms"),
    streaming_from_the_new_primary=(standby(is_streaming=True), 0),
    still_connecting=(standby(is_streaming=False), 2000),
    fetching_wal_in_a_failover=(standby(a=None, is_streaming=True), 2000),
    in_a_switchover=(leader(preparation=1), 2000),
)
def test_a_limit_that_a_timeout_has_raised_stays_until_replication_works(state, sync_ms):
    watch = watch_after(state.view, watch=DiskWatch(assumed_ms=2000, sync_ms=2000))
    assert watch.assumed_ms == watch.sync_ms == sync_ms


@cases(
    ("changes", "phase", "gives_way"),
    failover=({}, {}, True),
    no_other_standby=({"c": None}, {}, False),
    switchover=({}, {"is_successor": True}, False),
    stall_may_be_shared=({}, {"is_promoting": True}, False),
)
def test_an_elected_standby_with_a_stalled_disk_gives_way_to_another(changes, phase, gives_way):
    view = with_disk(elected(**{"c": FIT, **changes}).view, STALLED)
    assert (disks.blocker(view, **phase) is not None) == gives_way


@cases(("is_polled", "is_replaced"), begun_by_a_poll=(True, True), poll_hangs=(False, False))
def test_a_heartbeat_neither_starts_nor_restarts_the_wait_for_a_successor(is_polled, is_replaced):
    view = with_disk(LEADING, STALLED)
    watch = watch_after(view) if is_polled else DiskWatch()
    watch = watch.after(events.ClusterChanged(view.cluster), view)
    later = view._replace(now_ms=view.now_ms + SUCCESSOR_MS)
    assert watch_after(later, watch=watch).will_replace_primary(later) == is_replaced


@cases(
    ("changes", "hands_over"),
    beside_a_witness=({"c": None, "w": {}}, True),
    another_successor_is_full=({"c": FIT}, False),
    crashed=({"c": None, "server": CRASHED}, False),
)
def test_a_running_primary_with_a_full_disk_asks_for_a_successor_with_space(changes, hands_over):
    roomy = {"disk": FIT.disk._replace(has_space=True)}
    state = leader(b=roomy, **changes, disk={"space": Space.FULL})
    assert bool(report.report_of(state).unsuitable) == hands_over
