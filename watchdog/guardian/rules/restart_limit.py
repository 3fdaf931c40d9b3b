"""How often the restart action of one check may run within a time window.

Lifecheck counts too, and treats the check as `release` when its restarts are used up. This second
count still holds if lifecheck has a bug, or was restarted and has forgotten its own count. Pure.
"""

from collections import deque

from watchdog.guardian.rules.due import Due
from watchdog.timing.instant import SECOND, Instant


class RestartLimit:
    """At most `restarts` starts within `within_ns`, and one at a time."""

    def __init__(self, restarts: int, within_ns: int) -> None:
        self._restarts = restarts
        self._within_ns = within_ns
        self._begun: deque[Instant] = deque(maxlen=max(1, restarts))
        self._is_running = False

    def change(self, restarts: int, within_ns: int) -> None:
        """Use other limits. Earlier starts still count."""
        self._restarts, self._within_ns = restarts, within_ns
        self._begun = deque(self._begun, maxlen=max(1, restarts))

    def fault(self, now: Instant) -> str:
        """Why it may not start now; empty if it may."""
        if self._is_running:
            return "it runs already"
        while self._begun and Due(self._begun[0], self._within_ns).is_past(now):
            self._begun.popleft()
        if len(self._begun) >= self._restarts:
            within_s = self._within_ns // SECOND
            return f"it was run {self._restarts} times within {within_s} s already"
        return ""

    def begin(self, now: Instant) -> None:
        """It starts."""
        assert not self.fault(now), "a restart beyond its limit"
        self._begun.append(now)
        self._is_running = True

    def end(self) -> None:
        """It has ended."""
        self._is_running = False
