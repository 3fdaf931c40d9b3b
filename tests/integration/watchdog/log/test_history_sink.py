"""The history sink: entries wait in the socket, and what does not fit is counted."""

import os
import socket

from watchdog.log.history_format import line, read
from watchdog.log.history_sink import HistorySink, open_pair


def received(readable: socket.socket) -> list[tuple[str, dict[str, object]]]:
    """Event and fields of all waiting entries."""
    found = []
    while True:
        try:
            packed = readable.recv(8192)
        except BlockingIOError:
            return found
        (entry,) = read(line(1, packed)).entries
        found.append((entry.event, dict(entry.fields)))


def test_entries_wait_until_they_are_read() -> None:
    """A slow disk loses no entries."""
    readable, writable = open_pair()
    with readable, writable:
        HistorySink(writable, "guardian").put("info", "node_exited", {"why": "code -9"})
        HistorySink(writable, "node").put("info", "elected", {"term": "7"})
        assert received(readable) == [
            ("node_exited", {"why": "code -9"}),
            ("elected", {"term": "7"}),
        ]


def test_a_full_socket_drops_and_counts_entries_without_blocking() -> None:
    """A hanging disk may lose entries, but must not endanger the lease."""
    readable, writable = open_pair()
    with readable, writable:
        outlet = HistorySink(writable, "guardian")
        for number in range(20_000):
            outlet.put("info", f"event{number % 200}", {"why": "x" * 500})
        waiting = received(readable)
        assert len(waiting) >= 50
        assert outlet.lost == 20_000 - len(waiting)
        lost = outlet.lost
        outlet.put("info", "escalated", {})
        assert received(readable) == [("history_lost", {"count": lost}), ("escalated", {})]
        assert outlet.lost == 0


def test_a_frequent_event_is_rate_limited_and_counted() -> None:
    """A check that flaps for days must not push out everything else."""
    readable, writable = open_pair()
    with readable, writable:
        outlet = HistorySink(writable, "lifecheck")
        for _ in range(150):
            outlet.put("warning", "check_down", {})
            assert outlet.lost == 0
        outlet.put("warning", "check_up", {})
        assert len(received(readable)) == 101


def test_events_that_outsiders_can_trigger_are_not_stored() -> None:
    """Such events could displace the entries that explain a move."""
    readable, writable = open_pair()
    with readable, writable:
        HistorySink(writable, "node").put("warning", "peer_refused", {"address": "10.0.0.9"})
        assert received(readable) == []


def test_a_closed_reader_causes_no_error() -> None:
    """The entry is lost, and the process continues."""
    readable, writable = open_pair()
    readable.close()
    with writable:
        outlet = HistorySink(writable, "node")
        outlet.put("info", "off", {})
        assert outlet.lost == 1
        assert os.fstat(writable.fileno())
