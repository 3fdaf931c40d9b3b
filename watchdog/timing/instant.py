"""Measures elapsed time on two clocks, because neither one alone is safe for a lease.

CLOCK_BOOTTIME keeps counting during a suspend, but time daemons may slew it (chrony by about 10 %).
CLOCK_MONOTONIC_RAW is never slewed, but stops during a suspend. The *holder* of a lease uses the
larger elapsed time, so its lease expires early. A *voter* uses the smaller one, so it refuses other
candidates for long enough (docs/internals/election.md, "Clocks"). No I/O.

Two classes count within a window of elapsed time. `RestartBudget` limits restarts. `LagAccumulator`
adds up a process's recent scheduling delays, only so that the log can explain a lost lease.
"""

from collections.abc import Callable, Iterable
from typing import Final, Generic, NamedTuple, TypeVar

MS: Final = 1_000_000
"""Nanoseconds per millisecond. Durations inside the daemon are integer nanoseconds."""
SECOND: Final = 1_000 * MS

JUMP_FLOOR_NS: Final = 100 * MS
JUMP_PER_CENT: Final = 12


class Instant(NamedTuple):
    """A reading of CLOCK_BOOTTIME and CLOCK_MONOTONIC_RAW, in nanoseconds."""

    boot_ns: int
    raw_ns: int


def elapsed_hi(now: Instant, then: Instant) -> int:
    """Return the elapsed ns on CLOCK_BOOTTIME or CLOCK_MONOTONIC_RAW, whichever is larger.

    The holder of a lease uses this, so that its lease expires early rather than late.
    """
    (boot_ns, raw_ns), (then_boot_ns, then_raw_ns) = now, then
    boot_ns -= then_boot_ns
    raw_ns -= then_raw_ns
    return boot_ns if boot_ns > raw_ns else raw_ns  # noqa: FURB136 - half the time of max()


def elapsed_lo(now: Instant, then: Instant) -> int:
    """Return the elapsed ns on CLOCK_BOOTTIME or CLOCK_MONOTONIC_RAW, whichever is smaller.

    A voter uses this, so that it refuses other candidates until the lease has surely expired.
    """
    (boot_ns, raw_ns), (then_boot_ns, then_raw_ns) = now, then
    boot_ns -= then_boot_ns
    raw_ns -= then_raw_ns
    return boot_ns if boot_ns < raw_ns else raw_ns  # noqa: FURB136 - half the time of min()


def has_jumped(now: Instant, last: Instant) -> bool:
    """True if the machine was suspended between `last` and `now`.

    A suspend is assumed if CLOCK_BOOTTIME has gained more than 100 ms plus 12 % of the elapsed
    CLOCK_MONOTONIC_RAW time. Slewing gains at most 8 to 10 %.
    """
    raw_ns = now.raw_ns - last.raw_ns
    gained = now.boot_ns - last.boot_ns - raw_ns
    return gained > JUMP_FLOOR_NS + raw_ns * JUMP_PER_CENT // 100


def earliest_after(now: Instant, deadlines_ns: Iterable[int | None]) -> int | None:
    """Return the earliest of the CLOCK_BOOTTIME deadlines that are later than `now`, if any."""
    boot_ns, first_ns = now.boot_ns, None
    for end_ns in deadlines_ns:
        if end_ns is not None and end_ns > boot_ns and (first_ns is None or end_ns < first_ns):
            first_ns = end_ns
    return first_ns


LAG_WINDOW_NS: Final = 2 * SECOND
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

    def log_fields(self, now: Instant) -> dict[str, int]:
        """Return the recent scheduling delays as fields of a log event; none if there were none."""
        is_late = self._is_fresh(now)
        return {"late_ms": self._late_ms, "stolen_ms": self._stolen_ms} if is_late else {}

    def explain(self, why: str, now: Instant) -> str:
        """Return `why`, followed by the recent scheduling delays if there were any."""
        if not self._is_fresh(now):
            return why
        stolen = f", {self._stolen_ms} ms taken by its hypervisor" if self._stolen_ms else ""
        return f"{why}; it woke {self._late_ms} ms late{stolen}"

    def _is_fresh(self, now: Instant) -> bool:
        return self._at is not None and elapsed_hi(now, self._at) < LAG_WINDOW_NS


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
