"""TCP, TLS and minimal HTTP clients for probes, which leak no socket if a run is cancelled.

Plain non-blocking sockets are used instead of asyncio transports, because they close immediately.
Names are resolved in a thread, because the resolver may hang (see `limits`).

The node process also uses this module, so it must not import the h11 library.
"""

import asyncio
import contextlib
import errno
import socket
import ssl
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from lifecheck.probes import outcomes
from lifecheck.probes.limits import HangingError, ThreadRunner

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
                failure = outcomes.describe_error(error, name)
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
            raise ConnectError(outcomes.clean(f"cannot look up {self._host}: {reason}")) from None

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


RECORD: Final = 16 * 1024


class PlainStream:
    """An unencrypted stream over a non-blocking socket, which the caller must close."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection

    async def send(self, data: bytes) -> None:
        await asyncio.get_running_loop().sock_sendall(self._connection, data)

    async def recv(self, size: int) -> bytes:
        """Return up to `size` bytes, or b"" at EOF."""
        return await asyncio.get_running_loop().sock_recv(self._connection, min(size, RECORD))


class TlsStream:
    def __init__(
        self,
        connection: PlainStream,
        tls: ssl.SSLObject,
        inward: ssl.MemoryBIO,
        outward: ssl.MemoryBIO,
    ) -> None:
        self._connection, self._tls, self._in, self._out = connection, tls, inward, outward

    async def do_handshake(self) -> None:
        while True:  # OpenSSL limits the length of a handshake
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                await self._flush()
                await self._fill()
            else:
                await self._flush()
                return

    def certificate(self) -> bytes:
        """Return the server's certificate in DER."""
        return self._tls.getpeercert(binary_form=True) or b""

    async def send(self, data: bytes) -> None:
        """Encrypt and send `data`, which must be small because it is buffered in memory."""
        self._tls.write(data)
        await self._flush()

    async def recv(self, size: int) -> bytes:
        """Return up to `size` bytes, or b"" at EOF, even without a TLS close_notify."""
        while True:  # each iteration consumes at least one byte
            try:
                return self._tls.read(size)
            except ssl.SSLWantReadError:
                await self._flush()
                await self._fill()
            except (ssl.SSLZeroReturnError, ssl.SSLEOFError):
                return b""

    async def _flush(self) -> None:
        if self._out.pending:
            await self._connection.send(self._out.read())

    async def _fill(self) -> None:
        await asyncio.sleep(0)  # a server that keeps sending must not hold up the event loop
        data = await self._connection.recv(RECORD)
        if data:
            self._in.write(data)
        else:
            self._in.write_eof()


async def handshake(
    connection: socket.socket, context: ssl.SSLContext, host: str | bytes
) -> TlsStream:
    inward, outward = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = context.wrap_bio(inward, outward, server_hostname=host)
    stream = TlsStream(PlainStream(connection), tls, inward, outward)
    await stream.do_handshake()
    return stream


URL_MAX: Final = 2048


class Url(NamedTuple):
    tls: bool
    host: str
    port: int
    target: str
    """The path and query string for the HTTP request line."""

    @property
    def name(self) -> str:
        """The URL as shown to users, without the query, which may hold a token."""
        scheme = "https" if self.tls else "http"
        return outcomes.clean(f"{scheme}://{self.host_header}{self.target.partition('?')[0]}", 100)

    @property
    def host_header(self) -> str:
        full = join(self.host, self.port)
        return full.rpartition(":")[0] if self.port == (443 if self.tls else 80) else full


def http_request(url: Url) -> bytes:
    lines = (
        f"GET {url.target} HTTP/1.0",
        f"Host: {url.host_header}",
        "User-Agent: quorumdog",
        "Accept: */*",
        "Connection: close",
    )
    return ("\r\n".join(lines) + "\r\n\r\n").encode("ascii")


def parse_status(head: bytes) -> int | None:
    """Return the status code in a response header, or None if it is not HTTP."""
    parts = head.split(b"\n", 1)[0].split(None, 2)
    if len(parts) < 2 or not parts[0].startswith(b"HTTP/") or not parts[1].isdigit():
        return None
    return int(parts[1]) if len(parts[1]) == 3 else None


def parse_url(text: str) -> Url:
    """Parse a probe URL. Raises ValueError if it is invalid or unsupported."""
    if len(text) > URL_MAX or not text.isascii() or not text.isprintable() or " " in text:
        raise ValueError(f"url: at most {URL_MAX} printable ASCII characters without blanks")
    parts = urlsplit(text)
    if parts.scheme not in {"http", "https"} or not parts.hostname:
        raise ValueError("url: must be http://HOST... or https://HOST...")
    if "@" in parts.netloc:
        raise ValueError("url: must not contain a user or password, which would be displayed")
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    tls = parts.scheme == "https"
    port = parts.port if parts.port is not None else (443 if tls else 80)
    return Url(tls, parts.hostname, port, target)


def tls_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
