"""Plain and TLS byte streams over a socket, avoiding asyncio transports, which close late."""

import asyncio
import socket
import ssl
from typing import Final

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
