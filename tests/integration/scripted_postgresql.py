"""A scripted PostgreSQL server on a Unix socket in a temporary directory.

It runs in the test process, whose working directory must be the data directory for `find` to accept
it.
"""

import asyncio
import json
import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.unit.watchdog.resources.postgresql.server_messages import (
    AUTHENTICATION_OK,
    READY,
    row_of,
)
from watchdog.resources.postgresql import linked_data

PORT = 5432


def primary_row(**changes):
    """A primary's answer to a poll."""
    return _poll_row({"flushed": "0/30", "wal_file": "00000011", "senders": []} | changes)


def standby_row(**changes):
    """A standby's answer to a poll."""
    wal = {"received": "0/20", "replayed": "0/20", "timeline": 11, "segment_size": 16 << 20}
    wal["page_size"] = 8192
    return _poll_row(wal | {"cluster_name": "", "streaming": False, "replay": "idle"} | changes)


def _poll_row(specific):
    common = {"system": 7, "names": "", "waits": True, "conninfo": "", "apply_delay": ""}
    common["awaits_replay"] = False
    return row_of(json.dumps(common), json.dumps(specific)) + READY


class FakeServer:
    """Answers every login and query with the bytes that the test has set."""

    def __init__(self, data: Path) -> None:
        self.data = data
        self.login = AUTHENTICATION_OK + READY
        self.answer = b""
        """The reply to each query; b"" closes the connection."""
        self.answers: dict[str, list[bytes]] = {}
        """Successive replies, keyed by a substring of the query. The last one repeats."""
        self.asked: list[str] = []
        self.is_silent = False
        self.logins: list[bytes] = []
        self._writers: list[asyncio.StreamWriter] = []
        self._server: asyncio.Server | None = None

    def write_pid_file(self, pid: int | None = None, state: str = "ready   ") -> None:
        """Write postmaster.pid as the postmaster does."""
        lines = (pid or os.getpid(), self.data, 0, PORT, self.data, "*", "  1 2", state)
        (self.data / "postmaster.pid").write_text("\n".join(map(str, lines)), encoding="utf-8")

    async def start(self) -> None:
        self.write_pid_file()
        path = str(self.data / f".s.PGSQL.{PORT}")
        self._server = await asyncio.start_unix_server(self._serve, path)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.append(writer)
        self.logins.append(await reader.read(4096))
        writer.write(self.login)
        prepared: dict[str, str] = {}
        is_let_in = not self.login or self.login.endswith(READY)
        with suppress(ConnectionError):  # the client need not await its last answer
            while is_let_in and (data := await reader.read(1 << 16)):
                if self.is_silent:
                    continue
                answer = self._answer_to(data[5:-1].decode(), prepared)
                if not answer:
                    break
                writer.write(answer)
        writer.close()

    def _answer_to(self, question: str, prepared: dict[str, str]) -> bytes:
        if question == linked_data.DATABASES:
            return READY
        match question.split(" ", 3):
            case "PREPARE", name, "AS", query:
                prepared[name] = query
                return READY
            case "EXECUTE", name:
                question = prepared[name]
        self.asked.append(question)
        for word, answers in self.answers.items():
            if word in question:
                return answers.pop(0) if len(answers) > 1 else answers[0]
        return self.answer

    async def hang_up(self) -> None:
        """Close all connections."""
        while self._writers:
            writer = self._writers.pop()
            writer.close()
            with suppress(OSError):  # the client was faster
                await writer.wait_closed()

    async def stop(self) -> None:
        """Stop like a killed server, leaving postmaster.pid behind."""
        assert self._server is not None
        self._server.close()
        await self.hang_up()
        await self._server.wait_closed()


@contextmanager
def working_in(directory: Path) -> Iterator[None]:
    """Make `directory` the working directory of this process."""
    before = Path.cwd()
    os.chdir(directory)
    try:
        yield
    finally:
        os.chdir(before)


def play(data: Path, story: Callable[[FakeServer], Awaitable[None]]) -> None:
    """Run `story` with a server that listens."""

    async def run() -> None:
        server = FakeServer(data)
        await server.start()
        async with asyncio.timeout(10):
            await story(server)
        await server.stop()

    with working_in(data):
        asyncio.run(run())
