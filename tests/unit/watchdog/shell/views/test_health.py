"""Checks as `status` shows them. The answer of the lifecheck process may be wrong in any way."""

from typing import Any

import pytest

from watchdog.plan.model import NO_LIFECHECK
from watchdog.shell.views.status import NOTHING, LifecheckState, checks, lifecheck, rows

ROW: dict[str, Any] = {
    "name": "postgres",
    "verdict": "up",
    "reason": "pid 4711",
    "since_boot_s": 40.0,
    "last_boot_s": 99.5,
    "fail_count": 2,
    "on_fail": "release",
    "when": "always",
    "probes": [
        {"kind": "tcp", "verdict": "up", "reason": "", "last_boot_s": 99.5, "runs": 9},
        {"kind": "process", "verdict": "up", "reason": "", "last_boot_s": None, "runs": 0},
    ],
}


def test_timestamps_become_ages() -> None:
    """The age of the verdict, and the time since the last look."""
    found: Any = checks(LifecheckState({"checks": [ROW]}), 100.0)["postgres"]
    assert (found["age_s"], found["last_s"], found["fail_count"]) == (60.0, 0.5, 2)
    assert [probe["last_s"] for probe in found["probes"]] == [0.5, None]
    assert "since_boot_s" not in found


def test_the_lifecheck_part_has_all_known_data() -> None:
    """The same rows as a list, for programs."""
    body = lifecheck(
        NO_LIFECHECK,
        LifecheckState(
            {"checks": [ROW], "accelerators": ["process_connector"]},
            is_running=True,
            is_answering=True,
            own=("alive", ""),
            clients=[{"name": "lifecheck"}],
        ),
        100.0,
    )
    assert (body["method"], body["expected"], body["running"]) == ("none", False, True)
    assert (body["answering"], body["verdict"], body["reason"]) == (True, "alive", "")
    assert body["accelerators"] == ["process_connector"]
    assert body["clients"] == [{"name": "lifecheck"}]
    checks_found: Any = body["checks"]
    assert [row["name"] for row in checks_found] == ["postgres"]


def test_without_a_lifecheck_everything_is_there_and_empty() -> None:
    """The keys of a status are always the same."""
    assert lifecheck(NO_LIFECHECK, NOTHING, 1.0) == {
        "method": "none",
        "expected": False,
        "running": False,
        "starting": False,
        "answering": False,
        "verdict": None,
        "reason": "",
        "checks": [],
        "accelerators": [],
        "heartbeat": [],
        "clients": [],
    }


@pytest.mark.parametrize(
    "details",
    [
        {"checks": 5, "accelerators": {"a": 1}},
        {"checks": [None, 5, "x", [], {}, {"name": 7}], "accelerators": [5, None]},
        {"checks": None},
        {"accelerators": None},
    ],
)
def test_malformed_lifecheck_reports_raise_no_error(details: dict[str, object]) -> None:
    """A bug in lifecheck must not stop the node process."""
    body = lifecheck(NO_LIFECHECK, LifecheckState(details), 1.0)
    assert (body["checks"], body["accelerators"]) == ([], [])


@pytest.mark.parametrize(
    "stamp", [None, "soon", True, float("nan"), float("inf"), [1], 10**400, -(10**400), 1e300]
)
def test_invalid_timestamps_have_no_age(stamp: object) -> None:
    """Python's JSON accepts NaN, for example."""
    row = {"name": "x", "since_boot_s": stamp, "last_boot_s": stamp, "probes": 5}
    found = checks(LifecheckState({"checks": [row]}), 100.0)["x"]
    assert (found["age_s"], found["last_s"], found["probes"]) == (None, None, [])


def test_values_of_other_types_are_left_out() -> None:
    """Programs that read the status could fail. A number of 400 digits is no float, for example."""
    odd = {"rtt_ms": 10**400, "heard_s": [[]], "verdict": {"a": 1}}
    body: Any = lifecheck(
        NO_LIFECHECK,
        LifecheckState({"checks": [{**ROW, **odd, "fail_count": -(10**400)}]}),
        100.0,
    )
    assert not {"rtt_ms", "heard_s", "verdict", "fail_count"} & body["checks"][0].keys()


def test_rows_are_bounded() -> None:
    """Even if lifecheck sends more."""
    assert len(rows({"checks": [{}] * 1000}, "checks")) == 256
