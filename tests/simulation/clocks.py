"""The simulated BOOTTIME, RAW and wall clocks of one machine, each with its own rate.

True time is `Heap.now` in ns, which no node can read. During a suspend RAW stops and BOOTTIME
continues. The rates may change at any time (drift, or slewing by an NTP daemon).
"""

from typing import Final

from watchdog.timing.instant import MS, Instant

PPM: Final = 1_000_000
RAW_STOPPED_PPM: Final = -PPM
WALL_EPOCH_MS: Final = 1_700_000_000_000
"""Unix time in ms at true time 0, by a correct wall clock."""


class ClockPair:
    """Two clocks that start at any value. Their rates are errors in parts per million."""

    def __init__(self, boot_ns: int, raw_ns: int, boot_ppm: int, raw_ppm: int) -> None:
        self._since = 0
        self._boot_ns = boot_ns
        self._raw_ns = raw_ns
        self.boot_ppm = boot_ppm
        self.raw_ppm = raw_ppm
        self._read_at = -1
        self._shown = Instant(boot_ns, raw_ns)

    def read(self, now: int) -> Instant:
        """Both clocks at true time `now`, which is never before the last change of rate.

        The last result is kept, because checkers read it again.
        """
        if now == self._read_at:
            return self._shown
        gone = now - self._since
        boot_ns = self._boot_ns + gone + gone * self.boot_ppm // PPM
        raw_ns = self._raw_ns + gone + gone * self.raw_ppm // PPM
        shown = tuple.__new__(Instant, (boot_ns, raw_ns))  # Instant(...), without its call
        self._read_at, self._shown = now, shown
        return shown

    def set_rates(self, now: int, boot_ppm: int, raw_ppm: int) -> None:
        """Change the rates. Both clocks go on from their present values."""
        self._boot_ns, self._raw_ns = self.read(now)
        self._since = now
        self.boot_ppm, self.raw_ppm = boot_ppm, raw_ppm

    def when_boot_shows(self, boot_ns: int) -> int:
        """The true time at which BOOTTIME reaches `boot_ns`."""
        left = boot_ns - self._boot_ns
        return self._since + left * PPM // (PPM + self.boot_ppm) + 1


def slewed_ppm(raw_ppm: int, sign: int) -> int:
    """The rate of BOOTTIME while chrony slews it as fast as it may."""
    return raw_ppm + sign * ((PPM + raw_ppm) // 12)


def wall_ms(now: int, offset_ms: int) -> int:
    """The wall clock at true time `now`, if it is wrong by `offset_ms`."""
    return WALL_EPOCH_MS + now // MS + offset_ms
