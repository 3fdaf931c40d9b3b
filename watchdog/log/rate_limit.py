"""Rate-limits log lines per event name, so that no client can fill the disk. No I/O.

Each event has its own token bucket, so a flood of one event does not hide another. While a bucket
is empty its lines are only counted, and the next line that is written reports the count.
"""

from typing import Final

BURST: Final = 100
"""The largest burst of log lines allowed for one event. Normal operation stays below it."""
PER_S: Final = 1.0
"""The sustained number of log lines per second allowed for one event."""
EVENTS_MAX: Final = 256
"""Maximum number of event names that are rate-limited separately; the code has fewer."""
OTHER: Final = "other"


class EventRateLimiter:
    def __init__(self, per_s: float = PER_S) -> None:
        self._per_s = per_s
        self._buckets: dict[str, tuple[float, float]] = {}
        """For each event: the tokens left, and when they were counted, in seconds."""
        self._suppressed: dict[str, int] = {}

    def admit(self, event: str, now_s: float) -> int | None:
        """Return None to drop this log line, else how many lines of `event` were just dropped."""
        key = event if event in self._buckets or len(self._buckets) < EVENTS_MAX else OTHER
        left, at_s = self._buckets.get(key, (float(BURST), now_s))
        left = min(float(BURST), left + max(0.0, now_s - at_s) * self._per_s)
        if left < 1:
            self._buckets[key] = left, now_s
            self._suppressed[key] = self._suppressed.get(key, 0) + 1
            return None
        self._buckets[key] = left - 1, now_s
        return self._suppressed.pop(key, 0)
