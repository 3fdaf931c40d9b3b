"""Measures CPU steal time: how long the hypervisor kept this virtual machine from running.

A stalled virtual machine cannot renew its lease, so the steal time is logged to explain the
failover. The source is the `steal` column of /proc/stat (proc_stat(5)), in 10 ms ticks per CPU. It
is 0 without a hypervisor, and may be updated shortly after the CPU resumes.
"""

import os
from collections.abc import Callable
from typing import Final

from watchdog.timing.instant import MS, SECOND

STAT: Final = "/proc/stat"
READ_MAX: Final = 1 << 17
"""Bytes to read from /proc/stat. The CPU rows come first, and fit even on the largest hosts."""
STEAL: Final = 8
"""Column of the steal time: name, user, nice, system, idle, iowait, irq, softirq, steal."""
FRESH_NS: Final = SECOND
TICK_MS: Final = 1000 // os.sysconf("SC_CLK_TCK")


def parse(stat: bytes) -> dict[bytes, int]:
    """Return each CPU's steal time since boot, in ms; empty if the kernel does not report it."""
    rows = (line.split() for line in stat.splitlines() if line.startswith(b"cpu"))
    return {
        row[0]: int(row[STEAL]) * TICK_MS for row in rows if row[0] != b"cpu" and len(row) > STEAL
    }


def read(path: str = STAT) -> dict[bytes, int]:
    """Read each CPU's steal time since boot from /proc/stat, in ms; empty if it is unreadable."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            return parse(os.read(descriptor, READ_MAX))
        finally:
            os.close(descriptor)
    except OSError:
        return {}


def most_ms(before: dict[bytes, int], after: dict[bytes, int]) -> int:
    """Return the largest steal time of any CPU between two readings, ignoring decreases."""
    return max([0, *(ms - before.get(cpu, ms) for cpu, ms in after.items())])


class StealMeter:
    """Reports scheduling delays of at least `stall_ns`, each with the recent CPU steal time."""

    def __init__(
        self, stall_ns: int, now_ns: int, read: Callable[[], dict[bytes, int]] = read
    ) -> None:
        self._stall_ns = stall_ns
        self._read = read
        self._before = read()
        self._before_ns = now_ns

    def sample(self, now_ns: int, late_ns: int) -> tuple[int, int] | None:
        """Return (delay, steal time) in ms for a timer that fired `late_ns` late; None if on time.

        Call this at every wake-up. Steal time is counted from the previous reading of /proc/stat,
        which is refreshed once a second.
        """
        is_late = late_ns >= self._stall_ns
        if not is_late and now_ns - self._before_ns < FRESH_NS:
            return None
        before, self._before, self._before_ns = self._before, self._read(), now_ns
        return (late_ns // MS, most_ms(before, self._before)) if is_late else None
