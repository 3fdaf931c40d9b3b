"""A limit for the lines of each event, so that no health source can fill the disk.

Each event has a stock of lines that fills up again slowly. When it is empty, lines are only
counted, and the next line that is written contains the count. The stocks are separate, so a flood
of one event does not hide another. Pure, standard library only: node process and lifecheck use it.
"""

from typing import Final

STOCK: Final = 100
"""Lines of one event that may come at once. Normal operation has fewer."""
PER_S: Final = 1.0
"""Lines of one event per second, in the long run."""
EVENTS_MAX: Final = 256
"""More events than there are. Their names come from our code, not from input."""
OTHER: Final = "other"


class EventRateLimiter:
    """The stock of every event."""

    def __init__(self, per_s: float = PER_S) -> None:
        """`per_s`: lines of one event per second, in the long run."""
        self._per_s = per_s
        self._stock: dict[str, tuple[float, float]] = {}
        """event -> (lines left, time of this count in s)."""
        self._held_back: dict[str, int] = {}

    def admit(self, event: str, now_s: float) -> int | None:
        """None: hold this line back. Else write it: so many lines were held back before it."""
        key = event if event in self._stock or len(self._stock) < EVENTS_MAX else OTHER
        left, at_s = self._stock.get(key, (float(STOCK), now_s))
        left = min(float(STOCK), left + max(0.0, now_s - at_s) * self._per_s)
        if left < 1:
            self._stock[key] = left, now_s
            self._held_back[key] = self._held_back.get(key, 0) + 1
            return None
        self._stock[key] = left - 1, now_s
        return self._held_back.pop(key, 0)
