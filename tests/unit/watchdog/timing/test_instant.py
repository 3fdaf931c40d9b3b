"""Elapsed time: a lease holder uses the faster of two clocks, and a voter the slower one.

Which scheduling delays are added to a logged reason, and for how long.

How often a restart is allowed.
"""

import pytest

from tests.support import at
from watchdog.status import legacy
from watchdog.timing.instant import (
    MS,
    SECOND,
    Instant,
    LagAccumulator,
    RestartBudget,
    earliest_after,
    elapsed_hi,
    elapsed_lo,
    has_jumped,
)


def test_the_reason_is_unchanged_without_a_scheduling_delay() -> None:
    assert LagAccumulator().explain("lease_lost", at(0)) == "lease_lost"


@pytest.mark.parametrize(
    ("stolen_ms", "said"),
    [
        (0, "lease_lost; it woke 300 ms late"),
        (280, "lease_lost; it woke 300 ms late, 280 ms taken by its hypervisor"),
    ],
)
def test_the_reason_reports_the_delay_and_the_steal_time(stolen_ms: int, said: str) -> None:
    """Local load and an overcommitted hypervisor need different remedies."""
    late = LagAccumulator()
    late.record(300, stolen_ms, at(0))
    assert late.explain("lease_lost", at(1999)) == said
    assert legacy.scheduling_delay_ms(said) == (300, stolen_ms), "peers receive only this text"


def test_consecutive_delays_add_up_and_old_ones_are_discarded() -> None:
    """Several short delays together can exceed the lease."""
    late = LagAccumulator()
    late.record(300, 0, at(0))
    late.record(200, 0, at(1900))
    assert late.explain("lease_lost", at(2500)) == "lease_lost; it woke 500 ms late"
    assert late.explain("lease_lost", at(3900)) == "lease_lost"
    late.record(100, 0, at(5000))
    assert late.explain("lease_lost", at(5000)) == "lease_lost; it woke 100 ms late"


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


START = at(1000)


def test_elapsed_time_uses_the_faster_clock_for_holders_and_the_slower_for_voters() -> None:
    """Both are safe, whichever of the two clocks was slewed or stopped."""
    for now in (at(1500, 1450), at(1450, 1500)):
        assert elapsed_hi(now, START) == 500 * MS
        assert elapsed_lo(now, START) == 450 * MS


def test_equal_clocks_agree() -> None:
    assert elapsed_hi(at(1200), START) == elapsed_lo(at(1200), START) == 200 * MS
    assert elapsed_hi(START, START) == elapsed_lo(START, START) == 0


def test_a_future_instant_has_a_negative_elapsed_time() -> None:
    """The guardian rejects a lease renewal with a future send time by this sign."""
    assert elapsed_hi(START, at(1001)) == -MS
    assert elapsed_lo(START, at(1001)) == -MS


def test_suspend_counts_for_the_holder_and_not_for_the_voter() -> None:
    """CLOCK_BOOTTIME keeps counting during a suspend; CLOCK_MONOTONIC_RAW does not."""
    resumed = at(61_000, 1000)
    assert elapsed_hi(resumed, START) == 60 * SECOND
    assert elapsed_lo(resumed, START) == 0


def test_suspend_is_a_jump_and_slewing_is_not() -> None:
    """The threshold is 100 ms + 12 % of the elapsed RAW time."""
    assert not has_jumped(at(1000 + 100), at(1000))
    assert not has_jumped(at(2100, 2000), START)
    assert not has_jumped(Instant(2220 * MS, 2000 * MS), START)
    assert has_jumped(Instant(2220 * MS + 1, 2000 * MS), START)
    assert not has_jumped(at(11_900, 11_000), START)
    assert has_jumped(at(1000 + 60_000, 1000), START)


def test_a_clock_that_falls_behind_is_not_a_jump() -> None:
    """If BOOTTIME is slower than RAW, it was slewed."""
    assert not has_jumped(at(1900, 2000), START)


def test_the_earliest_deadline_is_one_that_lies_in_the_future():
    now = Instant(10, 0)
    assert earliest_after(now, [None, 9, 10, 13, 11, 12]) == 11
    assert earliest_after(now, [None, 9, 10]) is None
