"""A point in time at which something must happen, as the holder of a lease counts.

The larger elapsed time of the two clocks counts. But a timer can only follow CLOCK_BOOTTIME, and
CLOCK_MONOTONIC_RAW may run up to a tenth faster while a time daemon slews. So the timer is set to
0.9 of the remaining time, and then both clocks are read again (docs/election.md, "The guardian").
Pure.
"""

from typing import NamedTuple

from watchdog.timing.instant import MS, Instant, elapsed_hi


class Due(NamedTuple):
    """`after_ns` nanoseconds after `since`."""

    since: Instant
    after_ns: int

    def left_ns(self, now: Instant) -> int:
        """Remaining nanoseconds; zero or less when it is due."""
        return self.after_ns - elapsed_hi(now, self.since)

    def is_past(self, now: Instant) -> bool:
        """True when it is due."""
        return elapsed_hi(now, self.since) >= self.after_ns


def wake_ns(now: Instant, dues: list[Due]) -> int | None:
    """BOOTTIME in ns at which to look again for the earliest of `dues`; None if there are none."""
    if not dues:
        return None
    return _wake_ns(now, max(0, min([due.left_ns(now) for due in dues])))


def wake_for_next_ns(now: Instant, dues: list[Due]) -> int | None:
    """As `wake_ns`, but ignores those that have passed: they wait for an event, not for a timer."""
    lefts = [left for due in dues if (left := due.left_ns(now)) > 0]
    return _wake_ns(now, min(lefts)) if lefts else None


def _wake_ns(now: Instant, left: int) -> int:
    return now.boot_ns + (left - left // 10 if left > MS else left)
