"""Lifecheck requests restart actions from the guardian, with a timeout."""

import asyncio
import socket
from collections.abc import Awaitable, Callable

import pytest

from lifecheck import runner as module
from lifecheck.runner import GuardianGoneError, RestartClient
from tests.integration.lifecheck_node import eventually, with_tasks
from watchdog.child.packets import RestartEnded, RestartWanted, pack, unpack_from_lifecheck


class RestartRig:
    """A `RestartClient` whose guardian side is played by the test."""

    def __init__(self) -> None:
        self.theirs, ours = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.ours = ours
        self.ended: list[RestartEnded] = []
        self.guard = RestartClient(ours, self.ended.append)

    async def until_ended(self, count: int) -> None:
        """Wait for `count` restart results."""
        await eventually(lambda: len(self.ended) >= count)


def play(story: Callable[[RestartRig], Awaitable[None]]) -> RestartRig:
    """Run `story` while the client is running."""
    rig = RestartRig()

    async def run() -> None:
        await with_tasks([rig.guard.run()], lambda: story(rig))

    try:
        asyncio.run(run())
    finally:
        rig.theirs.close()
        rig.ours.close()
    return rig


def test_an_action_is_requested_and_its_result_is_reported() -> None:
    """One packet in each direction."""

    async def story(rig: RestartRig) -> None:
        ticket = rig.guard.restart("web", 1000)
        assert unpack_from_lifecheck(rig.theirs.recv(2048)) == RestartWanted(ticket, "web")
        rig.theirs.send(pack(RestartEnded(ticket, False, "exit 1")))
        await rig.until_ended(1)

    assert play(story).ended == [RestartEnded(1, False, "exit 1")]


def test_the_result_of_an_unknown_action_is_ignored() -> None:
    """Lifecheck has given up, or the end is reported twice."""

    async def story(rig: RestartRig) -> None:
        ticket = rig.guard.restart("web", 1000)
        for number in (99, ticket, ticket):
            rig.theirs.send(pack(RestartEnded(number, True, "")))
        await rig.until_ended(1)
        await asyncio.sleep(0.01)

    assert len(play(story).ended) == 1


def test_an_action_without_a_result_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every wait has a limit."""
    monkeypatch.setattr(module, "ANSWER_MARGIN_S", 0.01)

    async def story(rig: RestartRig) -> None:
        rig.guard.restart("web", 10)
        await rig.until_ended(1)

    assert play(story).ended == [RestartEnded(1, False, "the guardian reported no result")]


def test_losing_the_guardian_stops_the_process() -> None:
    """Only a new guardian can start lifecheck again."""

    async def story(rig: RestartRig) -> None:
        rig.theirs.close()
        await asyncio.sleep(5)

    with pytest.raises(ExceptionGroup) as caught:
        play(story)
    assert isinstance(caught.value.exceptions[0], GuardianGoneError)


def test_an_invalid_packet_stops_the_process() -> None:
    """The guardian is of another version."""

    async def story(rig: RestartRig) -> None:
        rig.theirs.send(b"\xffnonsense")
        await asyncio.sleep(5)

    with pytest.raises(ExceptionGroup):
        play(story)


def test_a_full_socket_fails_the_action() -> None:
    """A guardian that does not read must not stop the checks."""

    async def story(rig: RestartRig) -> None:
        rig.ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
        for _ in range(100):
            rig.guard.restart("web", 60_000)
        await rig.until_ended(1)

    assert "cannot reach the guardian" in play(story).ended[0].detail
