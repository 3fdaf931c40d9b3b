"""The only module that reads clocks: the two of `watchdog.timing.instant`, and the time of day.

Decisions use CLOCK_BOOTTIME and CLOCK_MONOTONIC_RAW. The time of day is for people. The only
decision that uses it is the term after a formation (docs/election.md, "Clocks").
"""

import time

from watchdog.timing.instant import MS, SECOND, Instant


def now() -> Instant:
    """Both clocks, in nanoseconds."""
    return Instant(
        time.clock_gettime_ns(time.CLOCK_BOOTTIME),
        time.clock_gettime_ns(time.CLOCK_MONOTONIC_RAW),
    )


def now_ms() -> int:
    """CLOCK_BOOTTIME in whole milliseconds. It goes on during a suspend."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // MS


def boot_s() -> float:
    """CLOCK_BOOTTIME in seconds."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def pause(seconds: float) -> None:
    """Sleep. Only where no event loop runs: for locks and orphans at the start and the end."""
    time.sleep(seconds)


def wall_ms() -> int:
    """Unix time in milliseconds. Never used to measure elapsed time."""
    return time.time_ns() // MS


def timestamp(unix_ms: int | None = None) -> str:
    """`unix_ms`, or the present time, for people and log collectors (UTC, RFC 3339)."""
    seconds, ms = divmod(wall_ms() if unix_ms is None else unix_ms, SECOND // MS)
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds)) + f".{ms:03d}Z"
