"""Requests from a resource manager to the guardian."""

import asyncio
import socket
from collections.abc import Awaitable, Callable

import pytest

from watchdog.child.packets import RequestEnded, ServerFound, pack, unpack_from_keeper
from watchdog.resources.process import GuardianClient


class FakeGuardian:
    """Answers each request."""

    def __init__(self, connection: socket.socket) -> None:
        self.connection = connection
        self.why = ""
        self.asked = []

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        self.connection.setblocking(False)
        while data := await loop.sock_recv(self.connection, 4096):
            found = unpack_from_keeper(data)
            self.asked.append(found)
            answer = RequestEnded(found.ticket, not self.why, self.why)
            await loop.sock_sendall(self.connection, pack(answer))


def play(story: Callable[[GuardianClient, FakeGuardian], Awaitable[None]]) -> None:
    """Run `story` beside a guardian."""

    async def run() -> None:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with ours, theirs:
            guardian = FakeGuardian(theirs)
            async with asyncio.timeout(5), asyncio.TaskGroup() as group:
                task = group.create_task(guardian.run())
                await story(GuardianClient(ours), guardian)
                task.cancel()

    asyncio.run(run())


def test_a_request_fails_if_the_guardian_has_exited() -> None:
    """Otherwise the keeper would wait for ever."""

    async def run() -> None:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with ours:
            theirs.close()
            with pytest.raises(OSError, match="Broken pipe"):
                await GuardianClient(ours).ask(ServerFound(0, 1, is_primary=True, is_alone=True))

    asyncio.run(run())


def test_requests_at_the_same_time_get_their_own_answers() -> None:
    """One may take longer than the other."""

    async def story(guard: GuardianClient, guardian: FakeGuardian) -> None:
        asked = (ServerFound(0, pid, is_primary=True, is_alone=True) for pid in (5, 6))
        assert await asyncio.gather(*map(guard.ask, asked)) == ["", ""]
        assert [found.ticket for found in guardian.asked] == [1, 2]

    play(story)
