"""The histories of all nodes are collected in time, and only from nodes that can answer."""

import asyncio
import base64
import contextlib
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness.deadlines import until
from ipc.messages import History, Reply
from tests.integration.history_rig import HistoryRig
from watchdog.core.messages import HistoryReply, HistoryRequest, Message
from watchdog.log.history_format import (
    HistoryEntries,
    HistoryPage,
    HistoryQuery,
    PageReply,
    decompress_page,
    pack_reply,
    read_request,
)
from watchdog.log.history_writer import HistoryFile
from watchdog.shell.handlers.history import ANSWER_S, BUSY, NOT_THERE, HistoryHandler, HistoryLink
from watchdog.wire import codec

ALL = History(None, 0, 0)


class Node:
    """A node with its history and HistoryHandler. `world` holds the other nodes."""

    def __init__(self, name: str, folder: Path, world: "dict[str, Node]") -> None:
        self.name = name
        self.world = world
        self.is_hanging = False
        self.faults: dict[str, str] = {}
        self.sent: list[Message] = []
        folder.mkdir()
        self.rig = HistoryRig(HistoryFile(folder))
        self.outlet = self.rig.outlet
        self.outlet.put("info", f"said_by_{name}", {})
        self.link = HistoryLink(self.rig.questions)
        others = tuple(other for other in ("a", "b", "c") if other != name)
        self.handler = HistoryHandler(
            name, self.link, self.send, lambda peer: self.faults.get(peer, ""), others
        )

    def send(self, peer: str, message: Message) -> None:
        """Send a message through the codec to a node that may be hung."""
        self.sent.append(message)
        target = self.world[peer]
        copy = codec.decode(codec.encode(message), self.name)
        assert isinstance(copy, HistoryRequest | HistoryReply)
        if not target.is_hanging:
            target.handler.received(self.name, copy)


@contextlib.contextmanager
def three(folder: Path) -> Iterator[dict[str, Node]]:
    """Three nodes that reach each other."""
    world: dict[str, Node] = {}
    for name in ("a", "b", "c"):
        world[name] = Node(name, folder / name, world)
    try:
        yield world
    finally:
        for node in world.values():
            node.rig.end()


async def asked(node: Node, wanted: History) -> Reply:
    """The reply of the control socket."""
    for one in node.world.values():
        one.link.open()
    return await node.handler.ask(wanted)


def ask(node: Node, wanted: History = ALL) -> dict[str, Any]:
    """The answers by node."""
    reply = asyncio.run(asked(node, wanted))
    assert reply.body is not None
    assert reply.kind == "7", reply.body
    found: Any = reply.body["nodes"]
    return found


def entries(answer: dict[str, Any]) -> HistoryEntries:
    """The entries of a node's answer."""
    return decompress_page(base64.b64decode(answer["page"]))


def test_every_node_answers_with_its_own_history(tmp_path: Path) -> None:
    """`why` can be typed on a node that was not involved."""
    with three(tmp_path) as world:
        found = ask(world["c"])
        assert list(found) == ["c", "a", "b"]
        for name, answer in found.items():
            assert entries(answer).entries[-1].event == f"said_by_{name}"
            assert abs(answer["ahead_ms"]) < 1000


def test_a_node_of_an_earlier_version_is_asked_nothing(tmp_path: Path) -> None:
    """It would close the connection at a message that it does not know."""
    with three(tmp_path) as world:
        world["c"].faults["a"] = "it runs an earlier version"
        assert ask(world["c"])["a"] == {"fault": "it runs an earlier version"}
        assert len(world["c"].sent) == 1


def test_a_hung_node_is_reported_within_the_timeout(tmp_path: Path) -> None:
    """The others are shown all the same, and its late answer is ignored."""

    async def timed() -> Reply:
        began = asyncio.get_running_loop().time()
        reply = await asked(world["c"], ALL)
        assert ANSWER_S <= asyncio.get_running_loop().time() - began < ANSWER_S + 0.01
        return reply

    with three(tmp_path) as world:
        world["a"].is_hanging = True
        found = asyncio.run(timed()).body["nodes"]
        assert found["a"] == {"fault": "it did not answer in time"}
        assert "page" in found["b"]
        world["c"].handler.received("a", HistoryReply(1, 0, 0, (b"late",)))


def test_one_node_can_be_asked_for_older_entries(tmp_path: Path) -> None:
    """`history` goes back page by page."""
    with three(tmp_path) as world:
        found = ask(world["c"], History("b", 2, 0))
        assert list(found) == ["b"]
        assert [entry.no for entry in entries(found["b"]).entries] == [1]


def test_an_unknown_node_is_refused_with_the_names(tmp_path: Path) -> None:
    """The user has mistyped it."""
    with three(tmp_path) as world:
        reply = asyncio.run(asked(world["c"], History("d", 0, 0)))
        assert reply.body == {"MESSAGE": "no node is called d; the nodes are: c, a, b"}


def test_a_long_history_fits_into_one_message(tmp_path: Path) -> None:
    """The oldest lines are left for the next page."""
    with three(tmp_path) as world:
        for number in range(60):
            noise = base64.b85encode(number.to_bytes(2) * 3 + bytes(range(200))).decode()
            world["a"].outlet.put("info", f"e{number}", {"x": noise, "y": str(hash(noise)) * 20})
        found = ask(world["c"])["a"]
        assert entries(found).entries[-1].event == "e59"
        older = ask(world["c"], History("a", found["before"], 0))["a"] if found["before"] else None
        if older is not None:
            assert entries(older).entries[-1].no == entries(found).entries[0].no - 1


def test_an_unreadable_disk_is_reported(tmp_path: Path) -> None:
    """The reason comes from the node that has the disk."""
    with three(tmp_path) as world:
        until("the file is created", (tmp_path / "a" / "history").exists)
        (tmp_path / "a" / "history").unlink()
        (tmp_path / "a" / "history").mkdir()
        assert "cannot be read" in ask(world["c"])["a"]["fault"]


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


def test_a_late_history_process_is_not_reported_as_a_slow_disk() -> None:
    """Only the missing reply is known. A process that gets no CPU time is just as late."""

    async def scene(ours: socket.socket) -> HistoryPage | str:
        link, answer = HistoryLink(ours), asyncio.get_running_loop().create_future()
        link.open()
        link.ask(HistoryQuery(), answer.set_result)
        return await answer

    ours, theirs = pair()
    with ours, theirs:
        error = asyncio.run(scene(ours))
    assert error.startswith("its history process did not answer in time")
    assert "CPU" in error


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
