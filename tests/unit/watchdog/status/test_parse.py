"""A status reply is accepted only if it has all fields that answers need."""

import json
from typing import Any

import pytest

from tests.unit.watchdog.shell.samples import core_status, plan
from tests.unit.watchdog.web.samples import BODY, body, status
from watchdog.shell.views.status import ProcessState, view
from watchdog.status.parse import ROWS_TOTAL_MAX, TEXT_SIZE_MAX, StatusError, normalize, parse


def test_valid_fields_are_kept() -> None:
    found = status()
    for key in ("local", "state", "coordinator", "escalated", "lease_left_ms", "quorum", "epoch"):
        assert found[key] == BODY[key]
    assert found["nodes"][0]["healthy"] is True


def test_normalizing_a_current_reply_changes_nothing() -> None:
    """The declared structure and the reply of this version have the same fields."""
    reply = view(plan(), core_status(), ProcessState({}, {}, "rt"), None)
    assert normalize(json.loads(json.dumps(reply))) == reply


def test_missing_and_invalid_fields_get_defaults() -> None:
    found = normalize(
        {"term": "9", "vips": [7, {"name": "db"}], "nodes": [{"reason": "state lost"}]}
    )
    assert (found["term"], found["membership"], found["lifecheck"]["checks"]) == (0, None, [])
    assert found["vips"] == [{"name": "db", "address": "", "held": False, "probes": []}]
    assert found["nodes"][0]["reason_code"] == "state_lost"
    assert found["coordinator_ready"]
    assert "hook_runs_s" not in found


def test_nested_collections_share_one_limit() -> None:
    found = normalize({"lifecheck": {"checks": [{"probes": [{}] * 500}] * 500}})
    assert sum(len(check["probes"]) for check in found["lifecheck"]["checks"]) < ROWS_TOTAL_MAX


def test_a_status_without_a_coordinator_is_valid() -> None:
    """This is normal during an election."""
    assert status(coordinator=None)["coordinator"] is None


@pytest.mark.parametrize(
    "field",
    [
        "schema", "local", "state", "phase", "quorum", "epoch", "lease_left_ms", "escalated",
        "memory", "unfit", "uplink", "nodes",
    ],
)  # fmt: skip
def test_a_reply_without_a_required_field_is_rejected(field: str) -> None:
    """A missing field must not count as a good value."""
    made = body()
    del made[field]
    with pytest.raises(StatusError):
        parse(made)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("schema", 2),
        ("state", None),
        ("state", 1),
        ("escalated", 1),
        ("escalated", "true"),
        ("lease_left_ms", True),
        ("lease_left_ms", -1),
        ("lease_left_ms", 10**400),
        ("lease_left_ms", "812"),
        ("quorum", []),
        ("quorum", {"have": 1, "need": 2}),
        ("coordinator", 7),
        ("nodes", {}),
        ("nodes", [None, 1, {"name": "beta", "healthy": True}]),
        ("nodes", [{"name": "alpha"}]),
    ],
)
def test_a_required_field_of_the_wrong_type_is_rejected(field: str, value: Any) -> None:
    """Any program may answer at the socket."""
    with pytest.raises(StatusError):
        parse(body(**{field: value}))


def test_texts_become_one_short_line() -> None:
    """They become part of a response of one line."""
    found = status(unfit="a\r\nb\tc " + "x" * 1000)
    assert found["unfit"].startswith("a b c x")
    assert len(found["unfit"]) == TEXT_SIZE_MAX


def test_warning_codes_are_derived_from_the_text_only_for_an_older_daemon() -> None:
    texts = ["STORAGE_BAD: full", "b has alarms: X", "PostgreSQL: down", "slow"]
    old = {"alarms": [{"name": "STORAGE_BAD"}], "warnings": texts}
    assert normalize(old)["warning_codes"] == ["alarm", "alarm", "postgresql", "other"]
    assert normalize(old | {"warning_codes": ["other"] * 4})["warning_codes"] == ["other"] * 4
