"""How long a wait pauses between two polls."""

import pytest

from harness.deadlines import pause_s


@pytest.mark.parametrize(
    ("waited_s", "poll_s", "expected_s"),
    [(0.1, 0.1, 0.02), (9, 0.001, 0.1), (9, 0.02, 0.2), (3, 1, 0.3), (60, 1, 0.5)],
)
def test_only_an_expensive_poll_of_a_long_wait_is_delayed(waited_s, poll_s, expected_s):
    assert pause_s(waited_s, poll_s) == pytest.approx(expected_s)
