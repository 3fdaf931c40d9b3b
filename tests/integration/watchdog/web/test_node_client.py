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


class ClientFixture:
    """A node, and the object that asks it."""

    def __init__(self, path: Path, tasks: asyncio.TaskGroup, key: str | None) -> None:
        self.fake = FakeNode(path)
        self.tasks = tasks
        self.clock = Clock()
        self.node = NodeClient(path, key, tasks, self.clock.now_s)


def run_scenario(
    folder: Path, scenario: Callable[[ClientFixture], Awaitable[None]], key: str | None = None
) -> None:
    """Run `scenario` with a node that answers."""

    async def run() -> None:
        async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
            fixture = ClientFixture(folder / "node.sock", tasks, key)
            await fixture.fake.start()
            try:
                await scenario(fixture)
            finally:
                fixture.fake.stop()

    asyncio.run(run())


def test_the_limits_match_the_documentation() -> None:
    """docs/reference/http.md says how old an answer can be. Load balancers are configured by it."""
    assert (FRESH_S, TIMEOUT_S) == (0.1, 1.0)


def test_concurrent_clients_share_one_request(tmp_path: Path, monkeypatch) -> None:
    """All requests that come during a question, or shortly after it, get the same answer."""
    monkeypatch.setattr("watchdog.web.node_client.FRESH_S", 60)
    monkeypatch.setattr("watchdog.web.node_client.TIMEOUT_S", 60)

    async def scenario(fixture: ClientFixture) -> None:
        looks = await asyncio.gather(*(fixture.node.latest() for _ in range(1000)))
        assert {latest.status["local"] for latest in looks if latest.status} == {"alpha"}
        await fixture.node.latest()
        assert len(fixture.fake.asked) == fixture.node.status_requests == 1

    run_scenario(tmp_path, scenario)


def test_at_most_ten_requests_are_sent_per_second(tmp_path: Path) -> None:
    """A new request is only asked when the last answer is 100 ms old."""

    async def scenario(fixture: ClientFixture) -> None:
        begin, looks = clock.boot_s(), set()
        while (passed := clock.boot_s() - begin) < 0.5:
            looks.add((await fixture.node.latest()).asked_s)
            await asyncio.sleep(0)
        assert 1 < len(looks) == len(fixture.fake.asked) <= 1 + passed / FRESH_S

    run_scenario(tmp_path, scenario)


def test_an_expired_reply_is_not_reused(tmp_path: Path) -> None:
    """Older ones are replaced by a new request."""

    async def scenario(fixture: ClientFixture) -> None:
        before = await fixture.node.latest()
        fixture.fake.detail(samples.body(state="STANDBY"))
        fixture.clock.ahead_s += FRESH_S
        after = await fixture.node.latest()
        assert before.status
        assert after.status
        assert (before.status["state"], after.status["state"]) == ("COORDINATOR", "STANDBY")

    run_scenario(tmp_path, scenario)


def test_a_reply_delayed_by_a_stall_is_discarded(tmp_path: Path) -> None:
    """This process was stopped, or the machine suspended, before it could read the answer."""

    async def scenario(fixture: ClientFixture) -> None:
        fixture.fake.gate.clear()
        asking = fixture.tasks.create_task(fixture.node.latest())
        await until(lambda: bool(fixture.fake.asked))
        fixture.clock.ahead_s += TIMEOUT_S
        fixture.fake.gate.set()
        latest = await asking
        assert latest.status is None
        assert latest.why == "the node process does not answer within 1 s"
        assert (await fixture.node.latest()).status

    run_scenario(tmp_path, scenario)


def test_requests_to_a_dead_node_are_rate_limited_too(tmp_path: Path) -> None:
    """It refuses immediately, so there must be a limit."""

    async def scenario(fixture: ClientFixture) -> None:
        fixture.fake.stop()
        begin = clock.boot_s()
        for _ in range(1000):
            latest = await fixture.node.latest()
            assert latest.why == "the node process does not answer: No such file or directory"
        assert fixture.node.status_requests <= 1 + (clock.boot_s() - begin) / FRESH_S

    run_scenario(tmp_path, scenario)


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

    async def scenario(fixture: ClientFixture) -> None:
        fixture.fake.reply = reply
        latest = await fixture.node.latest()
        assert latest.status is None
        assert why in latest.why

    run_scenario(tmp_path, scenario)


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

    async def scenario(fixture: ClientFixture) -> None:
        fixture.fake.stop()
        server = await asyncio.start_unix_server(trickle, tmp_path / "node.sock")
        begin = clock.boot_s()
        assert "within 1 s" in (await fixture.node.latest()).why
        assert clock.boot_s() - begin < 10
        await is_closed.wait()
        server.close()

    run_scenario(tmp_path, scenario)


@pytest.mark.parametrize("key", [None, "secret"])
def test_the_request_includes_the_configured_key(tmp_path: Path, key: str | None) -> None:
    """The node may require a key from every client."""

    async def scenario(fixture: ClientFixture) -> None:
        await fixture.node.latest()
        wanted = {"verb": "status"} | ({} if key is None else {"IPCAuthKey": key})
        assert [json.loads(asked) for asked in fixture.fake.asked] == [wanted]

    run_scenario(tmp_path, scenario, key)
