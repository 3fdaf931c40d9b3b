"""Which outcome answers a request for a reload, and what `status` keeps of it."""

import asyncio
from typing import Any

import pytest

from ipc.messages import Client, Reload, bad
from tests.integration.lifecheck_node import FakeLog
from tests.unit.watchdog.core.support import hello
from tests.unit.watchdog.shell import samples
from watchdog.core.events import HooksSeen, MessageReceived
from watchdog.shell.handlers import reload
from watchdog.shell.handlers.reload import EARLIER, ReloadHandler
from watchdog.timing import clock

ROOT = Client(1, 0, 0)


class FakeFeed:
    """Counts the requests."""

    asked = 0

    def notify(self, kind: int, number: int) -> None:
        self.asked += 1


def failed(fault: str, **changes: Any) -> dict[str, Any]:
    """The outcome of a reload that begins now."""
    lists = {"faults": [fault], "changes": [], "restart": [], "warnings": []}
    lists["public_faults"] = [fault]
    head = {"at": "", "by": "SIGHUP", "ok": False, "code": 2, "dry_run": False}
    return head | lists | {"began_ns": clock.now().boot_ns} | changes


def test_a_reload_that_began_earlier_does_not_answer_the_request() -> None:
    """It may have read the old file. A dry run does not answer it either, and is not kept."""
    feed = FakeFeed()
    handler = ReloadHandler(feed, samples.plan, samples.core_status, FakeLog())

    async def story() -> Any:
        loop = asyncio.get_running_loop()
        loop.call_soon(feed.on_outcome, failed("early", began_ns=0))
        loop.call_soon(lambda: feed.on_outcome(failed("dry", dry_run=True)))
        loop.call_soon(lambda: feed.on_outcome(failed("ours")))
        loop.call_soon(lambda: feed.on_outcome(failed("dry", dry_run=True)))
        return await handler.ask(ROOT, Reload())

    assert asyncio.run(story()).body["faults"] == ["ours"]
    (warning,) = handler.warnings()
    assert warning.cause.endswith(": ours")


def test_a_request_for_another_node_or_file_starts_nothing() -> None:
    """Several daemons may run on one machine."""
    feed = FakeFeed()
    handler = ReloadHandler(feed, samples.plan, samples.core_status, FakeLog())
    assert asyncio.run(handler.ask(ROOT, Reload(node="beta"))) == bad(
        "this daemon is alpha, not beta"
    )
    assert "ok" not in asyncio.run(handler.ask(ROOT, Reload(file="/other"))).body
    assert feed.asked == 0


def test_under_an_earlier_guardian_the_request_is_refused() -> None:
    """After an upgrade of the package it starts new node processes, but gives them no feed."""
    handler = ReloadHandler(None, samples.plan, samples.core_status, FakeLog())
    assert asyncio.run(handler.ask(ROOT, Reload())) == bad(EARLIER)


def test_configurations_are_compared_after_a_change_and_until_all_peers_are_back(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(reload, "POLL_S", 0)
    row = {"name": "beta", "reachable": True, "digests": {"vip": b"1"}, "config_differs": []}
    log, readings = FakeLog(), []

    def core() -> Any:
        readings.append(row)
        return {"nodes": [row]}

    handler = ReloadHandler(None, samples.plan, core, log)
    received = MessageReceived("beta", b"", hello())

    async def comparisons_after(event: Any) -> int:
        readings.clear()
        handler.observe(event)
        for _ in range(5):
            await asyncio.sleep(0)
        return len(readings)

    async def story() -> None:
        async with asyncio.TaskGroup() as tasks:
            task = tasks.create_task(handler.run())
            assert await comparisons_after(received) == 1
            assert await comparisons_after(received) == 0
            assert await comparisons_after(MessageReceived("beta", b"", hello(seq=9))) == 1
            assert await comparisons_after(received) == 1
            row.update(reachable=False, config_differs=["vip"])
            assert await comparisons_after(HooksSeen(())) > 1
            row.update(reachable=True)
            assert await comparisons_after(received) == 1
            task.cancel()

    asyncio.run(story())
    assert log.lines == [("config_differs", {"peer": "beta", "tables": "vip"})]


@pytest.mark.parametrize("is_ok", [True, False])
def test_a_reload_lists_the_overrides_that_it_ends(is_ok) -> None:
    feed, checks = (
        FakeFeed(),
        [{"name": "web", "changed": "fails=9"}, {"name": "db", "changed": ""}],
    )
    handler = ReloadHandler(feed, samples.plan, samples.core_status, FakeLog(), checks.copy)

    async def story() -> Any:
        loop = asyncio.get_running_loop()
        loop.call_soon(checks.clear)
        loop.call_soon(lambda: feed.on_outcome(failed("", ok=is_ok, members=[])))
        return await handler.ask(ROOT, Reload())

    notices = [text for text in asyncio.run(story()).body["notices"] if "override" in text]
    assert ["web (fails=9)" in text for text in notices] == [True] * is_ok
