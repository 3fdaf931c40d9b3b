"""A standby notices a lowered `synchronous_commit` that the primary's keeper has missed."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    NEXT,
    POSITION,
    RECORD,
    STANDBY,
    TIMELINE,
    answered,
    cases,
    detached,
    elected,
    promoting,
    successor,
    vary,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_disks import SYNCHRONOUS
from tests.unit.watchdog.resources.postgresql.rules.machine.test_step import polled
from watchdog.resources.postgresql.rules.choice import Drawback
from watchdog.resources.postgresql.rules.machine import (
    eligibility,
    events,
    phases,
    role_defaults,
    schedule,
    selection,
    storage,
)
from watchdog.resources.postgresql.rules.machine.step import step
from watchdog.resources.postgresql.rules.server import ReplayState
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy

LIMITED = {"stored": SYNCHRONOUS, "lag_max": 1 << 30}
LOWERED = STANDBY._replace(has_lowered_default=True)
BEHIND = STANDBY._replace(backlog=1, replay=ReplayState.RUNNING)
FROZEN = STANDBY._replace(backlog=1)
TORN = FROZEN._replace(is_backlog_torn=True)
FIXED = BEHIND._replace(apply_delay="default", is_delay_fixed=True)
ALL_DELAYED = {"server": FIXED, "c": answered("c", profile={"drawbacks": Drawback.DELAYED})}
RESTARTED = STANDBY._replace(is_end_known=False)
LOCAL = STANDBY._replace(policy=CommitPolicy(waits=False))


@cases(
    ("changes", "node"),
    unknown_lag=({"is_reached_outdated": True}, None),
    silence_is_not_yet_reported=({}, None),
    no_limit=({"lag_max": None}, "b"),
    primary_has_reported_it=({"stored": {"policy": {"waits": False}}}, "b"),
    loss_is_accepted=({"may_lose": RECORD}, "b"),
    backlog_may_reset_it=({"polls": {"are_defaults_current": False}}, "b"),
    another_standby_has_more=({"c": answered("c", POSITION + 1)}, "c"),
    fixed_delay=(ALL_DELAYED, None),
    fixed_delay_and_accepted_loss=({**ALL_DELAYED, "may_lose": RECORD}, "b"),
    fixed_delay_and_silent_keeper=({**ALL_DELAYED, "is_reached_outdated": True}, None),
    own_setting_of_the_standby=({"server": LOCAL, "is_reached_outdated": True}, "b"),
    fixed_delay_without_a_backlog=({**ALL_DELAYED, "backlog": 0}, "b"),
)
def test_an_unreported_lower_default_makes_the_failover_wait(changes, node):
    state = elected(**LIMITED, server=LOWERED, polls={"are_defaults_current": True})
    assert selection.choice(vary(state, **changes)).node == node


@cases(
    ("changes", "polls", "is_checked"),
    replaying=({}, [BEHIND, BEHIND], True),
    snapshot_may_be_older=({}, [STANDBY], True),
    more_has_arrived=({}, [STANDBY._replace(position=POSITION - 1), STANDBY], True),
    end_is_unknown=({}, [RESTARTED, RESTARTED], True),
    only_seemed_idle=({}, [FROZEN, STANDBY], True),
    frozen_while_idle=({}, [FROZEN, FROZEN], True),
    lowered=({}, [STANDBY, LOWERED], True),
    replayed=({}, [STANDBY, STANDBY], False),
    incomplete_last_record=({}, [TORN, TORN], False),
    loss_is_accepted=({"may_lose": RECORD}, [], False),
    primary_is_back=({"a": answered("a")}, [], False),
    primary_has_not_answered_yet=({"a": {}}, [], True),
    was_the_primary_itself=({"record": RECORD._replace(node="b"), "c": None}, [], False),
    primary_still_runs=({"a": answered("a", 0)}, [], True),
    was_promoted_before=({"fork": TIMELINE}, [], False),
    no_record_is_in_reach=({"record": None, "c": None}, [], False),
)
def test_a_promotion_first_sees_what_the_backlog_changes(changes, polls, is_checked):
    state = polled(elected(**LIMITED, server=BEHIND, **changes), BEHIND, *polls)
    assert role_defaults.need_check(state) == is_checked


def test_the_standby_says_in_full_what_an_operator_would_accept():
    server = FROZEN._replace(has_lowered_default=True, is_backlog_torn=True)
    text = eligibility.blocker(elected(**LIMITED, server=server)).text
    assert "a standby that replays WAL" in text
    assert "commits may be missing. To accept that, run" in text


def test_a_switchover_needs_no_check():
    assert not role_defaults.need_check(successor(**LIMITED, server=LOWERED))


def test_an_earlier_failover_does_not_make_a_switchover_need_the_check():
    state = successor(**LIMITED, server=LOWERED, receiver=detached(NEXT - 1))
    assert not role_defaults.need_check(state)


@cases("changes", nothing_is_lowered={}, any_loss_is_allowed={"server": LOWERED, "lag_max": None})
def test_the_chosen_standby_may_lead_if(changes):
    assert eligibility.blocker(vary(elected(**LIMITED), **changes)) is None


@cases(
    ("phase", "is_urgent"), chosen=(phases.Chosen, True), checked_later=(phases.Promoting, False)
)
def test_polls_are_frequent_only_while_the_promotion_waits_for_them(phase, is_urgent):
    assert schedule.is_poll_urgent(promoting(phase, **LIMITED, server=LOWERED)) == is_urgent


@cases(
    ("server", "begins"),
    replaying=(BEHIND, True),
    delayed=(BEHIND._replace(apply_delay="1h"), False),
    delayed_by_the_command_line=(FIXED, False),
    lowered_so_far=(BEHIND._replace(has_lowered_default=True), False),
)
def test_a_promotion_begins_only_if_its_check_can_pass(server, begins):
    delayed = answered("c", profile={"drawbacks": Drawback.DELAYED})
    state = polled(elected(**LIMITED, server=server, c=delayed), server)
    state = step(state, events.Saved(storage.wanted_record(state)))
    assert isinstance(state.phase, phases.Registering) == begins
    state = polled(state, STANDBY, STANDBY)
    state = step(state, events.Saved(storage.wanted_record(state)))
    assert isinstance(state.phase, phases.Registering)
