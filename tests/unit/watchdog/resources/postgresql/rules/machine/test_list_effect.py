"""No rule relies on a standby list before commits are proven to obey it."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    HELD,
    NOW,
    POSITION,
    PRIMARY,
    PROMOTION,
    RECORD,
    SILENT,
    cases,
    leader,
    orphan,
    promoting,
    standby,
    vary,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_commit_policy import stored_after
from tests.unit.watchdog.resources.postgresql.rules.machine.test_pair_primary import (
    AHEAD,
    CAUGHT_UP,
)
from watchdog.resources.postgresql.rules.actions import ListTest, OverrideStandbys
from watchdog.resources.postgresql.rules.machine import (
    events,
    list_effect,
    phases,
    schedule,
    start_window,
    storage,
)
from watchdog.resources.postgresql.rules.machine.state import RunningAction
from watchdog.resources.postgresql.rules.machine.step import step
from watchdog.resources.postgresql.rules.payload import WalPosition
from watchdog.resources.postgresql.rules.server import KeeperRecord, ServerRole, ServerState
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy, ListEffect, ListPhase

SYNCHRONOUS = CommitPolicy("b")
OBEYED = PRIMARY._replace(policy=SYNCHRONOUS, flushed_by=(("b", POSITION),))
SHOWN = OBEYED._replace(lacks_list_proof=True)
CHECKPOINTED = events.Checkpointed(1)
PENDING, EFFECTIVE = ListEffect(ListPhase.PENDING, 1), ListEffect(ListPhase.EFFECTIVE)
AWAITED = events.ActionDone(OverrideStandbys(None, is_awaited=True))
FAILED = events.ActionFailed(OverrideStandbys(""), "timeout")


def after(state, *story):
    for one in story:
        state = step(state, events.Polled(one, NOW) if isinstance(one, ServerState) else one)
    return state


@cases(
    ("story", "is_effective"),
    only_shown=([SHOWN, SHOWN], False),
    a_commit_has_waited=([SHOWN, OBEYED, SILENT, SHOWN], True),
    checkpoint=([SHOWN, SHOWN, CHECKPOINTED, SHOWN], True),
    checkpoint_after_a_fallback=([SHOWN, AWAITED, SHOWN], True),
    merely_restored=([SHOWN, events.ActionDone(OverrideStandbys(None)), SHOWN], False),
    position_predates_the_checkpoint=([SHOWN, CHECKPOINTED], False),
    checkpoint_of_an_earlier_change=([SHOWN, PRIMARY, SHOWN, CHECKPOINTED, SHOWN], False),
    checkpoint_under_an_empty_list=([SHOWN, PRIMARY, CHECKPOINTED, SHOWN], False),
    cleared_in_between=([OBEYED, OBEYED._replace(names_override=""), SHOWN], False),
    perhaps_cleared=([OBEYED, SILENT, FAILED, SHOWN], False),
    ignored=([OBEYED, events.ListIgnored(), SHOWN], False),
    proven_again=([OBEYED, events.ListIgnored(), CHECKPOINTED, SHOWN], True),
    ignored_before_the_proof=([SHOWN, events.ListIgnored(), CHECKPOINTED, SHOWN], True),
    not_cleared=([OBEYED, FAILED, SHOWN], True),
    hold=([PRIMARY._replace(names_override="b")], True),
    started_with_it=([CRASHED._replace(names_in_files="b"), SHOWN], True),
    perhaps_started_without_it=([OBEYED, CRASHED, SHOWN], False),
)
def test_a_list_counts_only_with_a_proof(story, is_effective):
    assert after(leader(), *story).view.list_effect.is_effective == is_effective


@cases(
    ("node", "stored", "is_effective"),
    synchronous=("a", KeeperRecord(RECORD, policy=SYNCHRONOUS), True),
    unproven=("a", KeeperRecord(RECORD, policy=SYNCHRONOUS._replace(waits=False)), False),
    standby=("b", KeeperRecord(RECORD, policy=SYNCHRONOUS), False),
    no_policy=("a", KeeperRecord(RECORD), False),
    no_record=("a", KeeperRecord(), False),
)
def test_a_new_keeper_inherits_only_the_proof_of_its_own_primary(node, stored, is_effective):
    assert list_effect.recovered(stored, node).is_effective == is_effective


@cases(
    ("changes", "role", "is_effective"),
    promoted=({"members": ("a", "b")}, ServerRole.PRIMARY, True),
    not_yet=({}, ServerRole.STANDBY, False),
    in_a_fallback=({"members": ("a", "b"), "may_fall_back": True}, ServerRole.PRIMARY, False),
    three_servers_never_fall_back=({"may_fall_back": True}, ServerRole.PRIMARY, True),
)
def test_a_promotion_that_waits_for_the_list_proves_it(changes, role, is_effective):
    state = promoting(phases.Promoting, running=RunningAction(PROMOTION.action, RECORD), **changes)
    assert after(state, SHOWN._replace(role=role)).view.list_effect.is_effective == is_effective


def test_the_policy_is_synchronous_once_the_standby_has_all_commits_from_before_the_proof():
    state, later = leader(policy=CommitPolicy()), OBEYED._replace(position=POSITION + 1)
    caught_up = later._replace(flushed_by=(("b", POSITION + 1),))
    assert not stored_after(state, [SHOWN]).is_synchronous
    assert not stored_after(state, [SHOWN, later]).is_synchronous
    assert stored_after(state, [SHOWN, later, caught_up]).is_synchronous


@cases(
    ("changes", "poll", "waits"),
    hold=({}, PRIMARY._replace(names_override="b", lacks_list_proof=True), True),
    fallback=({"is_alone": True, "may_fall_back": True}, SHOWN, True),
    alone_without_the_option=({"is_alone": True}, SHOWN, False),
    option_without_a_fallback=({"may_fall_back": True}, SHOWN, False),
    manual_failover=({"is_automatic": False}, SHOWN, True),
)
def test_the_policy_awaits_no_proof_that_another_rule_awaits(changes, poll, waits):
    assert after(leader(**changes), poll).barrier.policy.waits == waits


def test_a_standby_stays_outdated_under_an_unproven_list():
    poll = CAUGHT_UP.view.poll._replace(policy=SYNCHRONOUS)
    assert not after(CAUGHT_UP, poll).pair.wants_alone
    assert after(CAUGHT_UP, poll._replace(lacks_list_proof=True)).pair.wants_alone


UNHELD = vary(AHEAD, names_override='"b"', list_effect=PENDING, pair={"unheld_ms": NOW})
STREAMING = vary(UNHELD, flushed_by=(("B", POSITION + 1),))


@cases(
    ("state", "must_stop"),
    only_set=(UNHELD, True),
    configured=(vary(UNHELD, names_override=None, server={"policy": SYNCHRONOUS}), True),
    proven=(vary(UNHELD, list_effect=EFFECTIVE), False),
    expired=(vary(UNHELD, pair={"expires_ms": NOW}), False),
    no_limit=(vary(UNHELD, lag_max=None, is_reached_outdated=True), False),
    standby_is_close=(STREAMING, False),
    standby_is_behind=(vary(UNHELD, flushed_by=(("b", POSITION),)), True),
    another_client_is_close=(vary(UNHELD, flushed_by=(("x", POSITION + 1),)), True),
    position_is_unknown=(vary(STREAMING, is_reached_outdated=True), True),
    no_longer_a_pair=(vary(UNHELD, two_node=""), False),
    not_elected=(vary(UNHELD, epoch=0), False),
    standby_knows_its_lag=(vary(UNHELD, now_ms=NOW), False),
)
def test_the_setting_alone_does_not_save_a_primary_from_its_kill(state, must_stop):
    assert state.pair.enforcing(state.view, NOW + 3000, 0, may_commit=True).must_stop == must_stop


def test_the_node_process_watches_the_keeper_until_the_hold_is_proven():
    held = vary(UNHELD, list_effect=EFFECTIVE)
    states = UNHELD, held, vary(held, names_override=None)
    assert [one.pair.promised_until_ms(one.view) > 0 for one in states] == [True, False, True]


RETURNING = {"wants_alone": True, "may_be_overridden": True}
CHECKPOINT = ListTest(1, by_commit=False)
FALLS_BACK = {
    "list_effect": PENDING,
    "members": ("a", "b"),
    "may_fall_back": True,
    "is_fallback_obeyed": True,
    "server": {"policy": SYNCHRONOUS},
}


@cases(
    ("state", "test"),
    alone=(leader(list_effect=PENDING, pair={"wants_alone": True}), CHECKPOINT),
    not_alone=(leader(list_effect=PENDING, pair={"may_be_overridden": True}), CHECKPOINT),
    end_of_a_fallback=(leader(list_effect=PENDING, pair=RETURNING), None),
    standby=(standby(list_effect=PENDING, pair=RETURNING), CHECKPOINT),
    standby_that_would_fall_back=(standby(**FALLS_BACK), None),
    standby_that_could_not=(vary(standby(**FALLS_BACK), is_fallback_obeyed=False), CHECKPOINT),
    just_promoted=(leader(**FALLS_BACK, epoch=RECORD.epoch + 1), None),
    about_to_fall_back=(leader(**FALLS_BACK, pair={"wants_alone": True}), None),
    first_list=(leader(**FALLS_BACK), CHECKPOINT),
    proven=(leader(list_effect=EFFECTIVE), None),
    restored=(standby(list_effect=PENDING, hold=HELD), None),
    hold=(UNHELD, ListTest(1, by_commit=True)),
    hold_is_not_set_yet=(vary(UNHELD, list_effect=ListEffect()), None),
    needless_hold=(vary(UNHELD, pair={"unheld_ms": None}), None),
    standby_of_a_pair=(
        vary(standby(**FALLS_BACK), two_node="fence", is_fallback_obeyed=False),
        None,
    ),
    pair_without_the_option=(
        vary(standby(**FALLS_BACK), two_node="fence", may_fall_back=False),
        CHECKPOINT,
    ),
    promoted_without_the_option=(leader(list_effect=PENDING, epoch=RECORD.epoch + 1), CHECKPOINT),
    primary_before_an_election=(leader(**FALLS_BACK, epoch=0), CHECKPOINT),
)
def test_only_a_hold_is_tested_with_a_commit_and_frequent_polls(state, test):
    assert schedule.due_list_test(state) == test
    assert schedule.is_poll_urgent(state) == bool(test and test.by_commit)


@cases(
    ("changes", "is_due"),
    standby_is_silent_and_behind=({}, True),
    promise_has_expired=({"pair": {"expires_ms": NOW}}, False),
    hold_was_just_proven=({"names_override": '"b"'}, False),
    no_primary=({"server": {"role": ServerRole.ABSENT}}, False),
)
def test_a_proven_list_is_tested_again_when_only_it_limits_the_loss(changes, is_due):
    test = schedule.due_list_test(vary(AHEAD, list_effect=EFFECTIVE, **changes))
    assert test == (ListTest(0, by_commit=True) if is_due else None)


@cases(
    ("role", "loaded_s", "is_effective"),
    same_session=(ServerRole.STANDBY, 100, True),
    new_session=(ServerRole.STANDBY, 99, True),
    reloaded=(ServerRole.STANDBY, 101, False),
    clock_was_set_back=(ServerRole.STANDBY, 50, False),
    promoted=(ServerRole.PRIMARY, 100, False),
    slowest_reload=(ServerRole.STANDBY, 90, True),
)
def test_the_stored_proof_of_a_standby_lasts_until_a_reload(role, loaded_s, is_effective):
    poll = SHOWN._replace(role=role, loaded_us=loaded_s * 10**6)
    state = after(standby(list_proven_us=100 * 10**6), poll)
    assert state.view.list_effect.is_effective == is_effective


PROVEN = {"list_effect": EFFECTIVE, "list_proven_us": 100, "loaded_us": 200}


@cases(
    ("state", "proven_us"),
    proven_after_a_reload=(standby(**PROVEN), 200),
    not_proven_yet=(vary(standby(**PROVEN), list_effect=PENDING), 100),
    only_a_new_session=(vary(standby(**PROVEN), loaded_us=99), 100),
    second_primary=(standby(server=PRIMARY, **PROVEN), 100),
    failover=(orphan(**PROVEN), 100),
    switchover=(standby(a={"wal_position": WalPosition(2, POSITION)}, **PROVEN), 100),
)
def test_a_standby_stores_a_new_proof_unless_that_would_delay_a_promotion(state, proven_us):
    assert storage.wanted_record(state).list_proven_us == proven_us


STARTED = OBEYED._replace(checkpointer_us=7)
WORKING = STARTED._replace(has_checkpointer_run=True)
RESTARTS = WORKING._replace(has_recovery_window=True)


def started(postmaster, checkpointer):
    return STARTED._replace(postmaster_us=postmaster, checkpointer_us=checkpointer)


@cases(
    ("polls", "is_awaited"),
    fixed_release=([OBEYED], False),
    checkpointer_has_not_run=([STARTED] * 3, True),
    position_may_predate_it=([WORKING], True),
    standby_is_behind=([WORKING, WORKING._replace(position=POSITION + 1)], True),
    standby_has_caught_up=([WORKING, STARTED], False),
    crash_recovery=([WORKING, WORKING, WORKING._replace(checkpointer_us=8)], True),
    may_recover_unseen=([RESTARTS] * 3, True),
    setting_is_unknown=([RESTARTS, RESTARTS, SILENT, SILENT], True),
    exits_after_a_crash=([RESTARTS, WORKING], False),
    turned_on_again=([WORKING, WORKING, RESTARTS], True),
    crash_recovery_of_15=([WORKING, WORKING, started(postmaster=6, checkpointer=9)], False),
    restart_of_15=([WORKING, WORKING, started(postmaster=8, checkpointer=9)], True),
    clock_was_set_back=([WORKING, WORKING, started(postmaster=2, checkpointer=3)], True),
)
def test_an_old_minor_release_is_awaited_until_its_first_commits_are_replicated(polls, is_awaited):
    assert bool(stored_after(leader(policy=SYNCHRONOUS), polls).earlier) == is_awaited


def test_a_standby_has_no_first_commits_to_await():
    assert not start_window.lists(standby().view, STARTED._replace(role=ServerRole.STANDBY))


@cases(
    ("changes", "is_effective"),
    same_checkpointer=({}, True),
    crash_recovery=({"checkpointer_us": 8}, False),
    seen_at_work=({"checkpointer_us": 8, "has_checkpointer_run": True}, True),
    a_commit_waits=({"checkpointer_us": 8, "lacks_list_proof": False}, True),
)
def test_a_hold_needs_a_new_proof_after_an_old_minor_release_has_crashed(changes, is_effective):
    poll = PRIMARY._replace(names_override="b", lacks_list_proof=True, checkpointer_us=7)
    state = after(leader(list_effect=EFFECTIVE, checkpointer_us=7), poll._replace(**changes))
    assert state.view.list_effect.is_effective == is_effective


@cases(
    ("poll", "is_asynchronous"),
    asynchronous=(PRIMARY, True),
    synchronous=(OBEYED, False),
    fallback=(OBEYED._replace(names_override=""), False),
    unknown=(SILENT, False),
)
def test_only_an_asynchronous_primary_gets_its_crash_recovery_back(poll, is_asynchronous):
    assert start_window.is_asynchronous_primary(poll) == is_asynchronous


FAR = POSITION + 2 * list_effect.IN_TRANSIT


@cases(
    ("server", "changes", "is_due"),
    beyond_the_limit=({}, {}, True),
    at_the_limit=({}, {"lag_max": FAR - POSITION}, False),
    no_limit=({}, {"lag_max": None}, False),
    in_transit=({"flushed_by": (("b", FAR - 1),)}, {}, False),
    just_promoted=({}, {"replicated": 0}, False),
    a_commit_waits=({"lacks_list_proof": False}, {}, False),
    fallback=({"names_override": ""}, {}, False),
    failover_is_off=({}, {"is_automatic": False}, False),
    commits_need_not_wait=({}, {"policy": {"waits": False}}, False),
)
def test_a_primary_far_ahead_of_its_standbys_tests_its_list(server, changes, is_due):
    state = leader(policy=SYNCHRONOUS, lag_max=0, replicated=POSITION, list_effect=EFFECTIVE)
    poll = SHOWN._replace(position=FAR, flushed_by=())._replace(**server)
    test = schedule.due_list_test(vary(state, server=poll, **changes))
    assert test == (ListTest(0, by_commit=True) if is_due else None)
