"""Runs one probe periodically, starting immediately. Runs have a timeout and never overlap.

A run that times out is cancelled and counts as failed. If the cancelled run is still active 0.25 s
later, the probe keeps failing and is not started again until that run finishes. Each outcome is
passed to a callback, which returns the time until the next run.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from lifecheck.probes import POSTPONED, Probe, ProbeOutcome
from watchdog.log.writer import LogWriter

POSTPONED_MS: Final = 100
CANCEL_GRACE_S: Final = 0.25
"""Time allowed for a cancelled run to close its sockets and kill its processes."""

TakeOutcome = Callable[[ProbeOutcome], int]
"""Callback for a probe outcome; returns the interval in ms from that run's start to the next."""


class ProbeSchedule:
    def __init__(
        self, name: str, probe: Probe, timeout_ms: int, take: TakeOutcome, log: LogWriter
    ) -> None:
        self.timeout_ms = timeout_ms
        self.abandoned = 0
        """Number of runs so far that did not finish when cancelled."""
        self._name = name
        self._probe = probe
        self.take = take
        self._log = log
        self._is_held = False
        self._is_dropped = False
        """True if the outcome of the current run must be ignored."""
        self._wake = asyncio.Event()
        self._run: asyncio.Task[ProbeOutcome] | None = None

    def hold(self) -> None:
        """Suspend the probe; a run in progress is cancelled and its outcome ignored."""
        self._is_held = self._is_dropped = True
        self._wake.clear()
        if self._run is not None:
            self._run.cancel()

    def wake(self) -> None:
        """Resume the probe and run it now, or again right after the current run."""
        self._is_held = False
        self._wake.set()

    async def serve(self, group: asyncio.TaskGroup) -> None:
        """Run the probe until cancelled; each run is a task of `group`."""
        loop = asyncio.get_running_loop()
        try:
            while True:
                while self._is_held:
                    await self._wake.wait()
                self._wake.clear()
                started_s = loop.time()
                pause_ms = await self._run_once(group)
                if pause_ms is not None:
                    await self._sleep(started_s + pause_ms / 1000 - loop.time())
        finally:
            self._probe.close()

    async def _run_once(self, group: asyncio.TaskGroup) -> int | None:
        self._is_dropped = False
        run = self._run = group.create_task(self._probe.run())
        await asyncio.wait((run,), timeout=self.timeout_ms / 1000)
        if not run.done():
            # Read `doing` first, because cancelling the run resets it.
            what = f"timed out after {self.timeout_ms} ms: {self._probe.doing}"
            run.cancel()
            await asyncio.wait((run,), timeout=CANCEL_GRACE_S)
            outcome = ProbeOutcome(ok=False, detail=what)
            if not run.done():
                await self._wait_for_stuck_run(run, what)
        elif run.cancelled():
            outcome = ProbeOutcome(ok=False, detail="the run was cancelled")
        else:
            outcome = run.result()
        self._run = None
        if self._is_dropped:
            return None
        return POSTPONED_MS if outcome is POSTPONED else self.take(outcome)

    async def _wait_for_stuck_run(self, run: asyncio.Task[ProbeOutcome], what: str) -> None:
        self.abandoned += 1
        self._log.error("probe_stuck", probe=self._name, why=what)
        while not run.done():
            pause_ms = 1000
            if not self._is_dropped:
                pause_ms = self.take(ProbeOutcome(ok=False, detail=f"cannot be cancelled; {what}"))
            await asyncio.wait((run,), timeout=pause_ms / 1000)
        self._log.info("probe_freed", probe=self._name)

    async def _sleep(self, seconds: float) -> None:
        try:
            async with asyncio.timeout(max(0.0, seconds)):
                await self._wake.wait()
        except TimeoutError:
            return
