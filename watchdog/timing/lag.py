"""Tracks a process's recent scheduling delays, only so that the log can explain a lost lease."""

from typing import Final

from watchdog.timing.instant import SECOND, Instant, elapsed_hi

WINDOW_NS: Final = 2 * SECOND
"""Scheduling delays less than this far apart are added up; older ones are discarded."""


class LagAccumulator:
    def __init__(self) -> None:
        self._at: Instant | None = None
        self._late_ms = self._stolen_ms = 0

    def record(self, late_ms: int, stolen_ms: int, now: Instant) -> None:
        if not self._is_fresh(now):
            self._late_ms = self._stolen_ms = 0
        self._at = now
        self._late_ms += late_ms
        self._stolen_ms += stolen_ms

    def explain(self, why: str, now: Instant) -> str:
        if not self._is_fresh(now):
            return why
        stolen = f", {self._stolen_ms} ms taken by its hypervisor" if self._stolen_ms else ""
        return f"{why}; it woke {self._late_ms} ms late{stolen}"

    def _is_fresh(self, now: Instant) -> bool:
        return self._at is not None and elapsed_hi(now, self._at) < WINDOW_NS
