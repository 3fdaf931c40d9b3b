"""Reads the system clocks on behalf of all other modules.

Decisions use CLOCK_BOOTTIME and CLOCK_MONOTONIC_RAW. Wall-clock time is only for display, except
that it determines the first election term after a cluster bootstrap (docs/internals/election.md,
"Clocks").
"""

import time

from watchdog.timing.instant import MS, SECOND, Instant


def now() -> Instant:
    return Instant(
        time.clock_gettime_ns(time.CLOCK_BOOTTIME),
        time.clock_gettime_ns(time.CLOCK_MONOTONIC_RAW),
    )


def boot_ns() -> int:
    """Return CLOCK_BOOTTIME in nanoseconds."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def now_ms() -> int:
    """Return CLOCK_BOOTTIME, which keeps counting during a suspend, in whole milliseconds."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // MS


def boot_s() -> float:
    """Return CLOCK_BOOTTIME in seconds."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def pause(seconds: float) -> None:
    """Block the calling thread. Use only outside an event loop, as in start-up and shutdown."""
    time.sleep(seconds)


def wall_ms() -> int:
    """Return Unix time in milliseconds. Never use it to measure elapsed time."""
    return time.time_ns() // MS


def timestamp(unix_ms: int | None = None) -> str:
    """Format `unix_ms`, by default the current time, as an RFC 3339 timestamp in UTC."""
    seconds, ms = divmod(wall_ms() if unix_ms is None else unix_ms, SECOND // MS)
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds)) + f".{ms:03d}Z"
