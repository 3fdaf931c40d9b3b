"""The bounded, ordered queue of replies and notifications for one subscribed client.

The server never waits for a client that does not read. The client is disconnected if more than 256
KiB are queued or one frame takes too long to send. It receives the current state when it
reconnects.

A client that follows the lease trusts the last push that it can read, so the push that ends the
lease must not wait here behind a full socket. Such a client gets *immediate* pushes: each is
written at once, or the client is disconnected, which also ends its lease.
"""

import asyncio
import socket
from collections import deque
from contextlib import suppress
from typing import Final

from ipc.framing import FramingError, pack_reply
from ipc.messages import Reply

BYTES_MAX: Final = 256 * 1024
"""Maximum size of the queue in bytes; a single frame may be longer."""


class Outbox:
    """The queue of replies and notifications to be sent to one subscribed client."""

    def __init__(
        self, number: int, connection: socket.socket, *, is_immediate: bool = False
    ) -> None:
        self._number = number
        self._connection = connection
        self._frames: deque[bytes] = deque()
        self._size = 0
        self._is_immediate = is_immediate
        self._is_open = False
        self._has_work = asyncio.Event()
        self._is_flushed = asyncio.Event()
        self.dropped = ""
        """Why the client was disconnected; empty while it is connected."""

    @property
    def id(self) -> int:
        """The connection ID, which the server never reuses."""
        return self._number

    def push(self, kind: str, body: dict[str, object]) -> None:
        """Queue a frame for the client. A client that reads too slowly is disconnected."""
        self._put(Reply(kind, body), first=False)
        self._flush()

    def open(self, reply: Reply) -> None:
        """Queue the reply to the subscription request ahead of any queued notifications."""
        self._put(reply, first=True)
        self._is_open = True
        self._flush()

    async def answer(self, reply: Reply) -> None:
        self._put(reply, first=False)
        self._has_work.set()
        await self._is_flushed.wait()

    async def run(self, push_s: float) -> None:
        """Send frames until the client is disconnected; each frame may take `push_s` seconds."""
        loop = asyncio.get_running_loop()
        while not self.dropped:
            await self._has_work.wait()
            while self._frames:
                data = self._frames.popleft()
                try:
                    async with asyncio.timeout(push_s):
                        await loop.sock_sendall(self._connection, data)
                except TimeoutError:
                    return self.drop("slow_reader")
                except OSError as error:
                    return self.drop(type(error).__name__)
                self._size -= len(data)
            self._has_work.clear()
            self._is_flushed.set()
        return None

    def drop(self, why: str) -> None:
        """Discard the queue and shut down the connection, so that the client reads EOF."""
        self.dropped = self.dropped or why
        self._frames.clear()
        self._is_flushed.set()
        with suppress(OSError):  # the connection may already be closed
            self._connection.shutdown(socket.SHUT_RDWR)

    def _flush(self) -> None:
        """Write the queue now for an immediate client; otherwise wake `run`."""
        if self.dropped or not (self._is_immediate and self._is_open):
            self._has_work.set()
            return
        data = b"".join(self._frames)
        if len(data) < self._size:  # `run` is in the middle of a reply
            self.drop("slow_reader")
            return
        self._frames.clear()
        self._size = 0
        self._is_flushed.set()
        try:
            self._connection.sendall(data)
        except BlockingIOError:
            self.drop("slow_reader")
        except OSError as error:
            self.drop(type(error).__name__)

    def _put(self, reply: Reply, *, first: bool) -> None:
        if self.dropped:
            return
        try:
            data = pack_reply(reply.kind, reply.body)
        except FramingError:
            self.drop("push_too_long")
            return
        if self._size and self._size + len(data) > BYTES_MAX:
            self.drop("slow_reader")
            return
        self._size += len(data)
        (self._frames.appendleft if first else self._frames.append)(data)
        self._is_flushed.clear()
