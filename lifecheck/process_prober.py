"""A process probe: turns the counts of the process watch into outcomes of its check.

It does not run at intervals: when the watch calls back, the outcome is judged in the same call.
A timer is set only if the result needs time: missing processes that may come back (`absent_for`),
or a verdict that needs more than one outcome (`fails`, `rises`, `start_delay`).
"""

import asyncio
from collections.abc import Callable
from typing import Protocol

from lifecheck.check import CheckState
from lifecheck.probes import ProbeOutcome
from lifecheck.process_count import ProcessCountRule
from watchdog.timing import clock


class ProcessCounts(Protocol):
    """Counts of the processes of one rule (lifecheck/processes/watch.py)."""

    @property
    def alive(self) -> int:
        """Number of matching processes that exist."""

    @property
    def exiting(self) -> int:
        """Number of those that have begun to exit."""

    @property
    def detail(self) -> str:
        """What was found, in one line."""


class ProcessProber:
    """One process probe of one check."""

    def __init__(
        self,
        check: CheckState,
        index: int,
        counts: Callable[[], ProcessCounts | None],
        take: Callable[[ProbeOutcome], int],
    ) -> None:
        options = check.plan.probes[index].options
        self._check = check
        self._detector = check.detectors[index]
        self.counts = counts
        self.take = take
        self._presence = ProcessCountRule(options["min_count"], options["absent_for_ms"])
        self._timer: asyncio.TimerHandle | None = None

    def look(self) -> None:
        """Judge the current counts.

        Does nothing while held or before the first look of the watch.
        """
        self.hold()
        if not self._check.is_counting or (seen := self.counts()) is None:
            return
        now_ms = clock.now_ms()
        # A restart must wait until the old process has ended: it may still hold its port.
        counts_exiting = self._check.plan.on_fail.kind != "restart"
        judgement = self._presence.judge(now_ms, seen.alive, seen.exiting if counts_exiting else 0)
        if judgement.ok is not None:
            pause_ms = self.take(ProbeOutcome(judgement.ok, seen.detail))
            # The outcome may have led to a restart; then this probe is held and needs no timer.
            if not self._detector.is_settled and self._check.is_counting:
                self._look_again(pause_ms)
        elif judgement.due_ms is not None:
            self._detector.record_missing(judgement.due_ms, seen.detail)
            self._look_again(judgement.due_ms - now_ms)

    def hold(self) -> None:
        """Cancel the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _look_again(self, pause_ms: int) -> None:
        self._timer = asyncio.get_running_loop().call_later(pause_ms / 1000, self.look)
