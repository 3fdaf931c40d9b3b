"""The node process gets an answer in time, whatever the history process does."""

import asyncio
import socket

from watchdog.history.page import HistoryPage, HistoryQuery
from watchdog.history.requests import PageReply, pack_reply, read_request
from watchdog.shell.handlers.history_link import BUSY, NOT_THERE, HistoryLink


def pair() -> tuple[socket.socket, socket.socket]:
    """Return both ends of the socket to the history process."""
    return socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)


def test_answers_to_an_earlier_node_process_are_ignored() -> None:
    """They may wait in the socket when the next one starts."""

    async def scene(ours: socket.socket, theirs: socket.socket) -> None:
        theirs.send(pack_reply(PageReply(5, HistoryPage(b"old", 0), "", "")))
        link = HistoryLink(ours)
        link.open()
        answer = asyncio.get_running_loop().create_future()
        link.ask(HistoryQuery(), answer.set_result)
        theirs.recv(1000)
        question = read_request(theirs.recv(1000))
        assert question is not None
        theirs.send(pack_reply(PageReply(question.no, HistoryPage(b"new", 0), "", "full")))
        assert await answer == HistoryPage(b"new", 0)
        assert link.state == "full"

    ours, theirs = pair()
    with ours, theirs:
        asyncio.run(scene(ours, theirs))


def test_a_stalled_history_process_only_fails_the_request() -> None:
    """Its disk hangs, and the socket is full."""

    async def scene(ours: socket.socket) -> None:
        link = HistoryLink(ours)
        link.open()
        answers: list[HistoryPage | str] = []
        for _ in range(1000):
            link.ask(HistoryQuery(), answers.append)
        assert set(answers) == {BUSY}

    ours, theirs = pair()
    with ours, theirs:
        asyncio.run(scene(ours))


def test_an_exited_history_process_is_reported() -> None:
    """`status` shows it, and the node keeps running."""

    async def scene(ours: socket.socket, theirs: socket.socket) -> None:
        link = HistoryLink(ours)
        link.open()
        theirs.close()
        link._receive()  # as the loop does
        answers: list[HistoryPage | str] = []
        link.ask(HistoryQuery(), answers.append)
        assert answers == [link.state] == [NOT_THERE]

    ours, theirs = pair()
    with ours:
        asyncio.run(scene(ours, theirs))


def test_a_guardian_of_an_earlier_version_has_no_history() -> None:
    """It passes no socket."""

    async def scene() -> None:
        link = HistoryLink(None)
        link.open()
        answers: list[HistoryPage | str] = []
        link.ask(HistoryQuery(), answers.append)
        assert answers == [NOT_THERE]

    asyncio.run(scene())
