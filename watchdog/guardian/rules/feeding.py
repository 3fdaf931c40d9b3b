"""When to feed the hardware watchdog, whose reset is due by `hard`.

Linux feeds an armed watchdog once more when its file is closed, also by the death of the process
(`watchdog_release` in drivers/watchdog/watchdog_dev.c). That may happen just before the device
expires. So the device gets a timeout that fits twice, and is written to only while two timeouts are
left. To give teardown the configured timeout, the close is then used as the last keepalive.

A device whose timeout does not fit twice is closed after each write.

The guardian may freeze between reading the clock and its write or close. So during such a keepalive
a kernel timer is set to kill it, which closes the file, while more than one timeout is left
(docs/internals/election.md, "The hardware watchdog"). This module does no I/O.
"""

from enum import Enum
from typing import Final, NamedTuple

from watchdog.guardian.rules.policy import Due, Policy
from watchdog.timing.instant import MS, SECOND, Instant

EARLY_NS: Final = 100 * MS
"""How long before its last possible moment a keepalive is due, because timers are late."""
EXIT_NS: Final = 200 * MS
"""The time allowed for a killed guardian's files to close, if `hard` has room for that."""
EXIT_LEAST_NS: Final = 50 * MS
"""A late renewal shortens that time, but not below this."""
KEEPALIVE_NS: Final = 10 * MS
"""The least time between the start of a keepalive and the kill."""


class Keepalive(Enum):
    KEEP_OPEN = "feed the device, and keep it open"
    THEN_CLOSE = "feed the device, and close it without disarming it"
    ONLY_CLOSE = "close the device without a write, which feeds it once"
    TOO_LATE = "do not touch the device"


class Feeding(NamedTuple):
    """How to feed a device that has the timeout `timeout_s`."""

    timeout_s: int
    longest_ns: int
    """The longest time that this timeout can take."""
    bridged_ns: int
    """For how long after the start of a lease the device is fed without a renewal."""
    stays_open: bool
    """Whether the device stays open while the lease is renewed in time."""

    def fits_twice(self, hard: Due, since: Instant) -> bool:
        return hard.left_ns(since) >= 2 * self.longest_ns

    def keepalive(self, hard: Due, fed: Instant, now: Instant) -> Keepalive:
        """Return how to feed a device that was last fed at `fed`."""
        if self.fits_twice(hard, now):
            return Keepalive.KEEP_OPEN
        left_ns = hard.left_ns(now) - self.longest_ns
        if not self.stays_open:
            # A stall just before the kill timer expires is fatal. That risk is taken only if
            # waiting for a timely renewal would risk a reset too.
            has_time = left_ns >= self._full_exit_ns(hard) * 3 // 2
            if Due(fed, self.timeout_s * SECOND // 2).is_past(now):
                has_time |= left_ns >= self._exit_ns(hard, now) + KEEPALIVE_NS
            return Keepalive.THEN_CLOSE if has_time else Keepalive.TOO_LATE
        may_close = left_ns >= 0 and self.fits_twice(hard, fed)
        return Keepalive.ONLY_CLOSE if may_close else Keepalive.TOO_LATE

    def kill_ns(self, hard: Due, now: Instant) -> int:
        """Return the CLOCK_BOOTTIME at which to kill a guardian that is still in a keepalive."""
        left_ns = hard.left_ns(now) - self.longest_ns - self._exit_ns(hard, now)
        return now.boot_ns + left_ns * 11 // 12  # a time daemon can slow the timer

    def _exit_ns(self, hard: Due, now: Instant) -> int:
        left_ns = hard.left_ns(now) - self.longest_ns
        return min(self._full_exit_ns(hard), max(EXIT_LEAST_NS, left_ns * 2 // 3))

    def _full_exit_ns(self, hard: Due) -> int:
        return min(EXIT_NS, max(0, hard.after_ns - self.longest_ns) // 4)

    def last_chance(self, fed: Instant) -> Due:
        """Return the moment shortly before the device expires."""
        return Due(fed, self.timeout_s * SECOND - EARLY_NS)

    def next_due(self, hard: Due, fed: Instant, now: Instant) -> Due | None:
        """Return when to feed the device again if the lease is not renewed; None for never."""
        bridged_ns = Due(hard.since, self.bridged_ns).left_ns(fed)
        if bridged_ns <= 0 or not self.fits_twice(hard, fed):
            return None
        last_write_ns = hard.left_ns(fed) - 2 * self.longest_ns - EARLY_NS
        if last_write_ns > 0 and self.fits_twice(hard, now):
            return Due(fed, min(bridged_ns, last_write_ns, self.timeout_s * SECOND // 2))
        return Due(fed, min(bridged_ns, self.last_chance(fed).after_ns))


def feedings(policy: Policy, *, is_softdog: bool) -> list[Feeding]:
    """Return the timeouts to ask the driver for, best first. The last is the configured one."""
    full_s = policy.softdog_s if is_softdog else policy.watchdog_ns // SECOND
    speed = 11 if is_softdog else 12  # in twelfths: a time daemon can slow softdog's clock
    half_s = (policy.hard_ns - policy.renewal_ns) * speed // 12 // (2 * SECOND)
    # A stall that the lease survives must not reset the machine.
    may_shorten = half_s < full_s and half_s * SECOND >= policy.soft_ns
    return [
        Feeding(s, s * SECOND * 12 // speed, (full_s - s) * SECOND, stays_open=s <= half_s)
        for s in ([half_s, full_s] if may_shorten else [full_s])
    ]
