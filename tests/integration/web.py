"""An HTTP port in this process, and a simulated node behind it."""

import asyncio
import json
import os
import socket
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from ipc.framing import FrameReader, pack_reply
from tests.integration.plans import plan_json
from tests.unit.watchdog.web import samples
from watchdog.plan.model import HttpPlan, Listen, NodePlan, parse_plan
from watchdog.web.log import WebLog
from watchdog.web.server import serve

PATIENCE_S: Final = 20.0


class FakeNode:
    """A control socket that answers with `reply`.

    While `is_hung` it accepts requests and does not answer.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.reply: bytes = b""
        self.histories: bytes | None = None
        """The answer to the verb `history`; None: `reply`."""
        self.is_hung = False
        self.gate = asyncio.Event()
        """While it is closed, answers are held back."""
        self.gate.set()
        self.asked: list[bytes] = []
        self._server: asyncio.Server | None = None
        self.detail(samples.body())

    def detail(self, body: dict[str, Any], kind: str = "7") -> None:
        """Set the reply to `status`."""
        self.reply = pack_reply(kind, body)

    async def start(self) -> None:
        self._server = await asyncio.start_unix_server(self._serve, self.path)

    def stop(self) -> None:
        """Close everything, as if the process were dead."""
        if self._server is not None:
            self._server.close()
            self._server = None
            self.path.unlink(missing_ok=True)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        frames = FrameReader()
        while data := await reader.read(65536):
            if (frame := frames.feed(data)) is not None:
                self.asked.append(frame.data)
                if self.is_hung:
                    continue
                await self.gate.wait()
                is_history = b'"history"' in frame.data and self.histories is not None
                writer.write(self.histories if is_history else self.reply)
                break
        writer.close()


def plan_of(node: Path, http: HttpPlan, key: Path | None = None) -> NodePlan:
    """The plan of alpha among the nodes of `samples`, whose addresses are on loopback."""
    made = plan_json("alpha", ["alpha", "beta", "gamma"], 9000)
    made["http"] = {"address": http.address, "port": http.port}
    if http.agent is not None:
        made["http"]["agent"] = http.agent._asdict()
    made["node_process"]["ipc"] |= {"path": str(node), "authkey_file": key and str(key)}
    return parse_plan(json.dumps(made)).node


class Response(NamedTuple):
    """An HTTP response."""

    code: int
    headers: dict[str, str]
    body: str


class WebFixture:
    """The HTTP port on a port of loopback, its node, and its log."""

    def __init__(self, folder: Path) -> None:
        self.node = FakeNode(folder / "node.sock")
        self.log_file = folder / "log"
        self._descriptor = os.open(self.log_file, os.O_CREAT | os.O_RDWR | os.O_APPEND)
        self.log = WebLog("alpha", fd=self._descriptor)
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=512)
        self.listener.setblocking(False)
        self.port: int = self.listener.getsockname()[1]
        self.agent_port = 0
        """0: there is no port for the agent check."""

    async def run(self) -> None:
        """Serve until cancelled."""
        agent = Listen("127.0.0.1", self.agent_port) if self.agent_port else None
        plan = plan_of(self.node.path, HttpPlan("127.0.0.1", self.port, agent))
        await serve(self.listener, plan, None, self.log)

    def close(self) -> None:
        """Close everything."""
        self.node.stop()
        self.listener.close()
        os.close(self._descriptor)

    async def connect(
        self, source: str = "127.0.0.1"
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """A connection on which nothing was sent."""
        return await asyncio.open_connection(
            "127.0.0.1", self.port, local_addr=(source, 0) if source else None
        )

    async def ask(
        self, path: str, method: str = "GET", source: str = "127.0.0.1", accept: str = "*/*"
    ) -> Response:
        """Send one request on a connection of its own."""
        reader, writer = await self.connect(source)
        head = f"Host: x\r\nConnection: close\r\nAccept: {accept}"
        writer.write(f"{method} {path} HTTP/1.1\r\n{head}\r\n\r\n".encode())
        try:
            return parse(await reader.read())
        finally:
            await closed(writer)


async def closed(writer: asyncio.StreamWriter) -> None:
    """Close a connection that may be broken already."""
    writer.close()
    with suppress(OSError):
        await writer.wait_closed()


def parse(data: bytes) -> Response:
    """Parse a response. `data` must contain nothing else."""
    head, _, body = data.partition(b"\r\n\r\n")
    first, *lines = head.decode().split("\r\n")
    headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
    return Response(int(first.split()[1]), headers, body.decode())


async def until(fact: Callable[[], bool], seconds: float = PATIENCE_S) -> None:
    """Wait until the condition holds."""
    for _ in range(round(seconds * 100)):
        if fact():
            return
        await asyncio.sleep(0.01)
    raise TimeoutError


def run_scenario(scenario: Callable[[WebFixture], Awaitable[None]], agent_port: int = 0) -> None:
    """Run `scenario` with a port and its node."""

    async def run() -> None:
        with tempfile.TemporaryDirectory(prefix="qweb-") as folder:
            fixture = WebFixture(Path(folder))
            fixture.agent_port = agent_port
            try:
                await fixture.node.start()
                async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
                    port = tasks.create_task(fixture.run())
                    await scenario(fixture)
                    port.cancel()
            finally:
                fixture.close()

    asyncio.run(run())
