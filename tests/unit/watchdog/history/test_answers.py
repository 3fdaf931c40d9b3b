"""Answers of nodes: what is wrong with one of them is a fault of that node alone."""

import json

import pytest

from tests.unit.watchdog.history.answering import FakeDaemon
from tests.unit.watchdog.history.nodes import Cluster
from watchdog.history.answers import (
    before_in,
    errors_json,
    event_json,
    histories_in,
    move_json,
    why_json,
)
from watchdog.history.causes import explain
from watchdog.history.moves import find, in_order


def cluster() -> Cluster:
    """The VIP went from a to b."""
    made = Cluster(b=5000)
    made.resign("a", 5, "stop", "b")
    made.elect("b", 6, "a", "stop")
    return made


def test_histories_are_read_as_the_nodes_wrote_them() -> None:
    histories = cluster().histories(c="timed out")
    body = FakeDaemon(histories).history({})
    assert histories_in(body) == histories
    assert errors_json(histories) == {"c": "timed out"}


def test_a_small_clock_offset_is_ignored() -> None:
    """It must not be shown as a wrong clock."""
    histories = [h._replace(ahead_ms=-3) for h in cluster().histories()]
    assert {h.ahead_ms for h in histories_in(FakeDaemon(histories).history({}))} == {0}


def test_older_pages_are_asked_for_by_number() -> None:
    """0: there are none."""
    body = FakeDaemon(cluster().histories(), size=3).history({})
    (first, *_) = histories_in(body)
    assert before_in(body, "a") == first.entries[0].no
    assert before_in(body, "d") == 0
    assert before_in({"nodes": {"a": {"before": "x"}}}, "a") == 0


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (None, "its reply is malformed"),
        ({"page": 7, "ahead_ms": 0}, "its reply is malformed"),
        ({"page": "###", "ahead_ms": 0}, "its answer cannot be read"),
        ({"page": "AAAA", "ahead_ms": 0}, "its answer cannot be read: invalid compressed page"),
        ({"fault": ""}, "it gave no reason"),
    ],
)
def test_a_malformed_page_is_an_error_of_that_node_only(answer: object, error: str) -> None:
    """The others still count."""
    good = FakeDaemon(cluster().histories()).history({})["nodes"]["b"]
    bad, other = histories_in({"nodes": {"a": answer, "b": good}})
    assert bad.error.startswith(error)
    assert other.entries


def test_a_malformed_reply_has_no_histories() -> None:
    """It comes from another program."""
    assert histories_in({}) == []
    assert histories_in({"nodes": [1]}) == []


def test_programs_get_everything_as_json() -> None:
    """The keys are a promise."""
    histories = cluster().histories()
    move = find(histories)[-1]
    why = why_json(explain(move, histories))
    assert list(why) == [
        "schema",
        "at",
        "term",
        "from",
        "to",
        "reason",
        "reason_code",
        "state",
        "cause",
        "then",
        "away_ms",
        "allowed_ms",
        "besides",
        "unknown",
        "look_at",
        "away_bound",
        "ready_after_ms",
        "now",
        "since",
        "split_brain",
    ]
    assert (why["from"], why["to"], why["term"], why["schema"]) == ("a", "b", 6, 1)
    assert move_json(find(histories)[0])["from"] is None
    event = event_json(in_order(histories)[-1])
    assert event["event"] == "escalated"
    assert event["fields"] == {"epoch": "6", "term": "6"}
    assert json.loads(json.dumps([why, event])) == [why, event]


def test_the_current_state_belongs_to_the_queried_node() -> None:
    body = FakeDaemon(cluster().histories()).history({})
    lost = {"b": {"reason": "stopped", "reason_code": "stopped"}, "c": 7}
    body["current"] = {
        "at_ms": 9,
        "coordinator": None,
        "votes": 1,
        "quorum": 2,
        "unreachable": lost,
    }
    body["current"]["alarms"] = {"a": ["VIP_CONFLICT"], "b": 7}
    assert [one.current for one in histories_in(body)] == [
        (9, "", 1, 2, (), (("b", ("stopped", "stopped")),), (("a", "VIP_CONFLICT"),), ""),
        None,
        None,
    ]
    assert histories_in(body | {"current": {"at_ms": "x"}})[0].current is None
