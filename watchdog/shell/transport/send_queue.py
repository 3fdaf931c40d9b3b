"""The queue of frames waiting for a slow peer, in which newer frames replace outdated ones.

A new heartbeat is appended to the queue, and any older heartbeat is removed. The same applies to
heartbeat acknowledgements. A new status message (HELLO) takes the position of the older one,
because HELLO must be the first frame. If the queue exceeds its limit, the peer is not reading and
the connection is closed.
"""

from enum import Enum
from typing import Final

from watchdog.core.messages import Beacon, Grant, Hello, Message

OUTBOX_SIZE_MAX: Final = 256 * 1024


class CoalescedFrame(Enum):
    """The kinds of frames for which a newer frame replaces the one already in the send queue."""

    HELLO = "hello"
    BEACON = "beacon"
    GRANT = "grant"


def slot_of(message: Message) -> CoalescedFrame | None:
    """Return the kind of queued frame that `message` replaces, or None if it replaces none."""
    match message:
        case Hello():
            return CoalescedFrame.HELLO
        case Beacon():
            return CoalescedFrame.BEACON
        case Grant(is_vote=False):
            return CoalescedFrame.GRANT
        case _:
            return None


class SendQueue:
    def __init__(self, size_max: int = OUTBOX_SIZE_MAX) -> None:
        self._size_max = size_max
        self._frames: dict[int, bytes] = {}  # by position; a dict keeps insertion order
        self._positions: dict[CoalescedFrame, int] = {}
        self._next = 0
        self.size = 0
        self.replaced = 0

    def put(self, frame: bytes, slot: CoalescedFrame | None = None) -> bool:
        """Add a frame. Return False, adding nothing, if it would exceed the size limit."""
        position = None if slot is None else self._positions.get(slot)
        old_size = 0 if position is None else len(self._frames[position])
        if self.size - old_size + len(frame) > self._size_max:
            return False
        self.size += len(frame) - old_size
        if position is not None:
            self.replaced += 1
            if slot is CoalescedFrame.HELLO:
                self._frames[position] = frame
                return True
            del self._frames[position]
        self._frames[self._next] = frame
        if slot is not None:
            self._positions[slot] = self._next
        self._next += 1
        return True

    def take(self) -> list[bytes]:
        frames = list(self._frames.values())
        self._frames.clear()
        self._positions.clear()
        self.size = 0
        return frames
