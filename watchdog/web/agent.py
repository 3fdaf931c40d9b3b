"""The agent check of HAProxy: one line for each connection, on a port of its own.

HAProxy may send a text first, which does not matter. The connection is closed only after it
has closed its side: data that is still unread would reset the connection, and the answer with it.
Clients that do not close are disconnected by the same limits as those of the health port.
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
"""A client that sends more than this is disconnected."""


class AgentServer:
    """Answers connections to the port of the agent check."""

    full = b""
    """Without an answer HAProxy keeps the state that it knows."""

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
    """Wake up `receive`, which then closes the connection."""
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
