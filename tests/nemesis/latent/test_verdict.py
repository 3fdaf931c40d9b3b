"""The comparison of predictions and failovers, on constructed observations."""

from dataclasses import replace

import pytest

from tests.nemesis.latent.verdict import Prediction, Verdict, judge, judge_restarts, steady_server
from tests.nemesis.verdict import NS, Record

READY = Prediction("a", "ready", ("b", "c"), (), "demo\nfailover: ready (b, c)\n", (0, 0))
NOT_READY = Prediction("a", "not_ready", (), ("start b",), "failover: NOT READY: no b", (1, 1))
DRAINED = Prediction("a", "maintenance", (), (), "failover: none while b is drained", (0, 0))
UNKNOWN = Prediction("a", "unknown", (), (), "failover: unknown", (0, 0))
TENTH = NS // 10


def verdict_of(*predictions, successor, is_harmless=False):
    return judge(predictions, "a", successor, is_harmless=is_harmless)[0]


@pytest.mark.parametrize(
    ("prediction", "successor", "expected"),
    [
        (READY, "b", Verdict.PREDICTED),
        (READY, "", Verdict.MISSED),
        (NOT_READY, "", Verdict.PREDICTED),
        (NOT_READY, "b", Verdict.FALSE_ALARM),
        (DRAINED, "", Verdict.PREDICTED),
        (DRAINED, "b", Verdict.FALSE_ALARM),
        (UNKNOWN, "b", Verdict.UNDECIDED),
        (UNKNOWN, "", Verdict.UNDECIDED),
    ],
)
def test_the_prediction_must_match_the_failover(prediction, successor, expected):
    assert verdict_of(prediction, successor=successor) is expected


def test_one_wrong_node_fails_the_trial_and_is_named():
    found = judge([NOT_READY, replace(READY, node="c")], "a", "", is_harmless=False)
    assert found == (Verdict.MISSED, ["c said: failover: ready (b, c)"])


def test_only_the_coordinator_must_make_a_prediction():
    assert verdict_of(READY, replace(UNKNOWN, node="c"), successor="b") is Verdict.PREDICTED
    assert verdict_of(replace(READY, node="c"), successor="b") is Verdict.UNDECIDED


@pytest.mark.parametrize(
    ("prediction", "successor"),
    [
        (replace(READY, exit_codes=(0, 1)), "b"),
        (replace(READY, text="demo"), "b"),
        (replace(READY, text=NOT_READY.text), "b"),
        (replace(READY, candidates=("b",)), "b"),
        (READY, "d"),
        (replace(NOT_READY, exit_codes=(0, 0)), ""),
        (replace(NOT_READY, text=READY.text), ""),
        (replace(NOT_READY, remedies=("",)), ""),
        (replace(DRAINED, text=NOT_READY.text), ""),
    ],
)
def test_the_line_the_exit_code_and_the_json_must_agree(prediction, successor):
    assert verdict_of(prediction, successor=successor) is Verdict.INCONSISTENT


def test_lost_redundancy_may_exit_with_1_but_a_harmless_change_may_not():
    degraded = replace(READY, exit_codes=(1, 1))
    assert verdict_of(degraded, successor="b") is Verdict.PREDICTED
    assert verdict_of(degraded, successor="b", is_harmless=True) is Verdict.INCONSISTENT


@pytest.mark.parametrize(
    ("suspects", "code", "has_rejoined", "expected"),
    [
        (("b",), 1, False, Verdict.PREDICTED),
        ((), 0, True, Verdict.PREDICTED),
        (("c",), 1, False, Verdict.MISSED),
        (("b",), 0, False, Verdict.MISSED),
        (("b",), 1, True, Verdict.FALSE_ALARM),
    ],
)
def test_a_warning_must_match_the_result_of_a_restart(suspects, code, has_rejoined, expected):
    prediction = replace(READY, suspects=suspects, exit_codes=(code, code))
    assert judge_restarts([prediction], {"b": has_rejoined})[0] is expected


@pytest.mark.parametrize(
    ("timeline", "expected"),
    [
        ("a" * 10 + "." * 15 + "b" * 31, "b"),
        ("a" * 10 + "b" * 20 + "." * 5 + "b" * 20, "b"),
        ("a" * 10 + "." * 15 + "b" * 29, ""),
        ("a" * 10 + "b" * 20 + "." * 11 + "b" * 20, ""),
        ("a" * 10 + "b" * 20 + "c" * 20, ""),
        ("a" * 10 + "b" * 40 + "." * 11, ""),
        ("a" * 10 + "." * 50, ""),
    ],
)
def test_a_successor_must_serve_steadily_until_now(timeline, expected):
    """Each character is the node that answered in a tenth of a second. `a` is killed after 1 s."""
    asked = [step * TENTH for step in range(len(timeline))]
    served = [(t, node) for t, node in zip(asked, timeline, strict=True) if node != "."]
    record = Record((), ("a", "b", "c"), served=served, asked=asked)
    assert steady_server(record, NS) == expected
