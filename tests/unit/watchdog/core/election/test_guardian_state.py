"""The numbers of the commands to the guardian, and what its answers mean."""

import pytest

from tests.unit.watchdog.core.support import READY, ready
from watchdog.child.packets import Welcome
from watchdog.core.election.guardian_state import GuardianState, LeaseRound
from watchdog.timing.instant import MS

AT = LeaseRound(3, READY)


def clean() -> GuardianState:
    """A guardian that has sent Welcome and holds nothing."""
    guard = GuardianState()
    guard.welcomed(Welcome(7, off_clean=True))
    return guard


def test_before_welcome_the_guardian_counts_as_missing() -> None:
    """A node without a guardian may not vote."""
    guard = GuardianState()
    assert not guard.is_connected
    assert not guard.is_off


def test_welcome_contains_whether_all_is_off_and_the_last_epoch() -> None:
    """The term must never be below that epoch."""
    guard = clean()
    assert guard.is_connected
    assert guard.is_off
    guard.welcomed(Welcome(3, off_clean=False))
    assert not guard.is_off
    assert guard.last_epoch == 7


def test_the_node_is_not_off_from_the_moment_it_asks_to_go_on() -> None:
    """The answer may take any time. Until then the node promises nothing to other nodes."""
    guard = clean()
    command = guard.escalate(2, 9, AT, READY)
    assert (command.no, command.epoch, command.round, command.s) == (2, 9, 3, READY)
    assert not guard.is_off
    assert not guard.is_on


def test_a_node_that_is_not_off_may_not_ask_to_go_on() -> None:
    """That is a bug of ours, and stops the node."""
    guard = clean()
    guard.escalate(2, 9, AT, READY)
    with pytest.raises(AssertionError, match="not off"):
        guard.escalate(2, 9, AT, READY)


def test_an_off_that_was_sent_before_the_escalation_is_ignored() -> None:
    """The guardian sent it before it read the ESCALATE."""
    guard = clean()
    guard.deescalate("test", READY)
    assert guard.went_off(1)
    command = guard.escalate(2, 9, AT, READY)
    assert not guard.went_off(command.n - 1)
    assert not guard.is_off
    assert guard.went_off(command.n)
    assert guard.is_off


def test_a_failure_to_go_off_of_an_older_escalation_is_ignored() -> None:
    """The same as for OFF."""
    guard = clean()
    command = guard.escalate(2, 9, AT, READY)
    assert not guard.failed_to_go_off(command.n - 1, "old")
    assert guard.off_failed == ""
    assert guard.failed_to_go_off(command.n, "hook")
    assert guard.off_failed == "hook"
    assert not guard.is_off
    assert guard.went_off(command.n)
    assert guard.off_failed == ""


def test_an_escalation_that_could_not_be_taken_back_is_not_on() -> None:
    """Its ESCALATED may be late: the tenure has ended, and no node is on without one."""
    guard = clean()
    command = guard.escalate(1, 8, AT, READY)
    assert guard.failed_to_go_off(command.n, "hook")
    assert not guard.escalated(command.n)
    assert not guard.is_on


def test_escalated_counts_for_the_latest_escalation_only() -> None:
    """An answer to an earlier one is stale."""
    guard = clean()
    first = guard.escalate(2, 9, AT, READY)
    guard.went_off(first.n)
    assert not guard.escalated(first.n)
    second = guard.escalate(2, 9, AT, READY)
    assert not guard.escalated(first.n)
    assert guard.escalated(second.n)
    assert guard.is_on
    assert guard.is_latest_escalation(second.n)
    assert not guard.is_latest_escalation(first.n)


def test_numbers_rise_by_one() -> None:
    """OFF carries the number of the last command that the guardian has obeyed."""
    guard = clean()
    numbers = [
        guard.escalate(2, 9, AT, READY).n,
        guard.extend(2, 9, AT).n,
        guard.deescalate("x", READY).n,
    ]
    assert numbers == [1, 2, 3]


def test_going_off_is_not_on_from_the_moment_it_is_asked() -> None:
    """Nothing may rely on a service that is being stopped."""
    guard = clean()
    guard.escalated(guard.escalate(2, 9, AT, READY).n)
    guard.deescalate("x", READY)
    assert not guard.is_on
    assert not guard.is_off


def test_an_escalation_that_finished_after_it_was_given_up_is_not_on() -> None:
    """ESCALATED was sent before the guardian read DEESCALATE. The OFF that follows counts."""
    guard = clean()
    command = guard.escalate(2, 9, AT, READY)
    guard.deescalate("stop", READY)
    guard.escalated(command.n)
    assert not guard.is_on


@pytest.mark.parametrize("question", ["escalate", "deescalate", "open_round"])
def test_the_oldest_unanswered_question_is_measured(question: str) -> None:
    """So a stopped guardian is noticed, whatever the question was."""
    guard = clean()
    assert guard.unanswered_ns(ready(500)) == 0
    match question:
        case "escalate":
            guard.escalate(2, 9, AT, ready(0))
        case "deescalate":
            guard.deescalate("x", ready(0))
        case _:
            guard.asked(ready(0))
    guard.extend(2, 9, AT)  # gets an answer only if it is refused
    guard.asked(ready(200))
    assert guard.unanswered_ns(ready(500)) == 500 * MS
    assert guard.unanswered_ns(ready(100, 700)) == 700 * MS
    guard.answered()
    assert guard.unanswered_ns(ready(900)) == 0


def test_a_lost_guardian_is_neither_off_nor_on() -> None:
    """It is unknown what it left behind."""
    guard = clean()
    guard.lost()
    assert not guard.is_connected
    assert not guard.is_off
    assert not guard.is_on
