"""The numbers of the commands to the guardian, and what its answers mean."""

import pytest

from tests.unit.watchdog.core.support import READY, ready
from watchdog.child.packets import Welcome
from watchdog.core.election.guardian_state import GuardianState, LeaseRound
from watchdog.timing.instant import MS

AT = LeaseRound(3, READY)


def clean() -> GuardianState:
    """A guardian that has sent Welcome and holds nothing."""
    guardian = GuardianState()
    guardian.welcomed(Welcome(7, off_clean=True))
    return guardian


def test_before_welcome_the_guardian_counts_as_missing() -> None:
    """A node without a guardian may not vote."""
    guardian = GuardianState()
    assert not guardian.is_connected
    assert not guardian.is_off


def test_welcome_contains_whether_all_is_off_and_the_last_epoch() -> None:
    """The term must never be below that epoch."""
    guardian = clean()
    assert guardian.is_connected
    assert guardian.is_off
    guardian.welcomed(Welcome(3, off_clean=False))
    assert not guardian.is_off
    assert guardian.last_epoch == 7


def test_the_node_is_not_off_from_the_moment_it_requests_escalation() -> None:
    """The answer may take any time. Until then the node promises nothing to other nodes."""
    guardian = clean()
    command = guardian.escalate(2, 9, AT, READY)
    assert (command.no, command.epoch, command.round, command.s) == (2, 9, 3, READY)
    assert not guardian.is_off
    assert not guardian.is_on


def test_a_node_that_is_not_off_may_not_request_escalation() -> None:
    """That would be an internal error, and stops the node."""
    guardian = clean()
    guardian.escalate(2, 9, AT, READY)
    with pytest.raises(AssertionError, match="not off"):
        guardian.escalate(2, 9, AT, READY)


def test_an_off_that_was_sent_before_the_escalation_is_ignored() -> None:
    """The guardian sent it before it read the ESCALATE."""
    guardian = clean()
    guardian.deescalate("test", READY)
    assert guardian.went_off(1)
    command = guardian.escalate(2, 9, AT, READY)
    assert not guardian.went_off(command.n - 1)
    assert not guardian.is_off
    assert guardian.went_off(command.n)
    assert guardian.is_off


def test_a_failure_to_deescalate_of_an_older_escalation_is_ignored() -> None:
    guardian = clean()
    command = guardian.escalate(2, 9, AT, READY)
    assert not guardian.failed_to_go_off(command.n - 1, "old")
    assert guardian.off_failed == ""
    assert guardian.failed_to_go_off(command.n, "hook")
    assert guardian.off_failed == "hook"
    assert not guardian.is_off
    assert guardian.went_off(command.n)
    assert guardian.off_failed == ""


def test_a_new_escalation_is_not_blamed_for_an_earlier_failed_teardown() -> None:
    guardian = clean()
    guardian.failed_to_go_off(0, "hook")
    guardian.escalate(2, 9, AT, READY)
    assert guardian.off_failed == ""


def test_a_late_escalated_after_a_failed_teardown_is_ignored() -> None:
    """Its ESCALATED may be late: the tenure has ended, and no node is on without one."""
    guardian = clean()
    command = guardian.escalate(1, 8, AT, READY)
    assert guardian.failed_to_go_off(command.n, "hook")
    assert not guardian.escalated(command.n)
    assert not guardian.is_on


def test_escalated_counts_for_the_latest_escalation_only() -> None:
    """An answer to an earlier one is stale."""
    guardian = clean()
    first = guardian.escalate(2, 9, AT, READY)
    guardian.went_off(first.n)
    assert not guardian.escalated(first.n)
    second = guardian.escalate(2, 9, AT, READY)
    assert not guardian.escalated(first.n)
    assert guardian.escalated(second.n)
    assert guardian.is_on
    assert guardian.is_latest_escalation(second.n)
    assert not guardian.is_latest_escalation(first.n)


def test_guardian_commands_are_numbered_consecutively() -> None:
    """OFF carries the number of the last command that the guardian has obeyed."""
    guardian = clean()
    numbers = [
        guardian.escalate(2, 9, AT, READY).n,
        guardian.extend(2, 9, AT).n,
        guardian.deescalate("x", READY).n,
    ]
    assert numbers == [1, 2, 3]


def test_the_node_is_not_on_from_the_moment_it_requests_deescalation() -> None:
    """Nothing may rely on a service that is being stopped."""
    guardian = clean()
    guardian.escalated(guardian.escalate(2, 9, AT, READY).n)
    guardian.deescalate("x", READY)
    assert not guardian.is_on
    assert not guardian.is_off


def test_an_escalation_that_finishes_after_deescalate_does_not_count_as_on() -> None:
    """ESCALATED was sent before the guardian read DEESCALATE. The OFF that follows counts."""
    guardian = clean()
    command = guardian.escalate(2, 9, AT, READY)
    guardian.deescalate("stop", READY)
    guardian.escalated(command.n)
    assert not guardian.is_on


@pytest.mark.parametrize("question", ["escalate", "deescalate", "open_round"])
def test_the_oldest_unanswered_request_is_measured(question: str) -> None:
    """So a stopped guardian is noticed, whatever the request was."""
    guardian = clean()
    assert guardian.unanswered_ns(ready(500)) == 0
    match question:
        case "escalate":
            guardian.escalate(2, 9, AT, ready(0))
        case "deescalate":
            guardian.deescalate("x", ready(0))
        case _:
            guardian.asked(ready(0))
    guardian.extend(2, 9, AT)  # gets an answer only if it is refused
    guardian.asked(ready(200))
    assert guardian.unanswered_ns(ready(500)) == 500 * MS
    assert guardian.unanswered_ns(ready(100, 700)) == 700 * MS
    guardian.answered()
    assert guardian.unanswered_ns(ready(900)) == 0


def test_a_lost_guardian_is_neither_off_nor_on() -> None:
    """It is unknown what it left behind."""
    guardian = clean()
    guardian.lost()
    assert not guardian.is_connected
    assert not guardian.is_off
    assert not guardian.is_on
