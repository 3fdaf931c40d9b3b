"""Keeps requests and replies from being lost when a peer's connection moves to the other link.

What was written to a link that had already failed never arrives. So the sender repeats its recent
requests and replies on the new connection, and the receiver drops those that it already has. A
payload contains the message's number, so two messages never have the same payload. Other messages
need none of this: they are periodic, belong to one connection, or also travel by UDP.
"""

from collections import deque
from typing import Final

from watchdog.core.messages import (
    CheckReply,
    CheckRequest,
    HistoryReply,
    HistoryRequest,
    MembersRequest,
    ResignReply,
    ResignRequest,
    WorkRequest,
)

RESENT: Final = (
    CheckReply,
    CheckRequest,
    HistoryReply,
    HistoryRequest,
    MembersRequest,
    ResignReply,
    ResignRequest,
    WorkRequest,
)
KEPT_MAX: Final = 8


class ResendBuffer:
    """The latest requests and replies to and from one peer process. Times are BOOTTIME in ns."""

    def __init__(self) -> None:
        self._sent: deque[tuple[int, bytes]] = deque(maxlen=KEPT_MAX)
        self._received: deque[int] = deque(maxlen=2 * KEPT_MAX)

    def sent(self, payload: bytes, now_ns: int) -> None:
        self._sent.append((now_ns, payload))

    def since(self, start_ns: int) -> list[bytes]:
        return [payload for sent_ns, payload in self._sent if sent_ns >= start_ns]

    def accept(self, payload: bytes) -> bool:
        """Record a received payload. Return False if it has arrived before."""
        digest = hash(payload)
        if digest in self._received:
            return False
        self._received.append(digest)
        return True
