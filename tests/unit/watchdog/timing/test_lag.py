"""Which late wake-ups are remembered, and for how long."""

import pytest

from tests.support import at
from watchdog.timing.lag import LagAccumulator


def test_without_a_late_wake_up_the_reason_stays_the_same() -> None:
    """The reason stays as it is."""
    assert LagAccumulator().explain("lease_lost", at(0)) == "lease_lost"


@pytest.mark.parametrize(
    ("stolen_ms", "said"),
    [
        (0, "lease_lost; it woke 300 ms late"),
        (280, "lease_lost; it woke 300 ms late, 280 ms taken by its hypervisor"),
    ],
)
def test_the_reason_names_a_late_wake_up_and_stolen_time(stolen_ms: int, said: str) -> None:
    """Load on this machine is another cause than a hypervisor that gives no processor."""
    late = LagAccumulator()
    late.note(300, stolen_ms, at(0))
    assert late.explain("lease_lost", at(1999)) == said


def test_pauses_that_follow_each_other_are_one_and_old_ones_are_forgotten() -> None:
    """All of them together cost the lease."""
    late = LagAccumulator()
    late.note(300, 0, at(0))
    late.note(200, 0, at(1900))
    assert late.explain("lease_lost", at(2500)) == "lease_lost; it woke 500 ms late"
    assert late.explain("lease_lost", at(3900)) == "lease_lost"
    late.note(100, 0, at(5000))
    assert late.explain("lease_lost", at(5000)) == "lease_lost; it woke 100 ms late"
