"""Accepts connections, and rejects them cleanly when the process is out of file descriptors.

Without a free descriptor a connection cannot be accepted. It would stay in the backlog, the client
would wait in vain, and the listening socket would wake the event loop continuously. Used by the
control socket and the peer port.
"""

import asyncio
import os
import socket
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

KEPT: Final = 16
TURNED_AWAY_MAX: Final = 256
"""Maximum number of connections rejected per call; the next call handles the rest."""


async def next_connection(listener: socket.socket) -> tuple[socket.socket, str]:
    """Accept a client; return its non-blocking socket and its IP address, if any. Raises OSError.

    A cancellation leaves the client in the backlog. `loop.sock_accept` may have accepted it
    already, and then neither returns nor closes the connection.
    """
    loop, is_readable = asyncio.get_running_loop(), asyncio.Event()
    while True:
        with suppress(BlockingIOError):
            connection, address = listener.accept()
            connection.setblocking(False)
            return connection, address[0] if isinstance(address, tuple) else ""
        is_readable.clear()
        loop.add_reader(fd := listener.fileno(), is_readable.set)
        try:
            await is_readable.wait()
        finally:
            loop.remove_reader(fd)


class Reserve:
    """Holds spare file descriptors, so that clients can still be rejected after EMFILE."""

    def __init__(self, count: int = KEPT) -> None:
        self._count = count
        self._kept: list[int] = []
        self.fill()

    @property
    def kept(self) -> int:
        return len(self._kept)

    def fill(self) -> None:
        with suppress(OSError):  # no descriptor is free yet: the next call retries
            while len(self._kept) < self._count:
                self._kept.append(os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC))

    def close(self) -> None:
        while self._kept:
            os.close(self._kept.pop())

    def turn_away(self, listener: socket.socket) -> Iterator[tuple[socket.socket, str]]:
        """Use the spare descriptors to accept waiting clients, so the caller can reject them.

        Yields (connection, address) and closes each. The spares are then reopened, if possible.
        """
        self.close()
        try:
            for _ in range(TURNED_AWAY_MAX):
                try:
                    connection, address = listener.accept()
                except OSError:  # no connection is waiting, or no descriptor is free
                    return
                with connection:
                    yield connection, address[0] if isinstance(address, tuple) else ""
        finally:
            self.fill()
