"""Probe `process`: turns the number of matching processes into results for a health check.

The probe is event-driven: it runs in the process monitor's callback whenever a count changes. It
sets a timer in only two cases: while missing processes may still return (`absent_for`), and while
the verdict needs more outcomes (`fails`, `rises`, `start_delay`).
"""

import asyncio
from collections.abc import Callable
from typing import Protocol

from lifecheck.check import CheckState
from lifecheck.probes import ProbeOutcome
from lifecheck.process_count import ProcessCountRule
from watchdog.timing import clock


class ProcessCounts(Protocol):
    """The numbers of existing and exiting processes that match one process check."""

    @property
    def alive(self) -> int:
        """Number of matching processes that exist."""

    @property
    def exiting(self) -> int:
        """Number of matching processes that have begun to exit."""

    @property
    def detail(self) -> str:
        """A one-line description of the processes found or missing."""


class ProcessProber:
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
        self._rule = ProcessCountRule(options["min_count"], options["absent_for_ms"])
        self._timer: asyncio.TimerHandle | None = None

    def evaluate(self) -> None:
        """Evaluate the current process counts and record the outcome.

        Does nothing while the check is inactive or restarting, or before the first scan of /proc.
        """
        self.hold()
        if not self._check.is_counting or (counts := self.counts()) is None:
            return
        now_ms = clock.now_ms()
        # A restart must wait until the old process has exited, because it may still hold its port.
        counts_exiting = self._check.plan.on_fail.kind != "restart"
        result = self._rule.evaluate(now_ms, counts.alive, counts.exiting if counts_exiting else 0)
        if result.ok is not None:
            pause_ms = self.take(ProbeOutcome(result.ok, counts.detail))
            # The outcome may have triggered a restart, which suspends this probe.
            if not self._detector.is_settled and self._check.is_counting:
                self._evaluate_later(pause_ms)
        elif result.due_ms is not None:
            self._detector.record_missing(result.due_ms, counts.detail)
            self._evaluate_later(result.due_ms - now_ms)

    def hold(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _evaluate_later(self, pause_ms: int) -> None:
        self._timer = asyncio.get_running_loop().call_later(pause_ms / 1000, self.evaluate)
