"""Serves HAProxy's agent check: one line per connection, on a separate port.

Input is ignored, but it is read until HAProxy closes the connection, because closing with unread
data would reset the connection and discard the answer. The connection limits of the HTTP server
apply.
"""

import asyncio
import socket
from contextlib import suppress
from functools import partial
from typing import Final

from watchdog.timing import clock
from watchdog.web.answers import agent
from watchdog.web.connection_limiter import ClientConnection, ConnectionLimiter
from watchdog.web.node_client import NodeClient

CHUNK: Final = 4096
READS_MAX: Final = 4
"""A client that is still sending after this many reads is disconnected."""


class AgentServer:
    full = b""
    """The reply at the connection limit: empty, so that HAProxy keeps the previous state."""

    def __init__(self, node: NodeClient, limiter: ConnectionLimiter) -> None:
        self._node = node
        self._limiter = limiter

    async def receive(self, connection: socket.socket, client: ClientConnection) -> None:
        """Send the answer, and wait until the client closes the connection."""
        loop = asyncio.get_running_loop()
        client.end = partial(_end, connection)
        with connection, suppress(OSError):
            await loop.sock_sendall(connection, await self._answer())
            connection.shutdown(socket.SHUT_WR)
            for _ in range(READS_MAX):
                if not await loop.sock_recv(connection, CHUNK):
                    break
        self._limiter.leave(client)

    async def _answer(self) -> bytes:
        latest = await self._node.latest()
        line = f"down #{latest.why}"
        if latest.status is not None:
            line = agent(latest.status, latest.age_s(clock.boot_s()))
        return f"{line}\n".encode()


def _end(connection: socket.socket) -> None:
    """Shut down a client's socket, which makes the task that serves it close the connection."""
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
