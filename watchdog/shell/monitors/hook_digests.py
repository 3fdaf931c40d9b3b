"""Reads the hook files now and then, because they should be the same on every node.

A file may be on a disk that hangs, so the reading is done in a thread, one at a time. A hook that
only root can read is compared as it was at the start of the daemon.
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

LOOK_S: Final = 30.0
HOOK: Final = "hook."
"""Prefix of a hook's name among the digests of the configuration."""


def hooks_of(plan: Plan) -> dict[str, tuple[str, ...]]:
    """The command of each hook that this node may run. On a witness that is only `state_change`."""
    hooks = {"state_change": plan.hooks.state_change}
    if not plan.node.is_witness:
        hooks["escalation"] = plan.hooks.escalation
        hooks["de_escalation"] = plan.hooks.de_escalation
    return {name: argv for name, argv in hooks.items() if argv}


class HookDigests:
    """Puts HooksSeen into the inbox at each change. `given`: the digests read at the start."""

    def __init__(
        self, hooks: Mapping[str, tuple[str, ...]], given: Mapping[str, bytes], inbox: Inbox
    ) -> None:
        self._hooks = hooks
        self._given = given
        self._inbox = inbox
        self._last: HooksSeen | None = None
        self._changed = asyncio.Event()

    def change(self, hooks: Mapping[str, tuple[str, ...]], given: Mapping[str, bytes]) -> None:
        """Go on with the hooks of a reload, whose digests were read just now."""
        self._hooks, self._given = hooks, given
        self._seen(HooksSeen(tuple((HOOK + n, given[n]) for n in hooks if given.get(n))))
        self._changed.set()

    async def run(self) -> None:
        """Read the files every LOOK_S until cancelled."""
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
                thread.start()
            await asyncio.sleep(LOOK_S)

    def look(self) -> HooksSeen:
        """The present digests of the hooks."""
        seen = {
            name: executables.mark(argv) or self._given.get(name, b"")
            for name, argv in self._hooks.items()
        }
        return HooksSeen(tuple((HOOK + name, mark) for name, mark in seen.items() if mark))

    def _work(self, loop: asyncio.AbstractEventLoop) -> None:
        seen = self.look()
        with contextlib.suppress(
            RuntimeError
        ):  # the loop was closed while this thread waited for a disk
            loop.call_soon_threadsafe(self._seen, seen)

    def _seen(self, seen: HooksSeen) -> None:
        if seen != self._last:
            self._last = seen
            self._inbox.put_local(seen)
