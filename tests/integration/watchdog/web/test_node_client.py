"""Requests to the node: not too many, and no outdated answers."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from ipc.framing import pack_reply
from tests.integration.web import FakeNode, closed, until
from tests.unit.watchdog.web import samples
from watchdog.timing import clock
from watchdog.web.node_client import FRESH_S, TIMEOUT_S, NodeClient


class Clock:
    """The clock of the machine, which the test can move forward."""

    def __init__(self) -> None:
        self.ahead_s = 0.0

    def now_s(self) -> float:
        return clock.boot_s() + self.ahead_s


class Stage:
    """A node, and the object that asks it."""

    def __init__(self, path: Path, tasks: asyncio.TaskGroup, key: str | None) -> None:
        self.fake = FakeNode(path)
        self.tasks = tasks
        self.clock = Clock()
        self.node = NodeClient(path, key, tasks, self.clock.now_s)


def play(folder: Path, story: Callable[[Stage], Awaitable[None]], key: str | None = None) -> None:
    """Run `story` with a node that answers."""

    async def run() -> None:
        async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
            stage = Stage(folder / "node.sock", tasks, key)
            await stage.fake.start()
            try:
                await story(stage)
            finally:
                stage.fake.stop()

    asyncio.run(run())


def test_the_limits_match_the_documentation() -> None:
    """docs/reference/http.md says how old an answer can be. Load balancers are configured by it."""
    assert (FRESH_S, TIMEOUT_S) == (0.1, 1.0)


def test_concurrent_clients_share_one_request(tmp_path: Path, monkeypatch) -> None:
    """All requests that come during a question, or shortly after it, get the same answer."""
    monkeypatch.setattr("watchdog.web.node_client.FRESH_S", 60)
    monkeypatch.setattr("watchdog.web.node_client.TIMEOUT_S", 60)

    async def story(stage: Stage) -> None:
        looks = await asyncio.gather(*(stage.node.latest() for _ in range(1000)))
        assert {latest.status["local"] for latest in looks if latest.status} == {"alpha"}
        await stage.node.latest()
        assert len(stage.fake.asked) == stage.node.status_requests == 1

    play(tmp_path, story)


def test_at_most_ten_requests_are_sent_per_second(tmp_path: Path) -> None:
    """A new request is only asked when the last answer is 100 ms old."""

    async def story(stage: Stage) -> None:
        begin, looks = clock.boot_s(), set()
        while (passed := clock.boot_s() - begin) < 0.5:
            looks.add((await stage.node.latest()).asked_s)
            await asyncio.sleep(0)
        assert 1 < len(looks) == len(stage.fake.asked) <= 1 + passed / FRESH_S

    play(tmp_path, story)


def test_an_expired_reply_is_not_reused(tmp_path: Path) -> None:
    """Older ones are replaced by a new request."""

    async def story(stage: Stage) -> None:
        before = await stage.node.latest()
        stage.fake.detail(samples.body(state="STANDBY"))
        stage.clock.ahead_s += FRESH_S
        after = await stage.node.latest()
        assert before.status
        assert after.status
        assert (before.status["state"], after.status["state"]) == ("COORDINATOR", "STANDBY")

    play(tmp_path, story)


def test_a_reply_delayed_by_a_stall_is_discarded(tmp_path: Path) -> None:
    """This process was stopped, or the machine suspended, before it could read the answer."""

    async def story(stage: Stage) -> None:
        stage.fake.gate.clear()
        asking = stage.tasks.create_task(stage.node.latest())
        await until(lambda: bool(stage.fake.asked))
        stage.clock.ahead_s += TIMEOUT_S
        stage.fake.gate.set()
        latest = await asking
        assert latest.status is None
        assert latest.why == "the node process does not answer within 1 s"
        assert (await stage.node.latest()).status

    play(tmp_path, story)


def test_requests_to_a_dead_node_are_rate_limited_too(tmp_path: Path) -> None:
    """It refuses immediately, so there must be a limit."""

    async def story(stage: Stage) -> None:
        stage.fake.stop()
        begin = clock.boot_s()
        for _ in range(1000):
            latest = await stage.node.latest()
            assert latest.why == "the node process does not answer: No such file or directory"
        assert stage.node.status_requests <= 1 + (clock.boot_s() - begin) / FRESH_S

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("reply", "why"),
    [
        (b"", "closed before a full answer"),
        (b"7\x00\x00\x00", "closed before a full answer"),
        (b"7\xff\xff\xff\xff", "-1 bytes"),
        (b"7\x00\x00\x00\x01x", "not JSON"),
        (pack_reply("6", {"MESSAGE": "too many clients"}), "it refused: too many clients"),
        (pack_reply("6", {}), "it refused: no reason"),
        (pack_reply("7", {"schema": 9}), "its status has schema 9, not 1"),
    ],
)
def test_an_invalid_status_is_reported_with_the_reason(
    tmp_path: Path, reply: bytes, why: str
) -> None:
    """The body of the 503 contains the reason."""

    async def story(stage: Stage) -> None:
        stage.fake.reply = reply
        latest = await stage.node.latest()
        assert latest.status is None
        assert why in latest.why

    play(tmp_path, story)


def test_a_slow_reply_times_out(tmp_path: Path) -> None:
    """The second is for the whole answer, not for each byte."""
    is_closed = asyncio.Event()

    async def trickle(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for byte in pack_reply("7", samples.body()):
            writer.write(bytes([byte]))
            await asyncio.sleep(0.05)
            if writer.is_closing():
                break
        await closed(writer)
        is_closed.set()

    async def story(stage: Stage) -> None:
        stage.fake.stop()
        server = await asyncio.start_unix_server(trickle, tmp_path / "node.sock")
        begin = clock.boot_s()
        assert "within 1 s" in (await stage.node.latest()).why
        assert clock.boot_s() - begin < 10
        await is_closed.wait()
        server.close()

    play(tmp_path, story)


@pytest.mark.parametrize("key", [None, "secret"])
def test_the_request_includes_the_configured_key(tmp_path: Path, key: str | None) -> None:
    """The node may require a key from every client."""

    async def story(stage: Stage) -> None:
        await stage.node.latest()
        wanted = {"verb": "status"} | ({} if key is None else {"IPCAuthKey": key})
        assert [json.loads(asked) for asked in stage.fake.asked] == [wanted]

    play(tmp_path, story, key)
