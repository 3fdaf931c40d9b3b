"""Without free descriptors, waiting clients are closed, the loop is not busy, and it recovers."""

import asyncio
import contextlib
import os
import resource
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from ipc.binding import bind
from ipc.messages import Channel, Client, Register, Reply, Request, ok
from ipc.reserve import KEPT, Reserve, next_connection
from ipc.server import Server
from tests.integration.links import PATIENCE_S, TestNode, nodes
from watchdog.shell.transport.refusals import RefusalKind

WAITING = 40


@contextlib.contextmanager
def no_descriptors() -> Iterator[None]:
    """No descriptor can be opened. Open ones stay."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    highest = max(int(file.name) for file in Path("/proc/self/fd").iterdir())
    fillers: list[int] = []
    resource.setrlimit(resource.RLIMIT_NOFILE, (highest + 2, hard))
    try:
        with contextlib.suppress(OSError):
            fillers.extend(os.dup(0) for _ in range(highest + 2))
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        for fd in fillers:
            os.close(fd)


async def ends(clients: list[socket.socket]) -> list[bytes]:
    """What each client gets until its connection is closed."""
    loop, heard = asyncio.get_running_loop(), []
    for client in clients:
        said = b""
        with contextlib.suppress(ConnectionResetError):
            async with asyncio.timeout(PATIENCE_S):
                while part := await loop.sock_recv(client, 4096):
                    said += part
        heard.append(said)
    return heard


def crowd(family: socket.AddressFamily, stack: contextlib.ExitStack) -> list[socket.socket]:
    """Return client sockets that are created before descriptors run out."""
    made = [stack.enter_context(socket.socket(family)) for _ in range(WAITING)]
    for client in made:
        client.setblocking(False)
    return made


def test_reserved_descriptors_are_used_to_reject_clients_and_then_restored() -> None:
    """Sixteen descriptors are reserved. One is enough for any number of clients."""
    with socket.create_server(("127.0.0.1", 0), backlog=64) as listener:
        listener.setblocking(False)
        reserve = Reserve()
        assert reserve.kept == KEPT == 16
        with contextlib.ExitStack() as stack:
            clients = crowd(socket.AF_INET, stack)
            for client in clients:
                client.connect_ex(listener.getsockname())
            with no_descriptors():
                turned_away = [address for _, address in reserve.turn_away(listener)]
                assert reserve.kept == KEPT
            assert turned_away == ["127.0.0.1"] * WAITING
            assert all(client.recv(1) == b"" for client in clients)
        reserve.close()
        assert reserve.kept == 0


def test_the_peer_port_rejects_a_flood_without_busy_looping() -> None:
    """Ten checks per second, however many wait. Afterwards a peer can connect again."""

    async def story() -> None:
        alpha = nodes("alpha", "beta")["alpha"]
        async with alpha.running():
            with contextlib.ExitStack() as stack:
                clients = crowd(socket.AF_INET, stack)
                with no_descriptors():
                    for client in clients:
                        client.connect_ex((alpha.plan.node.listen, alpha.plan.node.port))
                    assert await ends(clients) == [b""] * WAITING
                    before = alpha.peers._listener.exhausted
                    await asyncio.sleep(0.5)
                    assert alpha.peers._listener.exhausted - before <= 6
            assert alpha.refusals.count(RefusalKind.TOO_MANY) == WAITING
            assert alpha.peers._admission.total == 0
            await is_served(alpha)

    asyncio.run(story())


async def is_served(node: TestNode) -> None:
    """True if a new connection gets a handshake again."""
    loop = asyncio.get_running_loop()
    with socket.socket() as client:
        client.setblocking(False)
        await loop.sock_connect(client, (node.plan.node.listen, node.plan.node.port))
        await loop.sock_sendall(client, b"GET / HTTP/1.0\r\n\r\n")
        await ends([client])
    assert node.refusals.count(RefusalKind.NOT_TLS) == 1


class Echo:
    """Answers every request with OK."""

    async def handle(self, client: Client, request: Request) -> Reply:
        return ok()

    def registered(self, client: Client, request: Register, channel: Channel) -> Reply:
        return ok()

    def gone(self, channel: Channel) -> None:
        """Nothing to do."""


def test_the_control_socket_reports_missing_descriptors(tmp_path: Path) -> None:
    """An operator's command then prints the reason instead of hanging."""

    async def story() -> None:
        with bind(tmp_path / "socket") as listener:
            server = Server(listener, Echo())
            async with asyncio.TaskGroup() as tasks:
                task = tasks.create_task(server.run())
                await asyncio.sleep(0)
                with contextlib.ExitStack() as stack:
                    clients = crowd(socket.AF_UNIX, stack)
                    with no_descriptors():
                        for client in clients:
                            client.connect(str(tmp_path / "socket"))
                        heard = await ends(clients)
                assert all(b"no free descriptor, try again" in said for said in heard)
                assert server.counts.turned_away["no_descriptor"] == WAITING
                assert server.counts.turned_away["EMFILE"] <= 3
                task.cancel()

    asyncio.run(story())


@pytest.mark.parametrize("turns", range(5))
def test_a_cancelled_accept_loses_no_client(tmp_path: Path, turns: int) -> None:
    async def accept() -> socket.socket:
        async with asyncio.TaskGroup() as tasks:
            task = tasks.create_task(next_connection(listener))
            await asyncio.sleep(0)
            client.connect(str(tmp_path / "s"))
            for _ in range(turns):
                await asyncio.sleep(0)
            task.cancel()
        return (listener.accept() if task.cancelled() else task.result())[0]

    with bind(tmp_path / "s") as listener, socket.socket(socket.AF_UNIX) as client:
        listener.setblocking(False)
        with asyncio.run(accept()) as connection:
            client.send(b"x")
            assert connection.recv(1) == b"x"
