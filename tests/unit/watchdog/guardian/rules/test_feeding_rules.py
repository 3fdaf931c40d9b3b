"""The last moments at which the watchdog may be fed. Times are milliseconds into the lease."""

import pytest

from tests.kernels.watchdog_contract import policy_for
from tests.support import at
from watchdog.guardian.rules.feeding import Feeding, Keepalive, feedings
from watchdog.guardian.rules.policy import Due
from watchdog.timing.instant import MS, SECOND

OPEN = Feeding(1, SECOND, bridged_ns=SECOND, stays_open=True)
CLOSED = Feeding(1, SECOND, bridged_ns=0, stays_open=False)


def hard(ms):
    return Due(at(0), ms * MS)


@pytest.mark.parametrize(
    ("fed_ms", "now_ms", "how"),
    [
        (0, 400, Keepalive.KEEP_OPEN),
        (0, 401, Keepalive.ONLY_CLOSE),
        (400, 1400, Keepalive.ONLY_CLOSE),
        (400, 1401, Keepalive.TOO_LATE),  # a suspend has stopped the device's clock
        (401, 500, Keepalive.TOO_LATE),  # a freeze could delay the close until 1401
    ],
)
def test_a_device_is_fed_exactly_as_long_as_its_reset_stays_in_time(fed_ms, now_ms, how):
    assert OPEN.keepalive(hard(2400), at(fed_ms), at(now_ms)) is how


@pytest.mark.parametrize(
    ("now_ms", "how"), [(740, Keepalive.THEN_CLOSE), (741, Keepalive.TOO_LATE)]
)
def test_an_urgent_keepalive_needs_time_for_itself_and_for_a_kill(now_ms, how):
    assert CLOSED.keepalive(hard(1800), at(0), at(now_ms)) is how


@pytest.mark.parametrize(("now_ms", "exit_ms"), [(0, 200), (620, 120), (738, 50)])
def test_a_late_keepalive_shortens_the_time_to_exit_only_to_its_minimum(now_ms, exit_ms):
    slewed_ns = (CLOSED.kill_ns(hard(1800), at(now_ms)) - now_ms * MS) * 12 // 11
    assert now_ms + slewed_ns / MS + exit_ms + 1000 == 1800


@pytest.mark.parametrize(("fed_ms", "due_ms"), [(299, 300), (300, 1000), (400, 1000)])
def test_the_close_follows_the_last_write_without_a_busy_loop(fed_ms, due_ms):
    assert OPEN.next_due(hard(2400), at(fed_ms), at(fed_ms)).left_ns(at(due_ms)) == 0


@pytest.mark.parametrize(("hard_ms", "fed_ms"), [(2400, 401), (3500, 1000)])
def test_nothing_is_due_after_the_close_or_once_teardown_has_its_time(hard_ms, fed_ms):
    assert OPEN.next_due(hard(hard_ms), at(fed_ms), at(fed_ms)) is None


@pytest.mark.parametrize("hard_ms", [4500, 9000])
def test_a_long_hard_leaves_the_configured_timeout_as_the_only_choice(hard_ms):
    choices = feedings(policy_for(2, hard=hard_ms), is_softdog=False)
    assert [choice.timeout_s for choice in choices] == [2]
