"""The registered connection of lifecheck: opened at once, and again when the node returns."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from tests.integration.lifecheck_node import FakeLog, FakeNode, eventually, with_tasks
from watchdog.child.node_link import UNANSWERED_MAX, NodeLink

REPEAT_S = 0.05


class FakeEar:
    """Sends one report at each registration."""

    def __init__(self) -> None:
        self.link: NodeLink | None = None
        self.pushes: list[dict[str, object]] = []
        self.repeats = 0

    def registered(self) -> None:
        """Send the report."""
        assert self.link is not None
        self.link.send({"verb": "report", "number": 0})

    def repeat(self) -> None:
        """Count the call."""
        self.repeats += 1

    def pushed(self, push: dict[str, object]) -> None:
        """Store the push."""
        self.pushes.append(push)


class LinkRig:
    """A node, and a link to it."""

    def __init__(self, folder: Path, key_file: str | None = None) -> None:
        self.node = FakeNode(folder / "socket")
        self.listener = FakeEar()
        self.log = FakeLog()
        log: Any = self.log
        self.link = self.listener.link = NodeLink(
            str(self.node.path), key_file, REPEAT_S, self.listener, log
        )


def play(rig: LinkRig, story: Callable[[], Awaitable[None]], *, start: bool = True) -> None:
    """Run `story` beside the link."""

    async def run() -> None:
        if start:
            await rig.node.start()
        try:
            await with_tasks([rig.link.run()], story)
        finally:
            if rig.node._server is not None:
                await rig.node.stop()

    asyncio.run(run())


def test_the_link_registers_by_name_and_sends_its_report(tmp_path: Path) -> None:
    """A new node process has no reports yet."""
    rig = LinkRig(tmp_path)

    async def story() -> None:
        await rig.node.until(lambda: len(rig.node.frames) == 2)

    play(rig, story)
    assert rig.link.heard_at > 0
    assert rig.node.frames[0] == ("0", {"Name": "lifecheck", "Native": 1})
    assert rig.node.frames[1][1] == {"verb": "report", "number": 0}


def test_a_report_is_on_the_socket_when_the_call_returns(tmp_path: Path) -> None:
    """No other task may run between the death of a process and the report."""
    rig = LinkRig(tmp_path)

    async def story() -> None:
        await rig.node.until(lambda: len(rig.node.frames) == 2)
        assert rig.link.send({"verb": "report", "number": 1})
        assert rig.link._transport is not None
        assert rig.link._transport.get_write_buffer_size() == 0
        await rig.node.until(lambda: len(rig.node.frames) == 3)

    play(rig, story)
    assert rig.node.frames[2][1]["number"] == 1


def test_native_pushes_are_delivered_and_node_lists_are_ignored(tmp_path: Path) -> None:
    """Type q is for lifecheck, type 4 for other clients."""
    rig = LinkRig(tmp_path)

    async def story() -> None:
        await rig.node.until(lambda: len(rig.node.frames) == 2)
        rig.node.push("4", {"Event": "state"})
        rig.node.push("q", {"event": "armed", "epoch": 3})
        await eventually(lambda: bool(rig.listener.pushes))

    play(rig, story)
    assert rig.listener.pushes == [{"event": "armed", "epoch": 3}]


def test_the_link_reconnects_when_the_node_restarts(tmp_path: Path) -> None:
    """The node process may restart while lifecheck runs."""
    rig = LinkRig(tmp_path)

    async def story() -> None:
        await rig.node.until(lambda: len(rig.node.frames) == 2)
        await rig.node.stop()
        await asyncio.sleep(0.02)
        assert not rig.link.send({"verb": "report"})
        await rig.node.start()
        await rig.node.until(lambda: len(rig.node.frames) == 4)

    play(rig, story)
    assert rig.node.connections == 2
    assert rig.node.frames[3][1] == {"verb": "report", "number": 0}


def test_a_missing_node_is_logged_once(tmp_path: Path) -> None:
    """A line for each attempt would only fill the log."""
    rig = LinkRig(tmp_path)

    async def story() -> None:
        await asyncio.sleep(0.4)

    play(rig, story, start=False)
    assert rig.log.events == ["node_not_reached"]


def test_a_refused_registration_is_logged_and_tried_again(tmp_path: Path) -> None:
    """The node process may be restarted soon with another configuration."""
    rig = LinkRig(tmp_path)
    rig.node.refusal = "not allowed"

    async def story() -> None:
        await rig.node.until(lambda: rig.node.connections >= 2)

    play(rig, story)
    assert rig.log.lines[0][0] == "node_not_reached"
    assert "not allowed" in str(rig.log.lines[0][1]["why"])
    assert not rig.link.is_registered


def test_a_node_that_never_answers_is_disconnected(tmp_path: Path) -> None:
    """The buffers in both directions are limited."""
    rig = LinkRig(tmp_path)

    async def story() -> None:
        await rig.node.until(lambda: len(rig.node.frames) == 2)
        rig.node.answers = False
        for _ in range(UNANSWERED_MAX + 1):
            rig.link.send({"verb": "report"})
        assert not rig.link.is_registered
        rig.node.answers = True
        await rig.node.until(lambda: rig.node.connections == 2)

    play(rig, story)


def test_the_key_is_in_every_request(tmp_path: Path) -> None:
    """With [ipc] authkey_file, the node refuses requests without it."""
    key_file = tmp_path / "key"
    key_file.write_text("secret\n")
    rig = LinkRig(tmp_path, str(key_file))

    async def story() -> None:
        await rig.node.until(lambda: len(rig.node.frames) == 2)

    play(rig, story)
    assert [body["IPCAuthKey"] for _, body in rig.node.frames] == ["secret", "secret"]


def test_invalid_data_from_the_node_closes_the_connection(tmp_path: Path) -> None:
    """During an upgrade the node may have another version."""
    rig = LinkRig(tmp_path)

    async def story() -> None:
        await rig.node.until(lambda: len(rig.node.frames) == 2)
        rig.node._writers[0].write(b"7\xff\xff\xff\xff")
        await rig.node.until(lambda: rig.node.connections == 2)

    play(rig, story)
    assert "invalid data" in str(rig.log.lines[1][1]["why"])


def test_a_report_refused_by_a_busy_node_is_sent_again_soon(tmp_path: Path) -> None:
    """The refused report may be about the death of a service."""
    rig = LinkRig(tmp_path)

    async def story() -> None:
        await rig.node.until(lambda: len(rig.node.frames) == 2)
        rig.node.busy = 1
        rig.link.send({"verb": "report", "number": 1})
        await eventually(lambda: rig.listener.repeats == 1)

    play(rig, story)


def test_the_report_is_repeated_before_it_expires(tmp_path: Path) -> None:
    """A lifecheck that sends no reports counts as lost."""
    rig = LinkRig(tmp_path)

    async def story() -> None:
        await eventually(lambda: rig.listener.repeats >= 3)

    play(rig, story)
