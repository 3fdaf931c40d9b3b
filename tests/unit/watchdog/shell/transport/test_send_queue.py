"""Frames that wait for a slow peer."""

from dataclasses import replace

from tests.integration.links import hello
from watchdog.core.messages import Beacon, Grant, StateRequest, Tenure
from watchdog.shell.transport.send_queue import OUTBOX_SIZE_MAX, CoalescedFrame, SendQueue, slot_of
from watchdog.timing.instant import Instant


def test_a_new_beacon_replaces_an_unsent_one_and_moves_to_the_end() -> None:
    """Grants for an outdated beacon would not count any more."""
    outbox = SendQueue()
    for frame, slot in (
        (b"b1", CoalescedFrame.BEACON),
        (b"x", None),
        (b"b2", CoalescedFrame.BEACON),
        (b"y", None),
    ):
        assert outbox.put(frame, slot)
    assert outbox.replaced == 1
    assert outbox.take() == [b"x", b"b2", b"y"]


def test_a_newer_hello_keeps_the_place_of_the_older_one() -> None:
    """HELLO must be the first frame of a connection."""
    outbox = SendQueue()
    for frame, slot in ((b"h1", CoalescedFrame.HELLO), (b"x", None), (b"h2", CoalescedFrame.HELLO)):
        assert outbox.put(frame, slot)
    assert outbox.take() == [b"h2", b"x"]


def test_the_queue_refuses_frames_beyond_its_limit_and_keeps_the_others() -> None:
    """A peer that never reads costs at most 256 KiB."""
    outbox = SendQueue()
    frame = bytes(1024)
    assert all(outbox.put(frame) for _ in range(OUTBOX_SIZE_MAX // 1024))
    assert not outbox.put(b"x")
    assert outbox.size == OUTBOX_SIZE_MAX
    assert len(outbox.take()) == OUTBOX_SIZE_MAX // 1024


def test_a_million_beacons_take_the_room_of_one() -> None:
    """Only the newest one is stored."""
    outbox = SendQueue(size_max=100)
    for size in (60, 80, 20):
        assert outbox.put(bytes(size), CoalescedFrame.BEACON)
        assert outbox.size == size


def test_taking_empties_the_queue() -> None:
    """Sent frames are not sent again, and do not replace later ones."""
    outbox = SendQueue()
    outbox.put(b"b1", CoalescedFrame.BEACON)
    outbox.take()
    outbox.put(b"b2", CoalescedFrame.BEACON)
    assert (outbox.take(), outbox.take(), outbox.size, outbox.replaced) == ([b"b2"], [], 0, 0)


def test_only_hello_beacon_and_their_answers_are_replaced() -> None:
    """Later messages of all other kinds do not contain the earlier ones."""
    tenure = Tenure("alpha", b"i" * 16, 1)
    beacon = Beacon(1, tenure, 1, Instant(1, 1), 1200, b"d" * 32, 1)
    answer = Grant(1, tenure, 1, Instant(1, 1), b"j" * 16, is_vote=False)
    assert slot_of(beacon) is CoalescedFrame.BEACON
    assert slot_of(answer) is CoalescedFrame.GRANT
    assert slot_of(replace(answer, is_vote=True)) is None
    assert slot_of(hello(b"i" * 16)) is CoalescedFrame.HELLO
    assert slot_of(StateRequest(1, 1)) is None
