"""The outlet: entries wait in the socket, and what does not fit is counted."""

import os
import socket

from watchdog.history.entry import line, read
from watchdog.history.sink import HistorySink, open_pair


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
    """A disk that is slow costs nothing."""
    readable, writable = open_pair()
    with readable, writable:
        HistorySink(writable, "guardian").put("info", "node_exited", {"why": "code -9"})
        HistorySink(writable, "node").put("info", "elected", {"term": "7"})
        assert received(readable) == [
            ("node_exited", {"why": "code -9"}),
            ("elected", {"term": "7"}),
        ]


def test_what_does_not_fit_is_counted_and_never_waited_for() -> None:
    """A disk that hangs costs entries, not the lease."""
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


def test_an_event_that_comes_all_the_time_is_cut_and_counted() -> None:
    """A check that flaps for days must not push out everything else."""
    readable, writable = open_pair()
    with readable, writable:
        outlet = HistorySink(writable, "lifecheck")
        for _ in range(150):
            outlet.put("warning", "check_down", {})
            assert outlet.lost == 0
        outlet.put("warning", "check_up", {})
        assert len(received(readable)) == 101


def test_events_that_strangers_can_cause_are_left_out() -> None:
    """They would push out what explains a move."""
    readable, writable = open_pair()
    with readable, writable:
        HistorySink(writable, "node").put("warning", "peer_refused", {"address": "10.0.0.9"})
        assert received(readable) == []


def test_a_reader_that_is_gone_does_no_harm() -> None:
    """The entry is lost, and the process goes on."""
    readable, writable = open_pair()
    readable.close()
    with writable:
        outlet = HistorySink(writable, "node")
        outlet.put("info", "off", {})
        assert outlet.lost == 1
        assert os.fstat(writable.fileno())
