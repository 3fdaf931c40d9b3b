"""Opens a TCP connection to a peer, over whichever link answers first."""

import asyncio
import errno
import os
import socket
from collections.abc import Sequence
from typing import Final, NamedTuple

from watchdog.shell.transport.listener import family_of

CONNECT_TIMEOUT_S: Final = 2.0
HEAD_START_S: Final = 0.05
"""How long a link is tried alone before the next one is tried as well (RFC 8305, section 5)."""


class Route(NamedTuple):
    """The two ends of a link. Peers accept a connection only from the configured source."""

    source: str
    address: str
    port: int


class DialError(Exception):
    """No connection could be opened. The message gives the reason for each link."""


async def connect(routes: Sequence[Route]) -> tuple[socket.socket, Route]:
    """Return a connected socket and its route, preferring earlier routes. Raises DialError."""
    connected: list[tuple[socket.socket, Route]] = []
    errors: dict[Route, str] = {}
    attempts: list[asyncio.Task[None]] = []

    async def attempt(route: Route, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        try:
            connected.append((await _connect(route), route))
        except OSError as error:
            errors[route] = error_text(route, error)
            return
        for other in attempts:
            if other is not asyncio.current_task():
                other.cancel()

    try:
        async with asyncio.TaskGroup() as tasks:
            for number, route in enumerate(routes):
                attempts.append(tasks.create_task(attempt(route, number * HEAD_START_S)))
        if not connected:
            raise DialError("; ".join(errors[route] for route in sorted(routes)))
        return connected.pop(0)
    finally:
        for sock, _ in connected:
            sock.close()


async def _connect(route: Route) -> socket.socket:
    kind = socket.SOCK_STREAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
    sock = socket.socket(family_of(route.address), kind)
    try:
        sock.bind((route.source, 0))
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            await asyncio.get_running_loop().sock_connect(sock, (route.address, route.port))
    except (OSError, asyncio.CancelledError):
        sock.close()
        raise
    return sock


def error_text(route: Route, error: OSError) -> str:
    where = f"{route.address}:{route.port}"
    match error:
        case ConnectionRefusedError():
            return f"connection refused by {where}"
        case TimeoutError():
            return f"timed out: no answer from {where}"
        case _ if error.errno == errno.EADDRNOTAVAIL:
            return f"our address {route.source} is not on this machine"
        case _:  # asyncio replaces the system's text with its own
            what = os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)
            return f"{what.lower()}: {where}"
