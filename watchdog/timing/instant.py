"""Measures elapsed time on two clocks, because neither one alone is safe for a lease.

CLOCK_BOOTTIME keeps counting during a suspend, but time daemons may slew it (chrony by about 10 %).
CLOCK_MONOTONIC_RAW is never slewed, but stops during a suspend. The *holder* of a lease uses the
larger elapsed time, so its lease expires early. A *voter* uses the smaller one, so it refuses other
candidates for long enough (docs/internals/election.md, "Clocks"). No I/O.
"""

from typing import Final, NamedTuple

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
    gained = (now.boot_ns - last.boot_ns) - (now.raw_ns - last.raw_ns)
    return gained > JUMP_FLOOR_NS + (now.raw_ns - last.raw_ns) * JUMP_PER_CENT // 100
