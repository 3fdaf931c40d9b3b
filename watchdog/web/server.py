"""The HTTP server for health checks and metrics: accepts connections and dispatches requests.

Connections are accepted one at a time, so that requests are answered even during a flood. Header
sizes are limited, and `ConnectionLimiter` disconnects clients that are idle or do not read.
"""

import asyncio
import errno
import socket
from typing import Final, Protocol

from aiohttp import web

from ipc.reserve import next_connection
from watchdog.plan.model import Listen
from watchdog.timing import clock
from watchdog.web.connection_limiter import QUIET_S, ClientConnection, ConnectionLimiter
from watchdog.web.log import WebLog
from watchdog.web.pages import HttpRoutes

BACKLOG: Final = 512
LINE_SIZE_MAX: Final = 2048
"""Maximum size of a request line and of one header, in bytes."""
HEADERS_MAX: Final = 24
RECEIVE_SIZE: Final = 16 * 1024
"""Size of the kernel's receive buffer of a connection, in bytes; requests are short."""
SWEEP_S: Final = 1.0
ACCEPT_PAUSE_S: Final = 0.1
RETRY_MIN_S: Final = 0.1
RETRY_MAX_S: Final = 5.0
TRANSIENT_ERRORS: Final = (errno.EADDRINUSE, errno.EADDRNOTAVAIL)
"""The bind errors that are retried: the port may become free, or the address may be added."""
_FULL_WHY: Final = b"no: too many connections, try again\n"
FULL: Final = (
    b"HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Type: text/plain\r\n"
    b"Content-Length: %d\r\n\r\n%s" % (len(_FULL_WHY), _FULL_WHY)
)


class WebListenError(Exception):
    """The port cannot be opened, and retrying would not help."""


async def listen(endpoint: Listen, option: str, log: WebLog) -> socket.socket:
    """Return a listening socket, retrying while the address is in use or not yet assigned.

    Raise WebListenError otherwise. `option` is the [http] key to mention in its message.
    """
    where, pause_s, attempt = f"{endpoint.address} port {endpoint.port}", RETRY_MIN_S, 0
    while True:
        attempt += 1
        try:
            return _bind(endpoint.address, endpoint.port)
        except (OSError, OverflowError) as error:
            why = getattr(error, "strerror", None) or str(error)
            if not isinstance(error, OSError) or error.errno not in TRANSIENT_ERRORS:
                raise WebListenError(
                    f"cannot listen on {where}: {why}; see [http] {option}"
                ) from error
        if attempt & (attempt - 1) == 0:  # log the 1st, 2nd, 4th, 8th, ... attempt
            log.warning("port_taken", where=where, why=why, attempts=attempt)
        await asyncio.sleep(pause_s)
        pause_s = min(2 * pause_s, RETRY_MAX_S)


def _bind(address: str, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    listener = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_SIZE)
        if address == "::":
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        listener.bind((address, port))
        listener.listen(BACKLOG)
    except (OSError, OverflowError):
        listener.close()
        raise
    return listener


class HttpServer(web.Server):
    """An aiohttp server that reports the activity of each connection to a `ConnectionLimiter`."""

    full = FULL

    def __init__(self, pages: HttpRoutes, limiter: ConnectionLimiter) -> None:
        super().__init__(
            self._answer,
            access_log=None,
            keepalive_timeout=QUIET_S,
            lingering_time=0,
            max_line_size=LINE_SIZE_MAX,
            max_field_size=LINE_SIZE_MAX,
            max_headers=HEADERS_MAX,
        )
        self._pages = pages
        self._limiter = limiter
        self._by_handler: dict[web.RequestHandler, ClientConnection] = {}

    async def receive(self, connection: socket.socket, client: ClientConnection) -> None:
        handler = self()
        self._by_handler[handler] = client
        try:
            await asyncio.get_running_loop().connect_accepted_socket(lambda: handler, connection)
        except OSError:
            connection.close()
            self.connection_lost(handler)

    def connection_made(self, handler: web.RequestHandler, transport: asyncio.Transport) -> None:
        """Register how to abort a new connection; abort it now if it has already been evicted."""
        super().connection_made(handler, transport)
        client = self._by_handler[handler]
        client.end = transport.abort
        if client.is_closed:
            transport.abort()

    def connection_lost(
        self, handler: web.RequestHandler, exc: BaseException | None = None
    ) -> None:
        super().connection_lost(handler, exc)
        if (client := self._by_handler.pop(handler, None)) is not None:
            self._limiter.leave(client)

    async def _answer(self, request: web.BaseRequest) -> web.StreamResponse:
        client = self._by_handler.get(request.protocol)
        if client is None:  # the client has gone before its request was handled
            return web.Response()
        client.is_busy = True
        if request.transport is not None:
            # Pipelined requests stay in the kernel until this request is answered.
            request.transport.pause_reading()
        try:
            accept = request.headers.get("Accept", "")
            return await self._pages.respond(request.method, request.path, request.query, accept)
        finally:
            client.is_busy, client.idle_since_s = False, clock.boot_s()
            request.protocol.resume_reading(resume_parser=False)


class ConnectionAcceptor(Protocol):
    """Serves accepted connections, and removes each from its `ConnectionLimiter` at the end."""

    full: bytes
    """The response to send when the connection limit is reached."""

    async def receive(self, connection: socket.socket, client: ClientConnection) -> None:
        """Serve a connection."""


async def accept(
    listener: socket.socket, acceptor: ConnectionAcceptor, limiter: ConnectionLimiter, log: WebLog
) -> None:
    errors = 0
    async with asyncio.TaskGroup() as tasks:
        while True:
            try:
                connection, address = await next_connection(listener)
            except OSError as error:
                # No free descriptor, or the client has already gone: try again after a pause.
                errors += 1
                if errors & (errors - 1) == 0:
                    log.warning("accept_failed", why=error.strerror or str(error), count=errors)
                await asyncio.sleep(ACCEPT_PAUSE_S)
                continue
            client = limiter.enter(address, clock.boot_s())
            if client is None:
                _reject(connection, acceptor.full)
            else:
                tasks.create_task(acceptor.receive(connection, client))
            # If connections are waiting, accept does not pause: let other tasks run in between.
            await asyncio.sleep(0)


async def sweep(limiter: ConnectionLimiter) -> None:
    while True:
        await asyncio.sleep(SWEEP_S)
        limiter.sweep(clock.boot_s())


def _reject(connection: socket.socket, answer: bytes) -> None:
    with connection:
        try:
            connection.send(answer)
        except OSError:
            return  # the client may have gone; the connection is closed anyway
