"""How outcomes become a verdict: repetitions, windows, and failures that do not count yet.

When missing processes are a failure: too few, exiting, or missing for too long.
"""

from lifecheck.detector import (
    DETAIL_MAX,
    CheckVerdict,
    Detector,
    ProcessCountOutcome,
    ProcessCountRule,
    Thresholds,
)
from watchdog.plan.model import REPEAT_MS

OK = ProcessCountOutcome(ok=True, due_ms=None)
GONE = ProcessCountOutcome(ok=False, due_ms=None)


def test_enough_processes_pass() -> None:
    """The normal case."""
    assert ProcessCountRule(2, 0).evaluate(0, alive=2, exiting=0) == OK


def test_too_few_processes_fail_the_probe_immediately() -> None:
    """Each millisecond of delay here adds to the outage."""
    assert ProcessCountRule(2, 0).evaluate(0, alive=1, exiting=0) == GONE


def test_a_process_that_begins_to_exit_counts_as_gone() -> None:
    """A large process needs about 80 ms for each GiB until it has ended."""
    assert ProcessCountRule(1, 0).evaluate(0, alive=1, exiting=1) == GONE


def test_one_exiting_process_among_many_is_not_a_failure() -> None:
    """It is normal that a worker process ends."""
    assert ProcessCountRule(1, 0).evaluate(0, alive=5, exiting=4) == OK


def test_a_missing_process_is_tolerated_during_the_grace_period() -> None:
    """The supervisor may restart the service faster than the VIP moves."""
    presence = ProcessCountRule(1, 2000)
    assert presence.evaluate(100, alive=0, exiting=0) == ProcessCountOutcome(None, 2100)
    assert presence.evaluate(1500, alive=0, exiting=0) == ProcessCountOutcome(None, 2100)
    assert presence.evaluate(2100, alive=0, exiting=0) == GONE
    assert presence.evaluate(2200, alive=0, exiting=0) == GONE


def test_a_restarted_process_resets_the_grace_period() -> None:
    """Two short absences must not add up to a long one."""
    presence = ProcessCountRule(1, 2000)
    presence.evaluate(0, alive=0, exiting=0)
    assert presence.evaluate(1000, alive=1, exiting=0) == OK
    assert presence.evaluate(1500, alive=0, exiting=0) == ProcessCountOutcome(None, 3500)


EVERY_MS = 5000


def thresholds(
    fails: int = 3, rises: int = 2, window_ms: int = 0, start_delay_ms: int = 0
) -> Thresholds:
    """Return the settings: by default 3 failures or 2 successes."""
    return Thresholds(fails, rises, window_ms, start_delay_ms)


def feed(detector: Detector, outcomes: str, start_ms: int = 0, step_ms: int = 1000) -> list[str]:
    """Record outcomes (`+` or `-`); return the verdict after each one."""
    verdicts = []
    for place, outcome in enumerate(outcomes):
        detector.record(start_ms + place * step_ms, ok=outcome == "+", detail=outcome)
        verdicts.append(detector.verdict.value)
    return verdicts


def test_nothing_is_known_before_the_first_outcome() -> None:
    """UNKNOWN never moves the VIP."""
    assert Detector(thresholds(), 0).verdict is CheckVerdict.UNKNOWN


def test_the_first_success_counts_at_once() -> None:
    """The probe was not DOWN before, so no confirmation is needed."""
    assert feed(Detector(thresholds(), 0), "+") == ["up"]


def test_down_needs_failures_in_a_row() -> None:
    """One lost packet is no outage."""
    found = feed(Detector(thresholds(), 0), "+--+---")
    assert found == ["up", "up", "up", "up", "up", "up", "down"]


def test_failures_from_the_start_are_down_as_soon_as_they_count() -> None:
    """A service that never ran counts like one that has stopped."""
    assert feed(Detector(thresholds(), 0), "---") == ["unknown", "unknown", "down"]


def test_up_needs_successes_in_a_row() -> None:
    """An unstable service must not get the VIP back after each success."""
    detector = Detector(thresholds(), 0)
    assert feed(detector, "---+-+-++")[3:] == ["down", "down", "down", "down", "down", "up"]


def test_failures_after_recovery_are_counted_from_zero() -> None:
    """The successes before it have cleared the old failures."""
    assert feed(Detector(thresholds(), 0), "---++--")[-1] == "up"


def test_a_window_counts_failures_between_successes() -> None:
    """A service that fails every second time is not healthy."""
    detector = Detector(thresholds(window_ms=10_000), 0)
    assert feed(detector, "+-+-+-")[-1] == "down"


def test_failures_outside_the_window_are_forgotten() -> None:
    """Three failures in a week are no outage."""
    detector = Detector(thresholds(window_ms=10_000), 0)
    assert feed(detector, "+-+-+-", step_ms=5000)[-1] == "up"


