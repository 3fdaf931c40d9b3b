"""Spare file descriptors, used to reject connections when the process has run out.

Without a free descriptor a connection cannot be accepted. It would stay in the backlog, the client
would wait in vain, and the listening socket would wake the event loop continuously. Used by the
control socket and the peer port.
"""

import os
import socket
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

KEPT: Final = 16
TURNED_AWAY_MAX: Final = 256
"""Maximum number of connections rejected per call; the next call handles the rest."""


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
