"""A connection to the Unix socket of Redis that survives the cancellation of its caller.

A server at `maxclients` would not admit a new connection. So the replies to a cancelled request
are discarded before the next one is sent. This also keeps commands in order: a promotion that has
timed out cannot take effect after the demotion that follows it.
"""

import asyncio
import re
import socket
from contextlib import suppress
from typing import Final

from watchdog.resources.services.rules.health import Health, NotServingError

REPLY_SIZE_MAX: Final = 1 << 20
READ_SIZE: Final = 1 << 16
HEADER: Final = re.compile(rb"([$*])(-1|\d{1,9})|[-+:].*")


def reply_size(data: bytes) -> int:
    """Return the size of the first RESP2 reply; 0 if it is incomplete. Raises OSError."""
    size, values = 0, 1
    while values:
        if (end := data.find(b"\r\n", size)) < 0:
            return 0
        if not (header := HEADER.fullmatch(data, size, end)):
            raise OSError("its socket does not speak the protocol of Redis")
        size, values = end + 2, values - 1
        if header[1] == b"*":
            values += max(0, int(header[2]))
        elif header[1] and header[2] != b"-1":
            size += int(header[2]) + 2
    return size if size <= len(data) else 0


class RedisConnection:
    """For one request at a time. After an OSError, it can only be closed.

    It uses no asyncio stream, which drops unread data if a write fails. A server that turns a
    client away gives its reason, and disconnects without reading.
    """

    def __init__(self, path: str) -> None:
        self._buffer = b""
        self._owed = 0
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        try:
            self._socket.connect(path)
        except OSError as error:
            self.close()
            why = f"cannot connect to {path}: {error.strerror or error}"
            if isinstance(error, FileNotFoundError | ConnectionRefusedError):
                raise NotServingError(Health.NOT_LISTENING, why) from None
            if isinstance(error, BlockingIOError):  # its backlog is full
                raise NotServingError(Health.SILENT, why) from None
            raise OSError(why) from None

    async def request(self, *commands: list[bytes]) -> str:
        """Return the first error reply, or else all replies, as the server has encoded them."""
        while self._owed:
            await self._reply()
        with suppress(BrokenPipeError):
            self._socket.sendall(b"".join(map(_encoded, commands)))
        self._owed, replies = len(commands), ""
        while self._owed:
            if (reply := await self._reply()).startswith("-"):
                return reply
            replies += reply
        return replies

    def close(self) -> None:
        self._socket.close()

    async def _reply(self) -> str:
        while not (size := reply_size(self._buffer)):
            if len(self._buffer) > REPLY_SIZE_MAX:
                raise OSError("the reply of Redis is too long")
            await self._receive()
        reply, self._buffer, self._owed = self._buffer[:size], self._buffer[size:], self._owed - 1
        return reply.decode(errors="replace")

    async def _receive(self) -> None:
        """Unlike `sock_recv`, this loses no data if it is cancelled."""
        loop, readable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self._socket.fileno(), readable.set)
        try:
            await readable.wait()
        finally:
            loop.remove_reader(self._socket.fileno())
        if not (data := self._socket.recv(READ_SIZE)):
            raise ConnectionResetError("Redis has closed the connection")
        self._buffer += data


def _encoded(words: list[bytes]) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(x), x) for x in words)
