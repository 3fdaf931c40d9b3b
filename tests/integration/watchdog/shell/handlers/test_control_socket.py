"""The file of the control socket is deleted while the daemon runs."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from ipc.client import UnreachableError, call
from ipc.server import Server
from tests.integration.ipc_serving import RawClient, serving
from tests.integration.lifecheck_node import FakeLog, eventually
from watchdog.shell.handlers import control_socket

POLL_S = 0.01


async def until_served(path: Path) -> None:
    """Ask until there is an answer. The story has a timeout."""
    while True:
        with suppress(UnreachableError):
            await asyncio.to_thread(call, path, "ping")
            return
        await asyncio.sleep(POLL_S)


@asynccontextmanager
async def keeping(path: Path, server: Server, log: FakeLog) -> AsyncIterator[None]:
    """Run `keep` as the daemon does, but with shorter pauses."""
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(control_socket.keep(path, None, server, log, POLL_S))
        yield
        task.cancel()


def test_a_deleted_control_socket_is_recreated(tmp_path: Path) -> None:
    """The file is deleted twice. Registered clients stay connected."""
    path, log = tmp_path / "s", FakeLog()

    async def story(server: Server) -> None:
        async with keeping(path, server, log):
            with RawClient(path) as registered:
                registered.send("0", b"{}")
                assert await asyncio.to_thread(registered.read)
                for _ in range(2):
                    path.unlink()
                    await until_served(path)
                registered.send("3", b'{"NodeID":-1}')
                assert await asyncio.to_thread(registered.read)

    serving(path, story)
    assert log.events == ["control_socket_was_gone"] * 2


def test_a_control_socket_that_cannot_be_created_again_is_logged_once(tmp_path: Path) -> None:
    """The directory was deleted too. It is tried until the directory is back."""
    folder, log = tmp_path / "run", FakeLog()
    folder.mkdir()
    path = folder / "s"

    async def story(server: Server) -> None:
        async with keeping(path, server, log):
            shutil.rmtree(folder)
            await eventually(lambda: bool(log.lines))
            await asyncio.sleep(5 * POLL_S)
            folder.mkdir()
            await until_served(path)

    serving(path, story)
    assert log.events == ["control_socket_gone", "control_socket_was_gone"]
