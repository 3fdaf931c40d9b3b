"""Which notifications a node queues, and how long the announcing node waits."""

import json

import pytest

from watchdog.resources.services.rules.notifications import Notifier, NotifyRow, decode_notify_rows


def row_of(notifier: Notifier) -> NotifyRow:
    return decode_notify_rows(json.loads(json.dumps({"db": notifier.row})))["db"]


def queued(notifier: Notifier) -> list[str]:
    return [" ".join(one.event) for one in notifier.queue]


def test_an_announcement_is_complete_when_all_peers_have_run_it_once() -> None:
    a, b, c = map(Notifier, "abc")
    serial = a.announce("pre", "promote", 10, 1000)
    for peer in (b, c, b):
        peer.observe({"a": row_of(a)}, {"a": "promoting"}, "a", 11)
    assert queued(a) == queued(b) == queued(c) == ["pre promote a"]
    for peer in (b, c):
        a.observe({"b": row_of(b), "c": row_of(c)}, {}, "a", 12)
        assert not a.is_complete(serial)
        peer.queue.clear()
    a.observe({"b": row_of(b), "c": row_of(c)}, {}, "a", 13)
    assert a.is_complete(serial)
    b.observe({"a": row_of(a)}, {"a": "promoting"}, "a", 14)
    assert row_of(a) == row_of(b) == NotifyRow()


@pytest.mark.parametrize(
    ("rows", "now", "is_complete"),
    [({"b": NotifyRow()}, 1009, False), ({"b": NotifyRow()}, 1010, True), ({}, 11, True)],
)
def test_a_peer_is_awaited_until_the_timeout_unless_it_cannot_answer(rows, now, is_complete):
    """A peer of version 0.2.0 has no row."""
    a = Notifier("a")
    serial = a.announce("pre", "stop", 10, 1000)
    a.observe(rows, {"b": "running"}, "a", now)
    assert a.is_complete(serial) == is_complete


def test_an_instance_that_synchronizes_is_notified_later_and_delays_nobody() -> None:
    a, b = map(Notifier, "ab")
    serial = a.announce("pre", "start", 10, 1000)
    b.observe({"a": row_of(a)}, {"a": "starting"}, "c", 11, is_busy=True)
    a.observe({"b": row_of(b)}, {"b": "running"}, "c", 12)
    assert (a.is_complete(serial), queued(b)) == (True, ["pre start a"])


@pytest.mark.parametrize(
    ("states", "events"),
    [
        ({}, ["post demote a", "post stop a"]),
        ({"a": "failed"}, ["post demote a"]),
        ({"a": "running"}, ["post demote a"]),
        ({"a": "unknown"}, []),
        ({"a": "demoting"}, []),
    ],
)
def test_a_primary_that_announced_nothing_counts_as_demoted(states, events) -> None:
    b = Notifier("b")
    b.observe({}, {"a": "promoted"}, "a", 1)
    for now in (2, 3):
        b.observe({}, states, None, now)
    assert (queued(b), b.has_primary) == (events, True)


def test_an_announced_demotion_is_not_repeated() -> None:
    a, b = map(Notifier, "ab")
    b.observe({}, {"a": "promoted"}, "a", 1)
    a.announce("post", "demote", 2, 1000)
    b.observe({"a": row_of(a)}, {"a": "demoting"}, "a", 3)
    b.observe({"a": NotifyRow()}, {"a": "running"}, "b", 4)
    assert queued(b) == ["post demote a"]
    b.queue.clear()
    assert not b.has_primary


@pytest.mark.parametrize("item", [[1, "pre", "reboot"], [1, "$x", "stop"], [0, "pre", "stop"], 1])
def test_an_invalid_announcement_is_ignored(item) -> None:
    assert decode_notify_rows({"db": [[item], [None]], "other": 1}) == {"db": NotifyRow()}


def test_a_replica_that_awaits_a_successor_keeps_its_primary_through_an_interruption() -> None:
    b = Notifier("b", awaits_successor=True)
    for states in ({"a": "promoted"}, {}, {"a": "promoted"}, {"a": "failed"}):
        b.observe({}, states, "a", 1)
    assert queued(b) == ["post stop a"]
    b.announce("pre", "promote", 2, 1000)
    assert queued(b)[1:] == ["post demote a", "pre promote b"]
