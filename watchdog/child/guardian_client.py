"""Sends the requests of a resource manager to the privileged (guardian) process.

Each request gets one reply. The client never reconnects, because a resource manager is killed when
the guardian exits.
"""

import asyncio
import contextlib
import socket
from typing import Final

from watchdog.child.packets import (
    PACKET_SIZE_MAX,
    FromKeeper,
    PacketError,
    RequestEnded,
    pack,
    unpack_to_keeper,
)

BURST: Final = 64


class GuardianClient:
    """Sends requests to the guardian and awaits their replies. Needs a running event loop."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        self._connection = connection
        self._ticket = 0
        self._waiting: dict[int, asyncio.Future[RequestEnded]] = {}

    async def ask(self, request: FromKeeper) -> str:
        """Send a request and wait for its reply; return the error message, or "" on success.

        The caller must apply a timeout. Raises OSError.
        """
        loop = asyncio.get_running_loop()
        self._ticket += 1
        ticket, answer = self._ticket, loop.create_future()
        if not self._waiting:
            loop.add_reader(self._connection, self._receive)
        self._waiting[ticket] = answer
        try:
            self._connection.send(pack(request._replace(ticket=ticket)))
            ended = await answer
        finally:
            del self._waiting[ticket]
            if not self._waiting:
                loop.remove_reader(self._connection)
        return "" if ended.ok else ended.detail or "refused by the guardian"

    def _receive(self) -> None:
        for _ in range(BURST):
            try:
                data = self._connection.recv(PACKET_SIZE_MAX)
            except OSError:
                return None
            if not data:
                return self._fail()
            with contextlib.suppress(PacketError):  # ignore packets of a newer version
                ended = unpack_to_keeper(data)
                answer = self._waiting.get(ended.ticket)
                if answer is not None and not answer.done():
                    answer.set_result(ended)
        return None

    def _fail(self) -> None:
        for answer in self._waiting.values():
            if not answer.done():
                answer.set_exception(ConnectionResetError("the guardian has exited"))
