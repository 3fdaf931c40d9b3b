"""Deadlines that expire as soon as CLOCK_BOOTTIME or CLOCK_MONOTONIC_RAW reaches them. No I/O.

A timer can follow only CLOCK_BOOTTIME, but CLOCK_MONOTONIC_RAW may run up to 10% faster while a
time daemon slews. So the timer is set to 0.9 of the remaining time, and both clocks are then read
again (docs/internals/election.md, "The guardian").
"""

from typing import NamedTuple

from watchdog.timing.instant import MS, Instant, elapsed_hi


class Due(NamedTuple):
    """A deadline that lies `after_ns` nanoseconds after the instant `since`."""

    since: Instant
    after_ns: int

    def left_ns(self, now: Instant) -> int:
        return self.after_ns - elapsed_hi(now, self.since)

    def is_past(self, now: Instant) -> bool:
        return elapsed_hi(now, self.since) >= self.after_ns


def wake_ns(now: Instant, dues: list[Due]) -> int | None:
    """Return the CLOCK_BOOTTIME wake-up time for the earliest deadline, or None without any."""
    if not dues:
        return None
    return _wake_ns(now, max(0, min([due.left_ns(now) for due in dues])))


def wake_for_next_ns(now: Instant, dues: list[Due]) -> int | None:
    """Return the CLOCK_BOOTTIME wake-up time for the earliest future deadline, or None."""
    lefts = [left for due in dues if (left := due.left_ns(now)) > 0]
    return _wake_ns(now, min(lefts)) if lefts else None


def _wake_ns(now: Instant, left: int) -> int:
    return now.boot_ns + (left - left // 10 if left > MS else left)
