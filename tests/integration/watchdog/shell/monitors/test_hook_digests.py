"""The contents of the hooks are read again and again, and compared."""

import asyncio
from pathlib import Path

from tests.integration.watchdog.shell.support import wait_for_event
from watchdog.core.events import HooksSeen
from watchdog.shell.inbox import Inbox
from watchdog.shell.monitors import hook_digests
from watchdog.shell.monitors.hook_digests import HookDigests


def test_a_change_of_a_hook_is_reported_once(tmp_path: Path, monkeypatch) -> None:
    """When the operator has copied the file, the difference ends without a restart."""
    monkeypatch.setattr(hook_digests, "POLL_S", 0.01)
    hook = tmp_path / "up"
    hook.write_text("#!/bin/sh\n")
    inbox = Inbox()

    async def next_event() -> HooksSeen:
        async with asyncio.timeout(20):
            while (event := inbox.take()) is None:
                await wait_for_event(inbox, 1)
        assert isinstance(event, HooksSeen)
        return event

    async def story() -> None:
        digests = HookDigests({"escalation": (str(hook),)}, {}, inbox)
        async with asyncio.TaskGroup() as group:
            task = group.create_task(digests.run())
            first = await next_event()
            assert [name for name, _ in first.marks] == ["hook.escalation"]
            await asyncio.sleep(0.1)
            assert inbox.take() is None
            hook.write_text("#!/bin/sh\nexit 1\n")
            assert await next_event() != first
            task.cancel()

    asyncio.run(story())


def test_an_unreadable_hook_keeps_the_digest_of_the_start(tmp_path: Path) -> None:
    """Only root can read a hook with a password in it."""
    hooks = {"escalation": (str(tmp_path / "none"),), "state_change": ("/bin/true",)}
    digests = HookDigests(hooks, {"escalation": b"12345678"}, Inbox())
    assert digests.poll() == HooksSeen((("hook.escalation", b"12345678"),))
