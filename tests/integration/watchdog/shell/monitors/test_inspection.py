"""Only lasting failures of new connections are published, and a drill's tests are bounded."""

import asyncio
import errno
from functools import partial

import pytest

from tests.integration.disks import FakeInbox
from watchdog.shell.monitors import inspection
from watchdog.shell.monitors.inspection import InspectionMonitor
from watchdog.shell.transport import sockets


@pytest.mark.parametrize(
    ("attempts", "dies", "is_reported"),
    [("---", False, True), ("--+", False, False), ("---", True, False)],
)
def test_a_port_is_closed_if_every_attempt_fails_while_the_peer_is_heard(
    attempts, dies, is_reported, monkeypatch
) -> None:
    monkeypatch.setattr(inspection, "RETRY_S", 0)
    inbox, left = FakeInbox(), [*attempts]

    async def is_closed(_):
        return left.pop(0) == "-"

    monitor = InspectionMonitor(inbox, lambda: [] if dies and not left else ["b"], is_closed)
    asyncio.run(monitor.test_connections())
    assert bool(inbox.events) is is_reported


def test_a_hung_test_does_not_hide_the_result_of_another(monkeypatch) -> None:
    monkeypatch.setattr(inspection, "RETEST_S", 0.05)

    async def server():
        return {"is_complete": True, "objection": "no key"}

    retest = InspectionMonitor(FakeInbox(), list, None).retest(partial(asyncio.sleep, 600), server)
    assert asyncio.run(retest) == {"is_complete": False, "objection": "no key"}


def test_the_first_of_too_many_faults_is_published_until_the_repair() -> None:
    inbox = FakeInbox()
    monitor = InspectionMonitor(inbox, list, None)
    monitor.programs_inspected([{"option": "hooks.x", "error": "e" * 999, "repair": "r" * 999}] * 8)
    monitor.programs_inspected([])
    assert [event.value.count(b"hooks.x") for event in inbox.events] == [1, 0]


def test_a_server_whose_test_hangs_must_not_be_stopped(monkeypatch) -> None:
    monkeypatch.setattr(inspection, "RETEST_S", 0.05)
    hang = partial(asyncio.sleep, 600)
    result = asyncio.run(InspectionMonitor(FakeInbox(), list, None).retest(hang, hang))
    assert "cannot tell" in result["objection"]


@pytest.mark.parametrize(
    "name", ["ECONNREFUSED", "ETIMEDOUT", "EHOSTUNREACH", "EMFILE", "ENOBUFS", "EADDRINUSE"]
)
def test_a_local_shortage_is_not_a_closed_port(monkeypatch, name) -> None:
    async def fail(*_):
        raise OSError(getattr(errno, name), name)

    monkeypatch.setattr(asyncio.SelectorEventLoop, "sock_connect", fail)
    is_closed = asyncio.run(sockets.is_closed(sockets.Route("127.0.0.1", "127.0.0.1", 0)))
    assert is_closed is (name not in ("EMFILE", "ENOBUFS", "EADDRINUSE"))


@pytest.mark.parametrize("is_complete", [False, True])
def test_a_retest_is_complete_only_if_that_of_the_server_is(is_complete) -> None:
    result = {"is_complete": is_complete, "objection": ""}
    tests = partial(asyncio.sleep, 0, True), partial(asyncio.sleep, 0, result)
    assert asyncio.run(InspectionMonitor(FakeInbox(), list, None).retest(*tests)) == result
