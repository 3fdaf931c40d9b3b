"""How late this process woke up recently, to explain why a lease was lost.

It decides nothing. If the machine gave the process no processor time, neither the node nor the
network is at fault, and the log must say so. Pure; node process and guardian have one each.
"""

from typing import Final

from watchdog.timing.instant import SECOND, Instant, elapsed_hi

MEMORY_NS: Final = 2 * SECOND
"""Late wake-ups within 2 s of each other are added up; older ones are forgotten."""


class LagAccumulator:
    """The recent late wake-ups, added up."""

    def __init__(self) -> None:
        self._at: Instant | None = None
        self._late_ms = self._stolen_ms = 0

    def note(self, late_ms: int, stolen_ms: int, now: Instant) -> None:
        """Add a wake-up that was `late_ms` late. The hypervisor took `stolen_ms` meanwhile."""
        if not self._is_fresh(now):
            self._late_ms = self._stolen_ms = 0
        self._at = now
        self._late_ms += late_ms
        self._stolen_ms += stolen_ms

    def explain(self, why: str, now: Instant) -> str:
        """`why`, followed by the recent late wake-ups, if there were any."""
        if not self._is_fresh(now):
            return why
        stolen = f", {self._stolen_ms} ms taken by its hypervisor" if self._stolen_ms else ""
        return f"{why}; it woke {self._late_ms} ms late{stolen}"

    def _is_fresh(self, now: Instant) -> bool:
        return self._at is not None and elapsed_hi(now, self._at) < MEMORY_NS
