"""Limits the number of restarts within a sliding time window. No I/O."""

from collections.abc import Callable
from typing import Generic, TypeVar

Time = TypeVar("Time")


class RestartBudget(Generic[Time]):
    """Allows `limit` restarts per `window`. Both may be changed; earlier restarts still count.

    `elapsed(now, then)` returns the time between two clock readings, in the unit of `window`.
    """

    def __init__(self, limit: int, window: int, elapsed: Callable[[Time, Time], int]) -> None:
        self.limit, self.window, self._elapsed = limit, window, elapsed
        self.spent: list[Time] = []
        """The times of recent restarts; expired ones are pruned when the limit is checked."""

    def is_exhausted(self, now: Time) -> bool:
        self.spent = [then for then in self.spent if self._elapsed(now, then) < self.window]
        return len(self.spent) >= self.limit

    def spend(self, now: Time) -> bool:
        """Count a restart at `now`. Return False, and count nothing, if the budget is exhausted."""
        if self.is_exhausted(now):
            return False
        self.spent.append(now)
        return True
