"""Periodically hashes the hook files, so that nodes can detect differences between them.

A hook may be on a hung disk, so the files are read in a thread, and at most one such thread runs.
For a hook that only root can read, the digest from daemon start-up is used.
"""

import asyncio
import contextlib
import threading
from collections.abc import Mapping
from typing import Final

from watchdog.core.events import HooksSeen
from watchdog.plan.model import Plan
from watchdog.shell.inbox import Inbox
from watchdog.system import executables

POLL_S: Final = 30.0
HOOK: Final = "hook."
"""The name prefix that distinguishes a hook's digest from the digests of configuration tables."""


def hooks_of(plan: Plan) -> dict[str, tuple[str, ...]]:
    """Return the command of each hook that this node may run (only `state_change` on a witness)."""
    hooks = {"state_change": plan.hooks.state_change}
    if not plan.node.is_witness:
        hooks["escalation"] = plan.hooks.escalation
        hooks["de_escalation"] = plan.hooks.de_escalation
    return {name: argv for name, argv in hooks.items() if argv}


class HookDigests:
    """Reports changes of the hook files to the core. `initial` has their digests at start-up."""

    def __init__(
        self, hooks: Mapping[str, tuple[str, ...]], initial: Mapping[str, bytes], inbox: Inbox
    ) -> None:
        self._hooks = hooks
        self._initial = initial
        self._inbox = inbox
        self._last: HooksSeen | None = None
        self._changed = asyncio.Event()

    def change(self, hooks: Mapping[str, tuple[str, ...]], initial: Mapping[str, bytes]) -> None:
        self._hooks, self._initial = hooks, initial
        self._publish(HooksSeen(tuple((HOOK + n, initial[n]) for n in hooks if initial.get(n))))
        self._changed.set()

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        thread: threading.Thread | None = None
        while True:
            while not self._hooks:
                self._changed.clear()
                await self._changed.wait()
            if thread is None or not thread.is_alive():
                thread = threading.Thread(
                    target=self._work, args=(loop,), name="hooks", daemon=True
                )
                with contextlib.suppress(RuntimeError):  # at the task limit, skip this poll
                    thread.start()
            await asyncio.sleep(POLL_S)

    def poll(self) -> HooksSeen:
        """Read the hook files and return their digests. This may block."""
        seen = {
            name: executables.mark(argv) or self._initial.get(name, b"")
            for name, argv in self._hooks.items()
        }
        return HooksSeen(tuple((HOOK + name, mark) for name, mark in seen.items() if mark))

    def _work(self, loop: asyncio.AbstractEventLoop) -> None:
        seen = self.poll()
        # The loop may have been closed while this thread waited for a slow disk.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(self._publish, seen)

    def _publish(self, seen: HooksSeen) -> None:
        if seen != self._last:
            self._last = seen
            self._inbox.put_local(seen)
