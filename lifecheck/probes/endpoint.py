"""Opens TCP connections for probes, without leaking a socket if the run is cancelled.

Plain non-blocking sockets are used instead of asyncio transports, because they close immediately.
Names are resolved in a thread, because the resolver may hang (see `offload`).
"""

import asyncio
import contextlib
import errno
import socket
from typing import Final

from lifecheck.probes import messages
from lifecheck.probes.offload import HangingError, ThreadRunner

ADDRESSES_MAX: Final = 8
SocketAddress = tuple[str, int] | tuple[str, int, int, int] | tuple[int, bytes]
Address = tuple[socket.AddressFamily, SocketAddress]


class ConnectError(Exception):
    """A probe could not connect; the message is reported as the reason for the failure."""


class Endpoint:
    def __init__(self, host: str, port: int) -> None:
        self._host, self._port = host, port
        self.name = join(host, port)
        self._resolver: ThreadRunner[list[Address]] = ThreadRunner(f"looking up {host}")

    async def connect(self) -> socket.socket:
        """Return a connected non-blocking socket, trying each address. Raises ConnectError."""
        failure = f"{self.name} has no address"
        for family, address in await self.addresses():
            name = join(str(address[0]), self._port)
            try:
                return await _connect(family, address)
            except OSError as error:
                failure = messages.describe_error(error, name)
        raise ConnectError(failure)

    async def addresses(self) -> list[Address]:
        """Resolve the host name to a limited number of addresses. Raises ConnectError."""
        with contextlib.suppress(socket.gaierror, ValueError):
            return self._resolve(socket.AI_NUMERICHOST)
        try:
            return await self._resolver.call(lambda: self._resolve(0))
        except HangingError as error:
            raise ConnectError(str(error)) from None
        except (OSError, ValueError) as error:
            reason = getattr(error, "strerror", None) or str(error)
            raise ConnectError(messages.clean(f"cannot look up {self._host}: {reason}")) from None

    def _resolve(self, flags: int) -> list[Address]:
        rows = socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM, flags=flags)
        return [(row[0], row[4]) for row in rows[:ADDRESSES_MAX]]


async def _connect(family: socket.AddressFamily, address: SocketAddress) -> socket.socket:
    with contextlib.ExitStack() as undo:
        kind = socket.SOCK_STREAM | socket.SOCK_NONBLOCK
        connection = undo.enter_context(socket.socket(family, kind))
        await asyncio.get_running_loop().sock_connect(connection, address)
        # A connection to an unused local port can connect to itself (TCP simultaneous open).
        if connection.getsockname() == connection.getpeername():
            raise ConnectionRefusedError(errno.ECONNREFUSED, "the probe connected to itself")
        undo.pop_all()
        return connection


def join(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
