"""When a primary with a hung disk is given up, and how slow disks raise the time limits."""

import pytest

from watchdog.child.resource_api import ClusterView
from watchdog.resources.postgresql.rules import actions, archive, payload
from watchdog.resources.postgresql.rules.disks import HUNG, SUCCESSOR_MS, DiskPolicy
from watchdog.resources.postgresql.rules.durability import CommitPolicy
from watchdog.resources.postgresql.rules.payload import KeeperPayload, StandbyDisk
from watchdog.resources.postgresql.rules.promotion import Promotion
from watchdog.resources.postgresql.rules.record import KeeperRecord, PrimaryRecord
from watchdog.resources.postgresql.rules.selection import Selection
from watchdog.resources.postgresql.rules.server import (
    HUNG_MS,
    STALLED_MS,
    DiskState,
    ServerRole,
    ServerState,
)
from watchdog.resources.postgresql.rules.synchronous import SynchronousStandbys
from watchdog.resources.postgresql.rules.view import KeeperView

RECORD = PrimaryRecord(5, 7, 1, "a")
PRIMARY = ServerState(ServerRole.PRIMARY, "", 7, 1, 100)
FIT = KeeperPayload(RECORD, disk=StandbyDisk(0, can_succeed=True))
LEADING = KeeperView("a", PRIMARY, KeeperRecord(RECORD), ClusterView(5, "a"), {"b": FIT}, 1, 100)
STANDBY = KeeperView("b", PRIMARY._replace(role=ServerRole.STANDBY), KeeperRecord(RECORD))
SYNCHRONOUS = KeeperRecord(RECORD, policy=CommitPolicy("ANY 1 (b, c)", waits=True))
KEEPER_DOWN = {"problems": [{"node": "b", "code": "keeper_down", "cause": "", "remedy": ""}]}
WORKING = DiskState(is_tested=True)


def policy_at(view, disk):
    policy = DiskPolicy(view, "abc", 1000)
    policy.update(view, disk)
    return policy


def is_given_up(view, stalled_ms=HUNG_MS, available_ms=SUCCESSOR_MS):
    disk = WORKING._replace(stalled_ms=stalled_ms)
    policy = policy_at(view, disk)
    policy.update(view._replace(now_ms=view.now_ms + available_ms), disk)
    return policy.effective_state(PRIMARY._replace(disk=disk)).why == HUNG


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
        {"cluster": ClusterView(5, "a", paused=True)},
    ],
    ids=["no peer", "unknown disk", "unfit", "stale report", "c is needed", "alone", "paused"],
)
def test_a_primary_is_kept_if_no_failover_would_follow(change):
    assert not is_given_up(LEADING._replace(**change))


def test_a_standby_offers_itself_only_with_a_working_disk_and_enough_wal():
    assert policy_at(STANDBY, WORKING).published == FIT.disk
    assert not policy_at(STANDBY._replace(reached=2000), WORKING).published.can_succeed
    assert policy_at(STANDBY, DiskState()).published is None
    stalled = policy_at(STANDBY, WORKING._replace(stalled_ms=STALLED_MS))
    assert stalled.published is None
    assert stalled.obstacle
    assert payload.read(payload.write(FIT), "b") == FIT


def test_time_limits_grow_during_a_failover_and_shrink_only_after_it():
    policy = policy_at(STANDBY, WORKING._replace(sync_ms=1100))
    policy.update(STANDBY, WORKING)
    assert policy.sync_ms == 2000
    policy.timed_out(actions.Detach(6))
    policy.update(STANDBY, WORKING)
    assert policy.sync_ms == 4000
    policy.update(LEADING, WORKING)
    assert policy.sync_ms == 0


@pytest.mark.parametrize(
    ("usual_s", "may_lack_wal", "expected_s"),
    [(0.01, False, 1), (2, False, 6), (9, False, 10), (0.01, True, 10), (None, False, 10)],
)
def test_an_archive_gets_more_time_if_it_is_slow_or_needed(usual_s, may_lack_wal, expected_s):
    assert archive.response_timeout_s(usual_s, may_lack_wal=may_lack_wal) == expected_s


@pytest.mark.parametrize("payloads", [{"b": FIT}, {}], ids=["successor", "none"])
def test_a_stall_excuses_a_silent_primary_only_without_a_successor(payloads):
    """Otherwise a disk that completes one write every 20 s would prevent any failover."""
    view = LEADING._replace(payloads=payloads)
    policy = policy_at(view, WORKING._replace(stalled_ms=1000))
    disk = WORKING._replace(stalled_ms=STALLED_MS)
    policy.update(view._replace(now_ms=STALLED_MS), disk)
    assert policy.must_keep_primary(ServerState(ServerRole.STARTING, disk=disk)) == (not payloads)


def test_wal_from_the_archive_advances_the_position_of_a_detached_standby():
    selection = Selection(STANDBY, "abc", 1000, Promotion(has_guardian_support=True))
    selection.ended(actions.Detach(6), actions.DetachResult(7, 1, 100, SynchronousStandbys()))
    selection.update(STANDBY._replace(server=STANDBY.server._replace(position=5000)))
    assert selection.answered.answer.position == 5000
