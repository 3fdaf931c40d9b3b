"""A persistent connection to the local PostgreSQL server, whose loss is noticed immediately.

It uses plain non-blocking sockets because, unlike asyncio transports, they close synchronously.
"""

import asyncio
import contextlib
import socket
from functools import partial
from typing import Final, Self

from watchdog.resources.postgresql.client import protocol
from watchdog.resources.postgresql.client.protocol import PgErrorResponse, PgProtocolError
from watchdog.resources.postgresql.postmaster import ABSTRACT, Postmaster
from watchdog.resources.postgresql.rules import session_settings

DATABASE: Final = "postgres"
CHUNK: Final = 4096
ROWS_MAX: Final = 100_000
ROWS_PER_TURN: Final = 200
INSUFFICIENT_PRIVILEGE: Final = "42501"


class PgRefusedError(Exception):
    def __init__(self, refusal: PgErrorResponse) -> None:
        super().__init__(refusal.text)
        self.code = refusal.code


PG_ERRORS: Final = (OSError, PgRefusedError, PgProtocolError, ValueError)
"""Everything that a login, a query or the parsing of its result can raise."""


class PgSession:
    """An authenticated connection, created by `log_in`. The caller sets all timeouts."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._splitter = protocol.PgMessageSplitter()

    @classmethod
    async def log_in(
        cls,
        server: Postmaster,
        user: str,
        *,
        replication: bool = False,
        writes: bool = True,
        database: str = DATABASE,
    ) -> Self:
        """Connect and log in. Raises PgRefusedError, OSError, PgProtocolError."""
        settings = partial(session_settings.for_version, server.version, writes=writes)
        try:
            return await cls._log_in(
                server, user, database, settings(is_superuser=True), replication=replication
            )
        except PgRefusedError as refused:
            if refused.code != INSUFFICIENT_PRIVILEGE:
                raise
        return await cls._log_in(
            server, user, database, settings(is_superuser=False), replication=replication
        )

    @classmethod
    async def _log_in(
        cls,
        server: Postmaster,
        user: str,
        database: str,
        settings: dict[str, str],
        *,
        replication: bool,
    ) -> Self:
        session = cls(await _connected(server))
        with contextlib.ExitStack() as undo:
            undo.callback(session.close)
            message = protocol.start_up(user, database, settings, replication=replication)
            await session._send(message)
            await session._answer()
            undo.pop_all()
        return session

    async def ask(self, query: str) -> tuple[str | None, ...]:
        """Run a query and return its first row. Raises PgRefusedError, OSError, PgProtocolError."""
        await self._send(protocol.query(query))
        return await self._answer()

    async def rows(self, query: str) -> list[tuple[str, ...]]:
        """Like `ask`, but return all rows. NULL becomes "", and invalid UTF-8 is replaced."""
        found: list[tuple[str, ...]] = []
        await self._send(protocol.query(query))
        await self._answer(found)
        return found

    async def begin(self, command: str) -> None:
        """Send a command without waiting for its result. It completes even after `close`."""
        await self._send(protocol.query(command))

    async def _send(self, data: bytes) -> None:
        await asyncio.get_running_loop().sock_sendall(self._connection, data)

    async def _receive(self) -> bytes:
        return await asyncio.get_running_loop().sock_recv(self._connection, CHUNK)

    async def _answer(self, rows: list[tuple[str, ...]] | None = None) -> tuple[str | None, ...]:
        """Read until ReadyForQuery, and return the first row, or append all to `rows`."""
        first: tuple[str | None, ...] = ()
        refused: PgErrorResponse | None = None
        while True:
            data = await self._receive()
            if not data:
                # After a login error the server closes without ReadyForQuery.
                if refused is not None:
                    raise PgRefusedError(refused)
                raise ConnectionResetError("the server has closed the connection")
            for kind, body in self._splitter.feed(data):
                match kind:
                    case protocol.ROW if rows is not None:
                        if len(rows) >= ROWS_MAX:
                            raise PgProtocolError(f"more than {ROWS_MAX} rows")
                        rows.append(tuple(x or "" for x in protocol.row(body, "replace")))
                        if not len(rows) % ROWS_PER_TURN:
                            await asyncio.sleep(0)  # a socket that has data never yields
                    case protocol.ROW:
                        first = first or protocol.row(body)
                    case protocol.ERROR:
                        refused = protocol.error_response(body)
                    case protocol.AUTHENTICATION if body != protocol.AUTHENTICATION_OK:
                        raise PgRefusedError(PgErrorResponse("28P01", "it asks for a password"))
                    case protocol.READY:
                        if refused is not None:
                            raise PgRefusedError(refused)
                        return first

    async def ended(self) -> None:
        """Return when the server closes the connection. Cancel this before the next query."""
        with contextlib.suppress(OSError, PgProtocolError):
            while data := await self._receive():
                for _ in self._splitter.feed(data):
                    """A notice, or a changed setting."""

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._connection.send(protocol.TERMINATE)
        self._connection.close()


async def _connected(server: Postmaster) -> socket.socket:
    """Return a non-blocking connection. Raises OSError."""
    address: str | tuple[str, int]
    if server.socket_path:
        family, address = socket.AF_UNIX, server.socket_path
        if address.startswith(ABSTRACT):
            address = "\0" + address.removeprefix(ABSTRACT)
    elif not server.host:
        raise ConnectionRefusedError("it does not listen yet")
    else:
        family = socket.AF_INET6 if ":" in server.host else socket.AF_INET
        address = (server.host, server.port)
    connection = socket.socket(family, socket.SOCK_STREAM)
    with contextlib.ExitStack() as undo:
        undo.callback(connection.close)
        connection.setblocking(False)
        await asyncio.get_running_loop().sock_connect(connection, address)
        undo.pop_all()
    return connection
