"""Which scheduling delays are added to a logged reason, and for how long."""

import pytest

from tests.support import at
from watchdog.timing.lag import LagAccumulator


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


def test_consecutive_delays_add_up_and_old_ones_are_discarded() -> None:
    """Several short delays together can exceed the lease."""
    late = LagAccumulator()
    late.record(300, 0, at(0))
    late.record(200, 0, at(1900))
    assert late.explain("lease_lost", at(2500)) == "lease_lost; it woke 500 ms late"
    assert late.explain("lease_lost", at(3900)) == "lease_lost"
    late.record(100, 0, at(5000))
    assert late.explain("lease_lost", at(5000)) == "lease_lost; it woke 100 ms late"
