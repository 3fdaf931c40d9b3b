"""Frames that a slow peer has not taken yet. Outdated ones are replaced.

Only the newest BEACON matters, and the newest GRANT for one. So each replaces an older one that was
not sent, at the end of the queue. A newer HELLO takes the place of the older one, because HELLO
must be the first frame. If the queue exceeds its limit, the peer does not read, and the connection
is closed.
"""

from enum import Enum
from typing import Final

from watchdog.core.messages import Beacon, Grant, Hello, Message

OUTBOX_SIZE_MAX: Final = 256 * 1024


class CoalescedFrame(Enum):
    """Kinds of frames of which the queue holds at most one."""

    HELLO = "hello"
    BEACON = "beacon"
    GRANT = "grant"


def slot_of(message: Message) -> CoalescedFrame | None:
    """The slot of a message that replaces an older one of its kind; None for all others."""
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
    """Frames in the order in which they will be sent."""

    def __init__(self, size_max: int = OUTBOX_SIZE_MAX) -> None:
        self._size_max = size_max
        self._frames: dict[int, bytes] = {}  # by number; a dict keeps its order
        self._places: dict[CoalescedFrame, int] = {}
        self._next = 0
        self.size = 0
        self.replaced = 0

    def put(self, frame: bytes, slot: CoalescedFrame | None = None) -> bool:
        """Add a frame. False if that would exceed the limit; then nothing is added."""
        place = None if slot is None else self._places.get(slot)
        old_size = 0 if place is None else len(self._frames[place])
        if self.size - old_size + len(frame) > self._size_max:
            return False
        self.size += len(frame) - old_size
        if place is not None:
            self.replaced += 1
            if slot is CoalescedFrame.HELLO:
                self._frames[place] = frame
                return True
            del self._frames[place]
        self._frames[self._next] = frame
        if slot is not None:
            self._places[slot] = self._next
        self._next += 1
        return True

    def take(self) -> list[bytes]:
        """Return all frames, and empty the outbox."""
        frames = list(self._frames.values())
        self._frames.clear()
        self._places.clear()
        self.size = 0
        return frames
