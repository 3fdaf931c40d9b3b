"""A connection to a server: by TCP, and what is left of it."""

import asyncio
from pathlib import Path

import pytest

from tests.integration.scripted_postgresql import FakeServer, play
from tests.unit.watchdog.resources.postgresql.server_messages import (
    AUTHENTICATION_OK,
    READY,
    error,
    message,
    row_of,
)
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.session import PgRefusedError, PgSession

NOTICE = message(b"N", b"SNOTICE\0Mhello\0\0")


def test_a_starting_server_has_no_address_yet() -> None:
    """Its file has neither a socket nor an address at first."""
    with pytest.raises(ConnectionRefusedError, match="does not listen yet"):
        asyncio.run(PgSession.log_in(Postmaster(1, 5432, "", ""), "postgres"))


def test_a_session_can_connect_over_tcp() -> None:
    """It may have no Unix socket."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(4096)
        writer.write(AUTHENTICATION_OK + READY)
        await reader.read(4096)
        writer.write(NOTICE + row_of("1") + row_of("2") + READY)
        assert (await reader.read(4096))[:1] == b"X", "it says goodbye"
        writer.close()
        await writer.wait_closed()
        ended.set()

    async def run() -> None:
        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        session = await PgSession.log_in(Postmaster(1, port, "", "127.0.0.1"), "postgres")
        assert await session.ask("SELECT 1") == ("1",), "the first row counts"
        session.close()
        await ended.wait()
        server.close()
        await server.wait_closed()

    ended = asyncio.Event()
    asyncio.run(run())


def test_an_error_does_not_close_the_connection(tmp_path: Path) -> None:

    async def story(server: FakeServer) -> None:
        path = str(tmp_path / ".s.PGSQL.5432")
        session = await PgSession.log_in(Postmaster(1, 5432, path, ""), "postgres")
        server.answer = error("42501", "permission denied") + READY
        with pytest.raises(PgRefusedError, match="permission denied") as raised:
            await session.ask("SELECT 1")
        assert raised.value.code == "42501"
        server.answer = row_of("1") + READY
        assert await session.ask("SELECT 1") == ("1",)
        session.close()

    play(tmp_path, story)


def test_without_a_server_there_is_no_connection(tmp_path: Path) -> None:
    """And no descriptor is left open."""
    path = str(tmp_path / "none")
    with pytest.raises(FileNotFoundError):
        asyncio.run(PgSession.log_in(Postmaster(1, 5432, path, ""), "postgres"))
