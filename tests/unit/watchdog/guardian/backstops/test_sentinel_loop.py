"""When the sentinel may send the exit release (more tests are in tests/integration)."""

import pytest

from tests.support import at
from watchdog.guardian.backstops.sentinel_loop import may_send_exit_release
from watchdog.guardian.backstops.shared_page import NEVER, WatchedClaim
from watchdog.timing.instant import SECOND


@pytest.mark.parametrize("is_on", [True, False])
def test_without_a_de_escalation_hook_the_exit_release_follows_teardown(*, is_on: bool) -> None:
    watched = WatchedClaim(is_on, at(0), SECOND)
    assert may_send_exit_release(watched, at(1), has_de_escalation=False)


def test_with_a_de_escalation_hook_no_exit_release_is_sent_before_hard() -> None:
    """What the hook stops may run on another host, and the sentinel cannot run the hook."""
    watched = WatchedClaim(is_on=True, s=at(0), hard_ns=SECOND)
    assert not may_send_exit_release(watched, at(999), has_de_escalation=True)
    assert may_send_exit_release(watched, at(1000), has_de_escalation=True)
    assert not may_send_exit_release(watched._replace(is_on=False), at(999), has_de_escalation=True)


def test_a_node_that_never_escalated_has_no_pending_hook() -> None:
    assert may_send_exit_release(NEVER, at(0), has_de_escalation=True)
