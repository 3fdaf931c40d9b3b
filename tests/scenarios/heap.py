"""The time of a scenario, and the events that are still to come."""

import heapq
from collections.abc import Callable
from typing import Final

from watchdog.timing.instant import SECOND, Instant

BOOT_NS: Final = 1000 * SECOND
STEPS_MAX: Final = 200_000


class Heap:
    """Future events, sorted by time, then by the order in which they were added."""

    def __init__(self) -> None:
        self.now_ns = 0
        self._items: list[tuple[int, int, Callable[[], None]]] = []
        self._count = 0

    def after(self, delay_ns: int, do: Callable[[], None]) -> None:
        """Run `do` after this delay."""
        self._count += 1
        heapq.heappush(self._items, (self.now_ns + max(0, delay_ns), self._count, do))

    def run_until(self, end_ns: int) -> None:
        """Run all events up to this time."""
        for _ in range(STEPS_MAX):
            if not self._items or self._items[0][0] > end_ns:
                self.now_ns = end_ns
                return
            self.now_ns, _, do = heapq.heappop(self._items)
            do()
        raise AssertionError("the story never comes to rest")

    def read(self) -> Instant:
        """The time of the scenario, which both clocks of every machine show."""
        return Instant(BOOT_NS + self.now_ns, BOOT_NS + self.now_ns)
