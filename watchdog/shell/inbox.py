"""The election state machine's event queue, for use only from the event loop's thread.

Local events (from the guardian, the disk, operators and peer links) are never dropped. They cannot
flood the queue, because their few sources wait for replies. Peer messages are dropped if too many
are queued, which is safe because the protocol retransmits everything that matters.
"""

import asyncio
from collections import Counter, deque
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
        self._waiter: asyncio.Future[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._until_ns: int | None = None
        self.dropped: Counter[str] = Counter()

    @property
    def is_crowded(self) -> bool:
        return len(self._events) - self._waiting.total() >= CROWDED

    def put_local(self, event: Event) -> None:
        assert len(self._events) - self._waiting.total() < LOCAL_MAX, "too many local events"
        self._events.append(event)
        self._wake()

    def put_peer(self, event: MessageReceived) -> bool:
        """Queue a peer's message, or drop it and return False if that peer's quota is full."""
        if self._waiting[event.peer] >= self._per_peer_max:
            self.dropped[event.peer] += 1
            return False
        self._waiting[event.peer] += 1
        self._events.append(event)
        self._wake()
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

    async def wait(self, timeout_s: float, until_ns: int | None = None) -> None:
        """Wait for an event, for at most `timeout_s` seconds. Always yield to other tasks.

        `until_ns` is the deadline from which the timeout was computed. If it has not changed since
        the last call, the old timer is kept.
        """
        if self._events:
            await asyncio.sleep(0)
            return
        loop = asyncio.get_running_loop()
        self._waiter = loop.create_future()
        if self._timer is None or until_ns is None or until_ns != self._until_ns:
            if self._timer is not None:
                self._timer.cancel()
            self._timer, self._until_ns = loop.call_later(timeout_s, self._on_timer), until_ns
        try:
            await self._waiter
        finally:
            self._waiter = None

    def _on_timer(self) -> None:
        self._timer = None
        self._wake()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)
