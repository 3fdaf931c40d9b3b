"""The queue of events for the core. Only for the thread of the event loop.

Local events (guardian, disk, operator, links) are never dropped: their sources are few, and wait
for answers. Messages of peers are dropped if too many wait, because the protocol repeats all that
matters.
"""

import asyncio
from collections import Counter, deque
from typing import Final

from watchdog.core.events import Event, LinkClosed, LinkOpened, MessageReceived

PER_PEER_MAX: Final = 256
LOCAL_MAX: Final = 4096
CROWDED: Final = 128
"""With so many local events waiting, clients are asked to try again later."""


class Inbox:
    """Events in the order of their arrival. `dropped`: number of dropped messages for each peer."""

    def __init__(self, per_peer_max: int = PER_PEER_MAX) -> None:
        self._events: deque[Event] = deque()
        self._waiting: Counter[str] = Counter()
        self._per_peer_max = per_peer_max
        self._sleeper: asyncio.Future[None] | None = None
        self._alarm: asyncio.TimerHandle | None = None
        self._until_ns: int | None = None
        self.dropped: Counter[str] = Counter()

    @property
    def is_crowded(self) -> bool:
        """True if clients that could flood the inbox must wait."""
        return len(self._events) - self._waiting.total() >= CROWDED

    def put_local(self, event: Event) -> None:
        """Add an event that must not be lost."""
        assert len(self._events) - self._waiting.total() < LOCAL_MAX, "a local producer runs wild"
        self._events.append(event)
        self._wake()

    def put_peer(self, event: MessageReceived) -> bool:
        """Add a message. If too many of its peer wait, it is dropped and counted."""
        if self._waiting[event.peer] >= self._per_peer_max:
            self.dropped[event.peer] += 1
            return False
        self._waiting[event.peer] += 1
        self._events.append(event)
        self._wake()
        return True

    def forget(self, peer: str) -> None:
        """Drop the events of a machine that has left: another one may get its name."""
        kinds = MessageReceived, LinkOpened, LinkClosed
        self._events = deque(e for e in self._events if not isinstance(e, kinds) or e.peer != peer)
        del self._waiting[peer]

    def take(self) -> Event | None:
        """The oldest event; None if there is none."""
        if not self._events:
            return None
        event = self._events.popleft()
        # A message that was added by put_local was not counted.
        if isinstance(event, MessageReceived) and self._waiting[event.peer]:
            self._waiting[event.peer] -= 1
        return event

    async def wait(self, timeout_s: float, until_ns: int | None = None) -> None:
        """Sleep until there is an event, or for `timeout_s` seconds. Other tasks run in any case.

        `until_ns` is the deadline from which the timeout was computed. If it has not changed since
        the last call, the old timer is kept.
        """
        if self._events:
            await asyncio.sleep(0)
            return
        loop = asyncio.get_running_loop()
        self._sleeper = loop.create_future()
        if self._alarm is None or until_ns is None or until_ns != self._until_ns:
            if self._alarm is not None:
                self._alarm.cancel()
            self._alarm, self._until_ns = loop.call_later(timeout_s, self._ring), until_ns
        try:
            await self._sleeper
        finally:
            self._sleeper = None

    def _ring(self) -> None:
        self._alarm = None
        self._wake()

    def _wake(self) -> None:
        if self._sleeper is not None and not self._sleeper.done():
            self._sleeper.set_result(None)
