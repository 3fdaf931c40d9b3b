"""The election state machine's event queue, for use only from the event loop's thread.

Local events (from the guardian, the disk, operators and peer links) are never dropped. They cannot
flood the queue, because their few sources wait for replies. Peer messages are dropped if too many
are queued, which is safe because the protocol retransmits everything that matters.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Callable
from typing import Final

from watchdog.core.events import Event, LinkClosed, LinkOpened, MessageReceived

PER_PEER_MAX: Final = 256
LOCAL_MAX: Final = 4096
CROWDED: Final = 128
"""Number of queued local events at which clients are told to retry later."""


class Inbox:
    """A FIFO queue of election events. `dropped` counts the discarded messages of each peer."""

    def __init__(self, per_peer_max: int = PER_PEER_MAX) -> None:
        self._events: deque[Event] = deque()
        self._waiting: Counter[str] = Counter()
        self._per_peer_max = per_peer_max
        self._listener: Callable[[], None] | None = None
        self._is_scheduled = False
        self.dropped: Counter[str] = Counter()

    @property
    def is_crowded(self) -> bool:
        return len(self._events) - self._waiting.total() >= CROWDED

    def put_local(self, event: Event) -> None:
        assert len(self._events) - self._waiting.total() < LOCAL_MAX, "too many local events"
        self._events.append(event)
        self.notify()

    def put_peer(self, event: MessageReceived) -> bool:
        """Queue a peer's message, or drop it and return False if that peer's quota is full."""
        if self._waiting[event.peer] >= self._per_peer_max:
            self.dropped[event.peer] += 1
            return False
        self._waiting[event.peer] += 1
        self._events.append(event)
        self.notify()
        return True

    def forget(self, peer: str) -> None:
        """Drop the queued events of a removed peer, because a new machine may reuse its name."""
        kinds = MessageReceived, LinkOpened, LinkClosed
        self._events = deque(e for e in self._events if not isinstance(e, kinds) or e.peer != peer)
        del self._waiting[peer]

    def take(self) -> Event | None:
        if not self._events:
            return None
        event = self._events.popleft()
        # A message that was added by put_local was not counted.
        if isinstance(event, MessageReceived) and self._waiting[event.peer]:
            self._waiting[event.peer] -= 1
        return event

    def listen(self, listener: Callable[[], None]) -> None:
        """Have the event loop call `listener` after events were queued."""
        self._listener = listener

    def fill(self, read: Callable[[], None]) -> None:
        """Call `read`, and pass the events that it queues to the listener at once.

        This saves an iteration of the event loop. The listener must not be running.
        """
        was_scheduled, self._is_scheduled = self._is_scheduled, True
        try:
            read()
        finally:
            self._is_scheduled = was_scheduled
            if self._events and self._listener is not None:
                self._listener()

    def notify(self) -> None:
        """If events are queued, call the listener in the next iteration of the event loop."""
        if self._events and self._listener is not None and not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._call_listener)

    def _call_listener(self) -> None:
        self._is_scheduled = False
        if self._listener is not None:
            self._listener()
