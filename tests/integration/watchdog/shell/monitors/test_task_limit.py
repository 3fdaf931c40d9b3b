"""A hook that uses up the service's TasksMax must not end the node process through a monitor."""

import asyncio
import threading

import pytest

from tests.integration.watchdog.shell.support import wait_for_event
from watchdog.core.events import SelfTested
from watchdog.shell.inbox import Inbox
from watchdog.shell.monitors import hook_digests, self_test


@pytest.fixture
def refused(monkeypatch):
    """Make the first start of a thread fail, and return the names of the refused threads."""
    names, start = [], threading.Thread.start

    def start_unless_first(thread) -> None:
        if not names:
            names.append(thread.name)
            raise RuntimeError("can't start new thread")
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", start_unless_first)
    return names


async def first_result(monitor, inbox):
    async with asyncio.timeout(120), asyncio.TaskGroup() as group:
        task = group.create_task(monitor.run())
        while (event := inbox.take()) in (None, SelfTested(())):
            await wait_for_event(inbox, 1)
        task.cancel()
    return event


def test_the_disk_is_tested_once_a_thread_can_be_started(tmp_path, monkeypatch, refused) -> None:
    monkeypatch.setattr(self_test, "PERIOD_S", 0.01)
    inbox = Inbox()
    monitor = self_test.SelfTest(
        tmp_path, inbox, is_coordinator=lambda: True, overdue_managers=list
    )
    event = asyncio.run(first_result(monitor, inbox))
    assert refused == ["self-test"]
    assert [code for code, _ in event.findings] == ["state_file_unusable"]


def test_the_hooks_are_read_once_a_thread_can_be_started(tmp_path, monkeypatch, refused) -> None:
    monkeypatch.setattr(hook_digests, "POLL_S", 0.01)
    inbox, hook = Inbox(), tmp_path / "up"
    hook.write_text("#!/bin/sh\n")
    monitor = hook_digests.HookDigests({"escalation": (str(hook),)}, {}, inbox)
    event = asyncio.run(first_result(monitor, inbox))
    assert refused == ["hooks"]
    assert [name for name, _ in event.marks] == ["hook.escalation"]
