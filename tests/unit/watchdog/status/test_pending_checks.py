"""Which published checks rank a node behind those whose checks have passed."""

import pytest

from tests.simulation.lifecheck import check_state
from watchdog.status.role import CHECKS, has_pending_check


@pytest.mark.parametrize(
    ("row", "is_pending"),
    [
        (("unknown", "release"), True),
        (("unknown", "priority:-2"), True),
        (("down", "restart 1/3"), True),
        (("up", "restart 1/3"), False),
        (("down", "priority:-2"), False),
        (("unknown", "report"), False),
        (("unknown", "release", "escalated"), False),
    ],
)
def test_a_check_is_pending_until_it_passes_or_has_its_effect(row, is_pending):
    assert has_pending_check({CHECKS: check_state(*row).value}) is is_pending
