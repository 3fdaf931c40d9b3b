"""One reading of two clocks, because a lease needs more than any single clock offers.

CLOCK_BOOTTIME goes on during a suspend, but time daemons may slew it (chrony by about 10 %).
CLOCK_MONOTONIC_RAW is never slewed, but stops during a suspend. The *holder* of a lease uses the
larger elapsed time, so it gives up early. A *voter* uses the smaller one for its promise, so it
keeps the promise long enough (docs/election.md, "Clocks"). Pure; used by core and guardian.
"""

from typing import Final, NamedTuple

MS: Final = 1_000_000
"""Nanoseconds in a millisecond. Every duration inside the daemon is an int of nanoseconds."""
SECOND: Final = 1_000 * MS

JUMP_FLOOR_NS: Final = 100 * MS
JUMP_PER_CENT: Final = 12


class Instant(NamedTuple):
    """One reading of both clocks, in nanoseconds."""

    boot_ns: int
    raw_ns: int


def elapsed_hi(now: Instant, then: Instant) -> int:
    """Nanoseconds from `then` to `now` for the holder of a lease: the larger of the two clocks."""
    (boot_ns, raw_ns), (then_boot_ns, then_raw_ns) = now, then
    boot_ns -= then_boot_ns
    raw_ns -= then_raw_ns
    return boot_ns if boot_ns > raw_ns else raw_ns  # noqa: FURB136 - half the time of max()


def elapsed_lo(now: Instant, then: Instant) -> int:
    """Nanoseconds from `then` to `now` for a voter's promise: the smaller of the two clocks."""
    (boot_ns, raw_ns), (then_boot_ns, then_raw_ns) = now, then
    boot_ns -= then_boot_ns
    raw_ns -= then_raw_ns
    return boot_ns if boot_ns < raw_ns else raw_ns  # noqa: FURB136 - half the time of min()


def has_jumped(now: Instant, last: Instant) -> bool:
    """True if the machine was suspended between `last` and `now`.

    BOOTTIME has gained more than 100 ms + 12 % of the elapsed RAW time then. Slewing gains less (8
    to 10 % at worst).
    """
    gained = (now.boot_ns - last.boot_ns) - (now.raw_ns - last.raw_ns)
    return gained > JUMP_FLOOR_NS + (now.raw_ns - last.raw_ns) * JUMP_PER_CENT // 100
