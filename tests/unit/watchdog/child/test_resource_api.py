"""The messages between the node process and a resource manager."""

import json

import pytest

from ipc.requests import parse_verb
from watchdog.child.report_codec import decode_report, encode_report
from watchdog.child.resource_api import (
    RUNNER,
    ElectionView,
    HandoverProgress,
    PeerView,
    ResourceReport,
)
from watchdog.core.events import PreparationReported, ResourceReported, StandingReported
from watchdog.history import recording
from watchdog.shell.handlers.resources import events_of
from watchdog.status.reasons import Reason, ReasonCode

REPORT = ResourceReport(
    Reason(ReasonCode.POSTGRESQL, "a standby"),
    "slow",
    7,
    6,
    HandoverProgress(is_needed=True, done=3, successor="b", cause="hung", remedy="kill it"),
    "1 7 b",
    "1 7",
    "odd",
    sync_ms=1,
    measured_ms=2,
    promised_until_ms=3,
    is_killable=True,
    postmaster=4,
    ineligible_form="server_is",
    warning_occurrence="[]",
    pulse=5,
    verified_ms=8,
    instance_failures=9,
)


def parsed(report):
    return parse_verb({"verb": "report", "own": encode_report(report)}).own


def test_a_view_arrives_unchanged_and_keys_of_a_later_version_are_ignored():
    view = ElectionView(9, "a", 2, (PeerView("b", 1, "x"),), 1, coming=(("a", 1),), fit=("b",))
    assert (
        ElectionView.from_message(json.loads(json.dumps(view.to_message() | {"later": 1}))) == view
    )


def test_a_report_reaches_the_core_and_never_calls_the_node_unhealthy():
    own = parsed(REPORT)
    assert (own.verdict, own.reason, own.veto) == ("alive", "odd", "slow")
    assert (own.manager.code, own.elsewhere) == ("postgresql", "a standby")
    assert events_of(RUNNER, decode_report(own)) == [
        StandingReported(RUNNER, 0, "slow", "a standby", "postgresql", "server_is"),
        ResourceReported(REPORT, RUNNER),
        PreparationReported(
            is_needed=True,
            done=3,
            successor="b",
            manager=RUNNER,
            is_killable=True,
            cause="hung",
            remedy="kill it",
            instance_failures=9,
        ),
    ]


def test_every_field_of_a_report_survives_the_socket_and_a_recording():
    assert all(REPORT), "give the new field a value in REPORT"
    event = ResourceReported(decode_report(parsed(REPORT)), RUNNER)
    line = json.dumps(recording.encode(event))
    assert recording.decode(json.loads(line)) == ResourceReported(REPORT, RUNNER)


@pytest.mark.parametrize("value", [-1, 2**63, "1", True, None, [1]])
def test_unknown_keys_and_invalid_numbers_leave_the_defaults(value):
    own = {"verdict": "alive", "manager": {"later": 1, "payload": 1, "verified_ms": value}}
    assert decode_report(parse_verb({"verb": "report", "own": own}).own) == ResourceReport(
        record=None
    )


def test_an_empty_record_differs_from_the_unknown_record_of_version_0_2_0():
    assert [parsed(ResourceReport(record=one)).manager.record for one in ("", None)] == ["", None]
    assert parse_verb({"verb": "report", "own": {"verdict": "alive"}}).own.manager.record is None


def test_a_membership_change_needs_a_quorum_of_the_old_and_the_new_voters() -> None:
    """Otherwise the next voters might not remember the line."""
    election_view = ElectionView(
        need=2, weight=1, others=(PeerView("b", 1, ""), PeerView("c", 1, ""))
    )
    assert election_view.has_quorum({"a", "c"}, "a")
    changing = election_view._replace(coming=(("a", 1), ("b", 1)))
    assert not changing.has_quorum({"a", "c"}, "a")
    assert changing.has_quorum({"a", "b"}, "a")
    assert not election_view._replace(coming=(("a", 1),)).has_quorum({"a"}, "a")
