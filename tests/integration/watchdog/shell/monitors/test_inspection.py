"""Only lasting failures of new connections are published, and a drill's tests are bounded."""

import asyncio
from functools import partial

import pytest

from tests.integration.disks import FakeInbox
from watchdog.shell.monitors import inspection
from watchdog.shell.monitors.inspection import InspectionMonitor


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
        return "no key"

    retest = InspectionMonitor(FakeInbox(), list, None).retest(partial(asyncio.sleep, 600), server)
    assert asyncio.run(retest) == {"is_complete": False, "objection": "no key"}


def test_the_first_of_too_many_faults_is_published_until_the_repair() -> None:
    inbox = FakeInbox()
    monitor = InspectionMonitor(inbox, list, None)
    monitor.programs_inspected([{"option": "hooks.x", "error": "e" * 999, "repair": "r" * 999}] * 8)
    monitor.programs_inspected([])
    assert [event.value.count(b"hooks.x") for event in inbox.events] == [1, 0]
