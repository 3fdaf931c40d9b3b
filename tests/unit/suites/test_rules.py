"""When a suite starts, when it has passed, and which lines explain its failure."""

import pytest

from tests.suites.runner import next_suite
from tests.suites.suite import Mode, Suite, Verdict, judge
from tests.suites.summaries import RETRY, Kind, explain, render

SUITES = {mode.name[0]: Suite(mode.name, "", mode) for mode in Mode}


@pytest.mark.parametrize(
    ("running", "waiting", "starts"),
    [
        ("", "AB", "A"),
        ("A", "AB", None),
        ("A", "T", None),
        ("T", "AT", None),
        ("T", "TA", "T"),
        ("A", "BA", "B"),
        ("B", "BA", "A"),
        ("B", "B", None),
    ],
)
def test_only_the_background_runs_beside_a_suite_with_timeouts(running, waiting, starts):
    found = next_suite([SUITES[x] for x in waiting], [SUITES[x] for x in running])
    assert found == SUITES.get(starts)


@pytest.mark.parametrize(
    ("status", "output", "verdict"),
    [
        (0, "3 passed in 1s\n1 passed in 2s\nLeft out: nothing.\n", Verdict.PASSED),
        (2, "3 passed in 1s\n1 passed in 2s\n", Verdict.FAILED),
        (0, "3 passed in 1s\n9 deselected in 2s\n", Verdict.FAILED),
        (0, "3 passed in 1s\n1 passed, 1 skipped in 2s\n", Verdict.FAILED),
        (0, "3 passed\n1 passed\nLeft out: mypy. To include everything\n", Verdict.FAILED),
        (2, "SAFETY VIOLATION: two holders\n", Verdict.UNSAFE),
        (2, "harness.safety.SafetyViolation: two holders\n", Verdict.UNSAFE),
        (2, "seed 7 (pair fence): VIOLATION of 'never two on'\n", Verdict.UNSAFE),
    ],
)
def test_a_suite_passes_only_if_it_has_run_all_its_tests(status, output, verdict):
    assert judge(Suite("a", "", pytest_runs=2), status, output)[0] is verdict


def output_with(*kinds):
    return "".join(f"{render(kind, 'test', ['why'], 'command')}\nnoise\n" for kind in kinds)


def test_the_most_important_failures_are_shown_and_the_others_are_counted():
    lines = explain(
        output_with(Kind.INTERRUPTED, *[Kind.STALLED] * 5, Kind.FAILURE, Kind.UNSAFE), 8
    )
    assert lines[::3] == ["UNSAFE: test", "FAILURE: test", "... and 5 more"]


def test_a_failure_that_was_retried_does_not_explain_a_later_one():
    lines = explain(f"{output_with(Kind.STALLED)}{RETRY}: test\n1 passed\nno space left\n", 1)
    assert lines == ["no space left"]


def test_the_error_of_a_linter_is_shown_although_other_parts_print_after_it():
    failed = ["a.py:1: error: wrong type", "make[1]: *** [Makefile:9: part-mypy] Error 1"]
    assert explain("\n".join([*failed, *["...."] * 99, "make: *** [test] Error 2\n"]), 30) == failed
