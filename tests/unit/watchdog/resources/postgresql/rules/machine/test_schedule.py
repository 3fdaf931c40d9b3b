"""Which action runs next on the local server, and when it is polled more often."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    DECLARED,
    EPOCH,
    HELD,
    NEXT,
    NOW,
    POSITION,
    PROMOTION,
    RECORD,
    REPLAYING,
    REREADING,
    SHUT_DOWN,
    TIMELINE,
    UNREADABLE,
    cases,
    elected,
    leader,
    promoting,
    resuming,
    standby,
    vary,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_pair_primary import AHEAD
from watchdog.resources.postgresql.rules.actions import (
    AwaitLease,
    Detach,
    Fetch,
    Follow,
    RegisterPromotion,
    RestartPrimary,
    ResumeReplay,
    StartPrimary,
    StartStandby,
    StopServer,
)
from watchdog.resources.postgresql.rules.machine import schedule
from watchdog.resources.postgresql.rules.machine.phases import (
    Abandoning,
    AwaitingKill,
    AwaitingLease,
    Chosen,
    Detaching,
    Fetching,
    Following,
    Promoting,
    Registering,
)
from watchdog.resources.postgresql.rules.machine.state import RunningAction
from watchdog.resources.postgresql.rules.payload import NO_RECORD, WalPosition
from watchdog.resources.postgresql.rules.server import KeeperRecord, ReplayState, SetupState
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy

ASKS = {"wal_position": WalPosition(TIMELINE, POSITION)}


def prepared(**changes):
    """Node a of a new cluster, after a reboot."""
    state = leader(phase=Following(), epoch=0, coordinator=None, stored=KeeperRecord())
    state = vary(state, server=SHUT_DOWN, setup=SetupState.FIRST_PRIMARY, b=NO_RECORD, c=NO_RECORD)
    return vary(state, **changes)


def deposed(for_ms):
    return leader(phase=AwaitingKill(NOW - for_ms), epoch=0, coordinator=None, off=False)


@cases(
    ("state", "action"),
    abandoned_promotion=(elected(phase=Abandoning(NEXT)), StopServer()),
    guardian_does_not_kill=(deposed(schedule.UNKILLED_MS), StopServer()),
    declared_primary=(elected(hold=DECLARED, server=CRASHED), StartPrimary(NEXT)),
    first_start=(prepared(), StartPrimary(0)),
    cancelled_switchover=(resuming(), RestartPrimary(EPOCH)),
    crashed_standby=(standby(server=CRASHED), StartStandby("a")),
    new_primary=(standby(receiver=None), Follow("a", EPOCH)),
    following_needs_no_readable_data=(
        standby(receiver=None, unreadable=UNREADABLE),
        Follow("a", EPOCH),
    ),
    failover=(elected(phase=Detaching(), receiver=None), Detach(NEXT)),
    transfer=(elected(phase=Fetching(Fetch("c", POSITION))), Fetch("c", POSITION)),
    registration=(promoting(Registering), RegisterPromotion(NEXT)),
    lease=(promoting(AwaitingLease), AwaitLease(NEXT)),
    promotion=(promoting(Promoting), PROMOTION.action),
    detaching_precedes_the_promotion=(promoting(Promoting, receiver=None), Detach(NEXT)),
    paused_replay=(promoting(Chosen, replay=ReplayState.PAUSED), ResumeReplay()),
)
def test_the_due_action_begins(state, action):
    found = schedule.next_action(state)
    assert (type(found), found) == (type(action), action)


@cases(
    "state",
    healthy_primary=leader(),
    healthy_standby=standby(),
    failover_is_off=standby(receiver=None, is_automatic=False),
    guardian_still_has_time=deposed(schedule.UNKILLED_MS - 1),
    restored_data=standby(server=CRASHED, hold=HELD),
    first_start_of_a_copy=prepared(setup=SetupState.PREPARED),
    first_start_with_an_absent_peer=prepared(c=None),
    first_start_beside_a_coordinator=prepared(coordinator="b"),
    first_start_during_a_pause=prepared(paused=True),
    no_primary_to_follow=standby(receiver=None, record=None),
    primary_does_not_lead=standby(receiver=None, coordinator=None),
    primary_is_unconfirmed=standby(receiver=None, a={"is_confirmed": False}, need=4),
    diverged_standby=standby(receiver=None, fork=TIMELINE),
    fencing_has_not_finished=promoting(Promoting, blocked=True),
    replay_has_not_finished=promoting(Promoting, **REPLAYING),
    restore_cannot_be_ruled_out=promoting(Promoting, unreadable=UNREADABLE),
)
def test_the_server_is_left_alone(state):
    assert schedule.next_action(state) is None


def test_a_long_incomplete_record_does_not_hold_up_a_promotion():
    assert schedule.next_action(promoting(Promoting, **REREADING)) == PROMOTION.action


@cases(
    "changes",
    another_action_runs={"running": RunningAction(StartStandby("a"), RECORD)},
    server_must_stop={"phase": Abandoning(EPOCH)},
    restored_data={"hold": HELD},
)
def test_no_timer_for_a_rejoin_starts_while_none_could_begin(changes):
    assert schedule.may_recover(standby())
    assert not schedule.may_recover(standby(**changes))


@cases(
    ("state", "is_urgent"),
    pause_has_ended=(leader(polls={"predates_resume": True}), True),
    switchover=(standby(a=ASKS), True),
    declared_primary_starts=(elected(server=CRASHED, hold=DECLARED), True),
    replay_in_a_failover=(elected(**REPLAYING), True),
    not_before_the_declared_node_leads=(standby(server=CRASHED, hold=DECLARED), False),
    not_after_a_crash=(leader(server=CRASHED), False),
    not_after_replay=(elected(), False),
    not_for_ordinary_replay=(standby(**REPLAYING), False),
    check_of_the_role_defaults=(
        promoting(Chosen, policy=CommitPolicy("b"), lag_max=0, apply_delay="1h"),
        True,
    ),
)
def test_polls_are_frequent_only_while_someone_waits_for_them(state, is_urgent):
    assert schedule.is_poll_urgent(state) is is_urgent


def test_no_commit_tests_a_hold_before_the_server_has_a_standby_list():
    assert AHEAD.pair.needs_hold(AHEAD.view)
    assert schedule.due_list_test(AHEAD) is None
