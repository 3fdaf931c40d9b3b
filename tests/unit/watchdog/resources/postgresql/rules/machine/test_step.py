"""How polls, the election and finished actions change what a keeper believes."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    NOW,
    PRIMARY,
    RECORD,
    SILENT,
    STANDBY,
    UNREADABLE,
    cases,
    leader,
    standby,
    vary,
)
from watchdog.resources.postgresql.rules import actions
from watchdog.resources.postgresql.rules.actions import (
    Rejoin,
    StartStandby,
)
from watchdog.resources.postgresql.rules.machine import (
    events,
    phases,
)
from watchdog.resources.postgresql.rules.machine.pair_primary import (
    PairPrimary,
)
from watchdog.resources.postgresql.rules.machine.state import Rejoined
from watchdog.resources.postgresql.rules.machine.step import step
from watchdog.resources.postgresql.rules.server import (
    HUNG_MS,
    DataOrigin,
    DiskState,
    KeeperRecord,
    PrimaryRecord,
    ServerRole,
    ServerState,
    WalExtent,
)

REFUSING = ServerState(ServerRole.REFUSING, "too many clients")
INCOMPLETE = PRIMARY._replace(disk=DiskState(has_lost_tables=True))
RESTARTED = leader(server=SILENT, polls={"has_concluded": False})
ELECTED = standby(epoch=6, coordinator="b", a=None)


def polled(state, *servers, every_ms=1000):
    for server in servers:
        state = step(state, events.Polled(server, state.view.now_ms + every_ms))
    return state


def told(state, **changes):
    return step(state, events.ClusterChanged(vary(state, **changes).view.cluster))


def saved(state, **changes):
    return step(state, events.Saved(state.view.stored._replace(**changes)))


def performed(state, action):
    return step(step(state, events.ActionBegun(action)), events.ActionDone(action))


# --- polls


@cases(
    ("server", "after_ms"),
    briefly_silent=(SILENT, HUNG_MS - 1),
    refusing_the_login=(REFUSING, HUNG_MS),
    a_stalled_disk_and_no_successor=(SILENT._replace(disk=DiskState(stalled_ms=HUNG_MS)), HUNG_MS),
)
def test_a_primary_that_may_be_healthy_is_kept(server, after_ms):
    assert polled(leader(), server, server, every_ms=after_ms).view.is_primary
    assert not polled(RESTARTED, server, server, every_ms=after_ms).polls.has_concluded


@cases(
    "polls", stopped=[CRASHED], a_standby=[STANDBY], lost_tables=[INCOMPLETE], hung=[SILENT, SILENT]
)
def test_a_failed_primary_is_given_up(polls):
    assert not polled(leader(), *polls, every_ms=HUNG_MS).view.is_primary
    assert polled(RESTARTED, *polls, REFUSING, every_ms=HUNG_MS).polls.has_concluded


def test_a_primary_that_has_lost_its_wal_is_given_up_at_once():
    assert not polled(leader(), SILENT._replace(is_wal_lost=True)).view.is_primary


def test_the_latest_reason_is_shown_for_a_server_without_a_role():
    assert polled(standby(), CRASHED, REFUSING).view.server == REFUSING


def test_the_position_of_a_primary_that_cannot_be_measured_becomes_outdated():
    assert polled(leader(), REFUSING, REFUSING, every_ms=HUNG_MS).view.is_reached_outdated


@cases(("for_ms", "is_outdated"), briefly=(HUNG_MS - 1, False), for_long=(HUNG_MS, True))
def test_the_wal_files_stand_in_for_a_refused_login_only_for_a_while(for_ms, is_outdated):
    poll = REFUSING._replace(written=WalExtent(PRIMARY.system, PRIMARY.timeline, PRIMARY.position))
    assert polled(leader(), poll, poll, every_ms=for_ms).view.is_reached_outdated == is_outdated


@cases(
    ("state", "count"),
    beside_another_coordinator=(standby(server=PRIMARY), 2),
    a_standby=(standby(), 0),
    no_coordinator=(standby(server=PRIMARY, coordinator=None), 0),
    the_recorded_primary=(leader(epoch=0, coordinator="b"), 0),
)
def test_only_an_unrecorded_primary_under_another_coordinator_is_a_rival(state, count):
    assert polled(state, state.view.poll, state.view.poll).polls.rival_polls == count


def test_only_a_poll_starts_the_clock_of_a_promise():
    promised = leader(pair=PairPrimary(RECORD, expires_ms=None), promise_ms=10_000)
    assert told(promised).pair.expires_ms is None
    assert polled(promised, PRIMARY).pair.expires_ms == NOW + 1000 + 11_000


# --- the election


def test_the_members_come_from_the_election_unless_it_is_too_old_to_send_them():
    assert told(leader(), servers=(("a", "192.0.2.1"),)).view.config.members == ("a",)
    assert told(leader(), servers=()).view.config.members == leader().view.config.members


@pytest.mark.parametrize(
    ("was_paused", "is_paused", "waits"),
    [(True, False, True), (True, True, False), (False, False, False)],
)
def test_only_the_end_of_a_pause_waits_for_another_poll(was_paused, is_paused, waits):
    state = told(leader(paused=was_paused), paused=is_paused)
    assert state.polls.predates_resume == waits


CLAIMING = leader(phase=phases.Claiming(5), confirmed=None, ready_epoch=None)


def test_the_vips_are_requested_once_a_quorum_has_stored_the_claim():
    state = told(CLAIMING, c="")
    assert (state.phase, state.ready_epoch) == (phases.Primary(5), 5)


@cases(
    "state",
    no_peer_has_stored_it=vary(CLAIMING, b={"record": {"epoch": 4}}, c=None),
    it_is_not_on_the_local_disk=vary(CLAIMING, record={"epoch": 4}, c=None),
    the_latest_poll_has_failed=vary(CLAIMING, poll=SILENT),
    another_server_was_declared=vary(CLAIMING, c={"is_declared": True}),
    the_lease_has_ended=vary(CLAIMING, epoch=0),
)
def test_a_claim_is_not_confirmed_if(state):
    assert told(state).confirmed is None


def test_a_registered_promotion_requests_the_lease():
    phase = phases.Registering(6, phases.Promotion(actions.Promote(6)))
    state = vary(ELECTED, phase=phase, fork=3, promoted_in=6)
    assert told(state).ready_epoch is None
    assert performed(state, actions.RegisterPromotion(6)).ready_epoch == 6


def test_a_failover_is_remembered_after_its_coordinator_has_resigned():
    assert told(told(ELECTED), epoch=0, coordinator=None).standby.last_asked == 6


def test_the_wait_for_streaming_does_not_run_during_a_start():
    starting = step(standby(), events.ActionBegun(StartStandby("a")))
    assert polled(starting, SILENT).recovery.stuck_ms is None
    assert polled(standby(server=SILENT), SILENT).recovery.stuck_ms == NOW + 1000


# --- the state file


@cases(
    ("record", "known"),
    the_same_primary=(RECORD._replace(epoch=6), (500, True)),
    another_one=(PrimaryRecord(6, 7, 3, "c"), (0, False)),
)
def test_the_position_of_one_primary_is_not_held_against_the_next(record, known):
    view = saved(standby(a=None, reached=500, is_reached_outdated=True), record=record).view
    assert (view.reached, view.is_reached_outdated) == known


def test_a_write_is_in_doubt_until_it_has_finished():
    wanted = KeeperRecord(fork=2)
    writing = step(standby(stored=KeeperRecord(RECORD)), events.SaveBegun(wanted))
    assert writing.writing == wanted
    assert step(writing, events.Saved(wanted)).writing is None


# --- actions


def test_a_rewind_is_not_repeated_while_its_result_is_being_stored():
    rewound = performed(standby(fork=3), Rejoin("a"))
    assert not saved(rewound).may_act
    assert saved(rewound, fork=0).may_act


def test_a_rejoin_makes_an_overruled_server_a_member_again():
    overruled = standby(member_in=3, declared_in=4)
    assert performed(overruled, Rejoin("a")).rejoined == Rejoined(member_in=5)


@cases(
    ("server", "fork", "pending"),
    still_a_standby=(STANDBY, 3, 6),
    silent=(SILENT, 0, 6),
    promoted_but_unconfirmed=(PRIMARY._replace(timeline=3), 3, 6),
    confirmed=(PRIMARY._replace(timeline=3), 0, None),
    stopped=(CRASHED, 3, None),
)
def test_a_promotion_is_pending_until_it_is_confirmed_or_cannot_complete(server, fork, pending):
    state = step(vary(ELECTED, fork=fork), events.ActionBegun(actions.Promote(6)))
    assert polled(state, server).pending_promotion == pending


def test_a_released_primary_may_outlive_the_lease_unless_the_handover_is_cancelled():
    asked = told(leader(), preparation=1)
    released = performed(asked, actions.ReleaseServer(5))
    assert not asked.is_released
    assert told(released, epoch=0, preparation=0).is_released
    assert not told(released, preparation=0).is_released


def test_an_impossible_state_ends_the_keeper_before_it_acts():
    with pytest.raises(AssertionError, match="without a quorum"):
        told(leader(server=SILENT, confirmed=None))


@cases(
    "unread",
    stopped=CRASHED._replace(unreadable=UNREADABLE),
    timed_out=SILENT._replace(unreadable=UNREADABLE),
    incomplete=INCOMPLETE._replace(unreadable=UNREADABLE),
)
def test_only_a_poll_that_has_read_the_files_ends_the_hold_of_an_unfinished_restore(unread):
    restoring = CRASHED._replace(origin=DataOrigin(55, needs_recovery=True, is_restoring=True))
    state = polled(standby(), restoring, unread, unread)
    assert (state.is_held, state.view.is_readable) == (True, False)
    assert not polled(state, CRASHED).is_held
