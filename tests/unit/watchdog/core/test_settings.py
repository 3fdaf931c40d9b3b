"""The settings of a node."""

import pytest

from watchdog.core.settings import promise_covers


@pytest.mark.parametrize("hard_ms", [180, 550, 1200, 6600])
def test_a_promise_outlasts_the_hard_deadline_despite_clock_drift(hard_ms: int) -> None:
    """I3: promise >= hard * 1.01 / 0.99 + 20 ms, to the last ms."""
    least = next(p for p in range(hard_ms, 2 * hard_ms) if promise_covers(p, hard_ms))
    assert least - 1 < hard_ms * 1.01 / 0.99 + 20 <= least
