"""How often a restart is allowed."""

from tests.support import at
from watchdog.timing.instant import SECOND, elapsed_hi
from watchdog.timing.restart_budget import RestartBudget


def test_the_oldest_restart_leaves_the_window_first():
    budget = RestartBudget(2, 10 * SECOND, elapsed_hi)
    times_ms = (0, 4000, 9_999, 10_000, 13_999, 14_000)
    assert [ms for ms in times_ms if not budget.spend(at(ms))] == [9_999, 13_999]


def test_a_limit_of_zero_allows_no_restart():
    assert RestartBudget(0, SECOND, elapsed_hi).is_exhausted(at(0))


def test_earlier_restarts_count_against_a_changed_limit():
    budget = RestartBudget(2, 10 * SECOND, elapsed_hi)
    assert budget.spend(at(0))
    budget.limit = 1
    assert budget.is_exhausted(at(1))
