"""Lifecheck requests restart actions from the guardian, with a timeout."""

import asyncio
import socket
from collections.abc import Awaitable, Callable

import pytest

from lifecheck import runner as module
from lifecheck.runner import GuardianGoneError, RestartClient
from tests.integration.lifecheck_node import eventually, with_tasks
from watchdog.child.packets import RestartEnded, RestartWanted, pack, unpack_from_lifecheck


class Stage:
    """A `RestartClient` whose guardian side is played by the test."""

    def __init__(self) -> None:
        self.theirs, ours = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.ours = ours
        self.ended: list[RestartEnded] = []
        self.guard = RestartClient(ours, self.ended.append)

    async def until_ended(self, count: int) -> None:
        """Wait for `count` restart results."""
        await eventually(lambda: len(self.ended) >= count)


def play(story: Callable[[Stage], Awaitable[None]]) -> Stage:
    """Run `story` while the client is running."""
    stage = Stage()

    async def run() -> None:
        await with_tasks([stage.guard.run()], lambda: story(stage))

    try:
        asyncio.run(run())
    finally:
        stage.theirs.close()
        stage.ours.close()
    return stage


def test_an_action_is_requested_and_its_result_is_reported() -> None:
    """One packet in each direction."""

    async def story(stage: Stage) -> None:
        ticket = stage.guard.restart("web", 1000)
        assert unpack_from_lifecheck(stage.theirs.recv(2048)) == RestartWanted(ticket, "web")
        stage.theirs.send(pack(RestartEnded(ticket, False, "exit 1")))
        await stage.until_ended(1)

    assert play(story).ended == [RestartEnded(1, False, "exit 1")]


def test_the_result_of_an_unknown_action_is_ignored() -> None:
    """Lifecheck has given up, or the end is reported twice."""

    async def story(stage: Stage) -> None:
        ticket = stage.guard.restart("web", 1000)
        for number in (99, ticket, ticket):
            stage.theirs.send(pack(RestartEnded(number, True, "")))
        await stage.until_ended(1)
        await asyncio.sleep(0.01)

    assert len(play(story).ended) == 1


def test_an_action_without_a_result_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every wait has a limit."""
    monkeypatch.setattr(module, "ANSWER_MARGIN_S", 0.01)

    async def story(stage: Stage) -> None:
        stage.guard.restart("web", 10)
        await stage.until_ended(1)

    assert play(story).ended == [RestartEnded(1, False, "the guardian reported no result")]


def test_losing_the_guardian_stops_the_process() -> None:
    """Only a new guardian can start lifecheck again."""

    async def story(stage: Stage) -> None:
        stage.theirs.close()
        await asyncio.sleep(5)

    with pytest.raises(ExceptionGroup) as caught:
        play(story)
    assert isinstance(caught.value.exceptions[0], GuardianGoneError)


def test_an_invalid_packet_stops_the_process() -> None:
    """The guardian is of another version."""

    async def story(stage: Stage) -> None:
        stage.theirs.send(b"\xffnonsense")
        await asyncio.sleep(5)

    with pytest.raises(ExceptionGroup):
        play(story)


def test_a_full_socket_fails_the_action() -> None:
    """A guardian that does not read must not stop the checks."""

    async def story(stage: Stage) -> None:
        stage.ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
        for _ in range(100):
            stage.guard.restart("web", 60_000)
        await stage.until_ended(1)

    assert "cannot reach the guardian" in play(story).ended[0].detail
