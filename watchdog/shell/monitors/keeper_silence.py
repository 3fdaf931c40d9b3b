"""Samples the processes of the PostgreSQL server every second while its keeper is silent.

That needs neither a disk nor a login. A process that `/proc` hides counts as running. Changes of
the configuration files arrive through inotify; see `watchdog.resources.postgresql.settings_watch`.

Only the keeper can tell a harmless change from one that lets commits return early. So it is asked
after each one, and the peers learn of the doubt as soon as it fails to answer. To tell them without
asking would let any edit, including the keeper's own, block the failover from a healthy node.
"""

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable
from typing import Final

from watchdog.core.events import Event, KeeperHeard, KeeperSilent, SettingsDoubted
from watchdog.system import activity
from watchdog.timing import clock

FIRST_SAMPLE_S: Final = 3
"""An idle keeper sends its status every 2 s."""
PROCESSES_MAX: Final = 64
"""This process also renews the lease. The oldest children include those that write WAL and data."""
EVENTS_SIZE: Final = 1 << 16
ANSWER_S: Final = 0.25
"""The time limit of a request to the keeper, and the pause before the next."""
ANSWERS: Final = 4
"""A keeper that has answered for this long has polled the server, even if it cannot verify it."""
AskKeeper = Callable[[str, dict[str, object]], Awaitable[object | None]]


class KeeperSilence:
    def __init__(self, hung_ms: int, put: Callable[[Event], None]) -> None:
        self._hung_ms = hung_ms
        self._put = put
        self._postmaster = 0
        self._silent_s = 0
        self._timer: asyncio.TimerHandle | None = None
        self.inotify_fd: int | None = None
        self._may_be_unverified = asyncio.Event()
        self._was_heard = asyncio.Event()
        self.verified_ms = 0
        """See `ResourceReport.verified_ms`."""
        self._changed_ms = clock.now_ms()  # an earlier process may have consumed an event
        self._is_listening = False
        self.is_keeper_old = False
        """Up to 0.5.0, a keeper reports no pid and ignores `verify`, so it is not watched."""

    def heard(self, postmaster: int = 0) -> None:
        """Note a message from the keeper, and the pid of the postmaster if it names one."""
        self._postmaster = postmaster or (0 if self.is_keeper_old else self._postmaster)
        self._was_heard.set()
        if self.inotify_fd is not None and not self._is_listening:
            self._is_listening = True
            asyncio.get_running_loop().add_reader(self.inotify_fd, self._read_changes)
        if self._silent_s:
            self._silent_s = 0
            self._put(KeeperHeard())
        if self._timer is not None:
            self._timer.cancel()
        if self._postmaster:
            self._timer = asyncio.get_running_loop().call_later(FIRST_SAMPLE_S, self._sample)

    def _read_changes(self) -> None:
        """Every event counts, including the overflow of the queue and the loss of a watch."""
        if self.inotify_fd is not None:
            with contextlib.suppress(BlockingIOError):
                os.read(self.inotify_fd, EVENTS_SIZE)
                self._changed_ms = clock.now_ms()
                self._may_be_unverified.set()

    @property
    def _is_verified(self) -> bool:
        return self._changed_ms < self.verified_ms

    async def request_verifications(self, ask: AskKeeper) -> None:
        while await self._may_be_unverified.wait():
            self._may_be_unverified.clear()
            answers, is_in_doubt = 0, False
            while answers < ANSWERS and not (self._is_verified or self.is_keeper_old):
                self._was_heard.clear()
                if await self._does_answer(ask):
                    answers += 1
                    await asyncio.sleep(ANSWER_S)
                else:
                    answers, is_in_doubt = 0, True
                    self._put(SettingsDoubted(is_in_doubt=True))
                    await self._was_heard.wait()
            if is_in_doubt:
                self._put(SettingsDoubted(is_in_doubt=False))

    async def _does_answer(self, ask: AskKeeper) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_S):
                return await ask("verify", {"changed_ms": self._changed_ms}) is not None
        return False

    def _sample(self) -> None:
        self._silent_s = max(FIRST_SAMPLE_S, self._silent_s + 1)
        processes = inspect(self._postmaster)
        self._read_changes()  # afterwards, so that no change before an exit is missed
        self._may_be_unverified.set()
        self._put(KeeperSilent(self._silent_s, self._hung_ms, *processes, not self._is_verified))
        self._timer = asyncio.get_running_loop().call_later(1, self._sample)


def inspect(postmaster: int) -> tuple[bool, tuple[tuple[int, int], ...]]:
    """Return `has_exited` and `blocked` of a `KeeperSilent`."""
    try:
        os.kill(postmaster, 0)
    except ProcessLookupError:
        return True, ()
    except PermissionError:
        """It exists, and belongs to another user."""
    found = activity.sample(postmaster, PROCESSES_MAX)
    # A server keeps working while an operator has stopped one backend, or is debugging it.
    blocked = (
        (pid, one.switches)
        for pid, one in found.items()
        if one.state == "D" or (pid == postmaster and one.state in activity.BLOCKED)
    )
    return postmaster in found and found[postmaster].state == "Z", tuple(blocked)
