"""Waits for the events that a part of the node process reports."""

import asyncio
import contextlib

from watchdog.shell.inbox import Inbox


async def wait_for_event(inbox: Inbox, timeout_s: float) -> None:
    """Return once an event is queued, or after the timeout."""
    queued = asyncio.Event()
    inbox.listen(queued.set)
    inbox.notify()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await queued.wait()
