"""What the reconciler of an external address remembers between answers, epochs and reloads."""

import pytest

from watchdog.guardian.rules.external import Budget, Reconciler
from watchdog.providers.protocol import Answer, State
from watchdog.timing.instant import SECOND

BUDGET = Budget(60 * SECOND, addresses=1, standbys=2)


def coordinator():
    rule = Reconciler(BUDGET, 0)
    assert not rule.state("ip").is_contested
    rule.set_epoch(5, 0)
    return rule


def answer(rule, state, seconds=0, action="report"):
    rule.answered(action, Answer(state), seconds * SECOND)


def lose(rule, times, seconds=0):
    for _ in range(times):
        answer(rule, State.HERE)
        answer(rule, State.ELSEWHERE, seconds)
    return rule.state("ip").is_contested


def test_the_fourth_loss_of_an_epoch_is_a_contest_unless_it_follows_a_quiet_time():
    rule = coordinator()
    for epoch in (6, 7):
        assert (lose(rule, 3), rule.action(0)) == (False, "claim")
        assert (lose(rule, 1), rule.action(SECOND)) == (True, "report")
        rule.set_epoch(epoch, 0)
        assert (rule.state("ip").is_contested, rule.location) == (False, State.UNKNOWN)
    lose(rule, 3)
    assert not lose(rule, 1, 600)


def test_a_contest_ends_a_minute_and_two_delays_after_the_address_has_returned():
    rule = coordinator()
    lose(rule, 4)
    for seconds, is_contested in ((10, True), (73, True), (74, False)):
        answer(rule, State.HERE, seconds)
        assert rule.state("ip").is_contested is is_contested


@pytest.mark.parametrize(
    ("states", "due_s"), [([], 0), ([State.HERE], 120), ([State.HERE, State.UNKNOWN], 0)]
)
def test_a_former_coordinator_asks_at_once_unless_its_last_call_succeeded(states, due_s):
    rule = coordinator()
    for state in states:
        answer(rule, state)
    rule.set_epoch(0, SECOND)
    assert rule.due_ns == (1 + due_s) * SECOND


@pytest.mark.parametrize(
    ("failed", "epoch", "action", "state", "remains"),
    [
        ("claim", 5, "report", State.ELSEWHERE, True),
        ("claim", 5, "report", State.HERE, False),
        ("claim", 0, "report", State.ELSEWHERE, False),
        ("report", 5, "claim", State.PENDING, False),
        ("report", 5, "report", State.ELSEWHERE, False),
    ],
)
def test_a_failure_ends_with_an_answer_that_makes_it_irrelevant(
    failed, epoch, action, state, remains
):
    rule = coordinator()
    answer(rule, State.MISCONFIGURED, action=failed)
    assert rule.state("ip").failure
    rule.set_epoch(epoch, 0)
    answer(rule, state, action=action)
    answer(rule, State.UNKNOWN, action=failed)  # a single temporary failure is tolerated
    assert (bool(rule.state("ip").failure), rule.location) == (remains, state)


def test_a_failed_report_of_a_standby_is_repeated_with_backoff_or_after_a_reload():
    rule = Reconciler(BUDGET, 0)
    for due_s in (1, 2, 4):
        answer(rule, State.UNKNOWN)
        assert rule.due_ns == due_s * SECOND
    rule.reloaded(BUDGET, 0)
    assert rule.action(0) == "report"


def test_a_move_that_stays_pending_is_watched_closely_and_claimed_after_thirty_seconds():
    rule = coordinator()
    answer(rule, State.HERE)
    answer(rule, State.PENDING)
    assert rule.due_ns == SECOND // 2
    answer(rule, State.PENDING, 30)
    assert rule.action(30 * SECOND) == "claim"


def test_a_move_that_completes_late_is_not_stuck():
    rule = coordinator()
    answer(rule, State.PENDING)
    answer(rule, State.HERE, 30)
    assert rule.location is State.HERE


def test_a_failed_report_does_not_speed_up_the_calls_for_a_missing_address():
    rule = coordinator()
    answer(rule, State.PENDING, 100, "claim")
    answer(rule, State.UNKNOWN, 105)
    assert rule.due_ns == 110 * SECOND


def test_a_move_is_timed_from_its_start_however_long_the_machine_has_run():
    rule = Reconciler(BUDGET, 0)
    rule.set_epoch(5, 1000 * SECOND)
    answer(rule, State.PENDING, 1000, "claim")
    assert (rule.location, rule.due_ns) == (State.PENDING, 1000 * SECOND + SECOND // 2)
