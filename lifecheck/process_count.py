"""Turns the number of running processes into the outcome of a process probe. No I/O.

Processes that have begun to exit do not count. With `absent_for`, missing processes are a failure
only after that grace period, so that a supervisor can restart them.
"""

from typing import NamedTuple


class ProcessCountOutcome(NamedTuple):
    """Whether enough processes run; `ok` is None while a shortfall is tolerated, until `due_ms`."""

    ok: bool | None
    due_ms: int | None


class ProcessCountRule:
    """Requires `min_count` running processes, tolerating a shortfall for `absent_for_ms`."""

    def __init__(self, min_count: int, absent_for_ms: int) -> None:
        self._min_count = min_count
        self._absent_for_ms = absent_for_ms
        self._absent_since_ms: int | None = None

    def evaluate(self, now_ms: int, alive: int, exiting: int) -> ProcessCountOutcome:
        if alive - exiting >= self._min_count:
            self._absent_since_ms = None
            return ProcessCountOutcome(ok=True, due_ms=None)
        if self._absent_since_ms is None:
            self._absent_since_ms = now_ms
        due_ms = self._absent_since_ms + self._absent_for_ms
        return (
            ProcessCountOutcome(ok=False, due_ms=None)
            if now_ms >= due_ms
            else ProcessCountOutcome(None, due_ms)
        )
