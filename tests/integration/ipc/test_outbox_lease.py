"""When `push` returns, a lease client can read that push or EOF, even if the daemon freezes."""

import asyncio
import socket

import pytest

from ipc.framing import pack_reply
from ipc.messages import Reply
from ipc.outbox import Outbox
from ipc.words import NATIVE_PUSH, OK
from tests.integration.ipc_serving import FakeCluster, serving

ARMED, DISARMED = {"event": "armed"}, {"event": "disarmed"}
EMPTY_REPLY, END = pack_reply(OK, {}), pack_reply(NATIVE_PUSH, DISARMED)
START = EMPTY_REPLY + pack_reply(NATIVE_PUSH, ARMED)


@pytest.fixture
def registered():
    server, client = socket.socketpair(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    with server, client:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        outbox = Outbox(1, server, is_immediate=True)
        outbox.push(NATIVE_PUSH, ARMED)
        outbox.open(Reply(OK, {}))
        yield outbox, client


def test_a_lease_can_end_before_the_sender_first_runs(registered):
    outbox, client = registered
    outbox.push(NATIVE_PUSH, DISARMED)
    assert client.recv(1000) == START + END


def test_the_end_of_a_lease_does_not_wait_behind_a_queued_reply(registered):
    outbox, client = registered

    async def story():
        async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
            tasks.create_task(outbox.answer(Reply(OK, {})))
            await asyncio.sleep(0)
            outbox.push(NATIVE_PUSH, DISARMED)
            assert client.recv(1000) == START + EMPTY_REPLY + END

    asyncio.run(story())


def test_a_client_with_a_half_sent_reply_is_disconnected(registered):
    outbox, client = registered

    async def story():
        async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
            tasks.create_task(outbox.answer(Reply(OK, {"text": "x" * 50_000})))
            tasks.create_task(outbox.run(30))
            await asyncio.sleep(0)
            assert client.recv(100_000).endswith(b"x")
            outbox.push(NATIVE_PUSH, DISARMED)
            assert client.recv(1000) == b""

    asyncio.run(story())


def test_pushes_stop_only_in_the_step_that_closes_the_connection(tmp_path):
    cluster = FakeCluster()

    async def story(server):
        loop = asyncio.get_running_loop()
        descriptor = loop.create_future()
        cluster.gone = lambda outbox: loop.call_soon(
            lambda: descriptor.set_result(outbox._connection.fileno())
        )
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(str(tmp_path / "s"))
            client.sendall(pack_reply("0", {"Native": 1, "Lease": 1}))
            client.shutdown(socket.SHUT_WR)
            assert await descriptor == -1

    serving(tmp_path / "s", story, handler=cluster)
