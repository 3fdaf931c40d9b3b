"""Stolen time: processor time that the hypervisor gave to others while this machine needed it.

A virtual machine without a processor cannot renew a lease, although nothing on it is at fault. So
the log says how much was stolen, to explain a failover. The source is `steal` in /proc/stat
(proc_stat(5)), in ticks of 10 ms for each processor. It is 0 without a hypervisor, and may be
updated a little late, after the processor is back. Standard library only: guardian and node process
use it.
"""

import os
from collections.abc import Callable
from typing import Final

from watchdog.timing.instant import MS, SECOND

STAT: Final = "/proc/stat"
READ_MAX: Final = 1 << 17
"""Bytes. The rows of the processors come first, and more do not fit in any machine that we know."""
STEAL: Final = 8
"""Index in a row: name, user, nice, system, idle, iowait, irq, softirq, steal."""
FRESH_NS: Final = SECOND
TICK_MS: Final = 1000 // os.sysconf("SC_CLK_TCK")


def parse(stat: bytes) -> dict[bytes, int]:
    """Milliseconds stolen since the boot, per processor; empty if the kernel does not report it."""
    rows = (line.split() for line in stat.splitlines() if line.startswith(b"cpu"))
    return {
        row[0]: int(row[STEAL]) * TICK_MS for row in rows if row[0] != b"cpu" and len(row) > STEAL
    }


def read(path: str = STAT) -> dict[bytes, int]:
    """As `of`, for the present contents of /proc/stat."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            return parse(os.read(descriptor, READ_MAX))
        finally:
            os.close(descriptor)
    except OSError:
        return {}


def most_ms(before: dict[bytes, int], after: dict[bytes, int]) -> int:
    """The largest loss of one processor in between. Some kernels count back at times: then 0."""
    return max([0, *(ms - before.get(cpu, ms) for cpu, ms in after.items())])


class StealMeter:
    """Measures late wake-ups, and the time stolen meanwhile or up to a second before."""

    def __init__(
        self, stall_ns: int, now_ns: int, look: Callable[[], dict[bytes, int]] = read
    ) -> None:
        """`stall_ns`: wake-ups that are less late are not reported."""
        self._stall_ns = stall_ns
        self._read = look
        self._before = look()
        self._before_ns = now_ns

    def look(self, now_ns: int, late_ns: int) -> tuple[int, int] | None:
        """(ms late, ms stolen), or None if this wake-up is not late.

        Call it at every wake-up: the stolen time is counted from the last reading, which is renewed
        once a second.
        """
        is_late = late_ns >= self._stall_ns
        if not is_late and now_ns - self._before_ns < FRESH_NS:
            return None
        before, self._before, self._before_ns = self._before, self._read(), now_ns
        return (late_ns // MS, most_ms(before, self._before)) if is_late else None
