"""When missing processes are a failure: too few, exiting, or missing for too long."""

from lifecheck.process_count import ProcessCountOutcome, ProcessCountRule

OK = ProcessCountOutcome(ok=True, due_ms=None)
GONE = ProcessCountOutcome(ok=False, due_ms=None)


def test_enough_processes_pass() -> None:
    """The normal case."""
    assert ProcessCountRule(2, 0).evaluate(0, alive=2, exiting=0) == OK


def test_too_few_fail_at_once() -> None:
    """Each millisecond of delay here adds to the outage."""
    assert ProcessCountRule(2, 0).evaluate(0, alive=1, exiting=0) == GONE


def test_a_process_that_begins_to_exit_counts_as_gone() -> None:
    """A large process needs about 80 ms for each GiB until it has ended."""
    assert ProcessCountRule(1, 0).evaluate(0, alive=1, exiting=1) == GONE


def test_one_exiting_process_among_many_is_not_a_failure() -> None:
    """It is normal that a worker process ends."""
    assert ProcessCountRule(1, 0).evaluate(0, alive=5, exiting=4) == OK


def test_an_absence_waits_for_a_supervisor() -> None:
    """The supervisor may restart the service faster than the VIP moves."""
    presence = ProcessCountRule(1, 2000)
    assert presence.evaluate(100, alive=0, exiting=0) == ProcessCountOutcome(None, 2100)
    assert presence.evaluate(1500, alive=0, exiting=0) == ProcessCountOutcome(None, 2100)
    assert presence.evaluate(2100, alive=0, exiting=0) == GONE
    assert presence.evaluate(2200, alive=0, exiting=0) == GONE


def test_a_return_ends_the_absence() -> None:
    """Two short absences must not add up to a long one."""
    presence = ProcessCountRule(1, 2000)
    presence.evaluate(0, alive=0, exiting=0)
    assert presence.evaluate(1000, alive=1, exiting=0) == OK
    assert presence.evaluate(1500, alive=0, exiting=0) == ProcessCountOutcome(None, 3500)