def test_an_unconfirmed_failure_is_retried_soon() -> None:
    """Each repetition then takes one second, not a whole interval."""
    detector = Detector(thresholds(), 0)
    feed(detector, "+")
    assert detector.pause_ms(EVERY_MS) == EVERY_MS
    feed(detector, "-")
    assert detector.pause_ms(EVERY_MS) == REPEAT_MS
    assert detector.pause_ms(200) == 200
    feed(detector, "--")
    assert detector.pause_ms(EVERY_MS) == EVERY_MS


def test_failures_before_the_start_delay_do_not_count() -> None:
    """A database may need a long time for its recovery."""
    detector = Detector(thresholds(start_delay_ms=10_000), 0)
    assert feed(detector, "-" * 10) == ["unknown"] * 10
    assert feed(detector, "---", start_ms=10_000)[-1] == "down"


def test_a_success_within_the_start_delay_counts() -> None:
    """After a success there is no reason to wait longer."""
    assert feed(Detector(thresholds(start_delay_ms=10_000), 0), "+") == ["up"]


def test_starting_over_resets_the_verdict_and_keeps_the_counts() -> None:
    """Outcomes from before an arming or a restart no longer apply."""
    detector = Detector(thresholds(start_delay_ms=1000), 0)
    feed(detector, "----", start_ms=2000)
    detector.start_over(20_000)
    assert detector.verdict is CheckVerdict.UNKNOWN
    assert (detector.runs, detector.failures, detector.last_ms) == (4, 4, None)
    assert feed(detector, "---", start_ms=20_000, step_ms=100)[-1] == "unknown"


def test_after_a_reset_the_next_outcome_decides() -> None:
    """The operator has repaired the service, or wants to know at once if it still fails."""
    detector = Detector(thresholds(), 0)
    feed(detector, "---")
    detector.reset()
    assert (detector.verdict, detector.failures) == (CheckVerdict.DOWN, 0)
    assert feed(detector, "+") == ["up"]
    detector.reset()
    assert feed(detector, "-") == ["down"]
    assert feed(detector, "+") == ["down"]


def test_changing_the_thresholds_keeps_the_verdict() -> None:
    """`check set` alone must never move the VIP."""
    detector = Detector(thresholds(), 0)
    feed(detector, "+--")
    detector.change(thresholds(fails=2))
    assert detector.verdict is CheckVerdict.UP
    assert feed(detector, "--") == ["up", "down"]


def test_a_detector_is_settled_if_its_verdict_agrees_with_the_last_outcome() -> None:
    """Otherwise another look is needed: a process probe has no interval of its own."""
    detector = Detector(thresholds(fails=2, rises=2), 0)
    assert not detector.is_settled
    seen = []
    for outcome in "+--++":
        feed(detector, outcome)
        seen.append(detector.is_settled)
    assert seen == [True, False, True, False, True]


def test_a_year_of_failures_uses_bounded_memory() -> None:
    """Memory must not grow with the number of failures."""
    for window_ms in (0, 10**12):
        detector = Detector(thresholds(window_ms=window_ms), 0)
        feed(detector, "-" * 1000)
        assert len(detector._failed_at_ms) <= 4


def test_a_long_detail_is_truncated() -> None:
    """The text is part of every report."""
    detector = Detector(thresholds(), 0)
    detector.record(0, ok=True, detail="x" * 1000)
    assert len(detector.detail) == DETAIL_MAX


def pending(outcomes: str, **numbers: int) -> str:
    """Return the pending state after these outcomes, one per second."""
    detector = Detector(thresholds(**numbers), 0)
    feed(detector, outcomes)
    return detector.pending(len(outcomes) * 1000)


def test_failures_that_do_not_count_yet_are_pending() -> None:
    """The verdict UP must not hide that the service is gone."""
    assert pending("+") == ""
    assert pending("+--", fails=100) == "failing, 2 of 100"
    assert pending("-") == "failing, 1 of 3"
    assert pending("---") == ""
    assert pending("---+") == "works again, 1 of 2"
    assert pending("+-", start_delay_ms=5000) == "failing, counts in 3.0 s"


def test_failures_between_successes_are_pending_with_a_window() -> None:
    """An unstable service may be one failure away from DOWN although it works now."""
    assert pending("+-+-+", window_ms=60_000) == "works, but failed 2 of 3 times lately"
    assert pending("+-+-+") == ""
    detector = Detector(thresholds(window_ms=3000), 0)
    feed(detector, "+-+")
    assert detector.pending(60_000) == ""


def test_a_missing_process_is_shown_as_pending_during_the_grace_period() -> None:
    """With absent_for a supervisor has time, and the operator sees that it is needed."""
    detector = Detector(thresholds(), 0)
    feed(detector, "+")
    detector.record_missing(0, 9000, "no process")
    assert (detector.pending(2000), detector.detail) == ("failing, counts in 7.0 s", "no process")
    feed(detector, "+", start_ms=3000)
    assert detector.pending(3000) == ""
