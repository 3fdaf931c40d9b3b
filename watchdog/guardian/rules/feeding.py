"""When to feed the hardware watchdog, so that it expires by `hard` however the guardian exits.

Linux feeds an armed watchdog once more when its file is closed, also by the death of the process
(`watchdog_release` in drivers/watchdog/watchdog_dev.c). A frozen guardian may be killed just before
the device expires. So a keepalive postpones the reset by up to two timeouts if the file stays open,
and by one if it is closed at once. Either is allowed only if that much time is left until `hard`
(docs/internals/election.md, "The hardware watchdog").

Linux logs each such close. To keep the file open while the lease is renewed, the device gets a
timeout that fits twice. That would leave teardown too little time, so a guardian that is still
running keeps feeding it until the reset falls on the configured timeout. This module does no I/O.
"""

from enum import Enum
from typing import NamedTuple

from watchdog.guardian.rules.policy import Due, Policy
from watchdog.timing.instant import SECOND, Instant


class Keepalive(Enum):
    KEEP_OPEN = "feed the device, and keep it open"
    THEN_CLOSE = "feed the device, and close it without disarming it"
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

    def keepalive(self, hard: Due, now: Instant) -> Keepalive:
        left_ns = hard.left_ns(now)
        if left_ns >= 2 * self.longest_ns:
            return Keepalive.KEEP_OPEN
        return Keepalive.THEN_CLOSE if left_ns >= self.longest_ns else Keepalive.TOO_LATE

    def next_due(self, hard: Due, fed: Instant) -> Due | None:
        """Return when to feed the device again if the lease is not renewed; None for never."""
        left_ns = Due(hard.since, self.bridged_ns).left_ns(fed)
        return Due(fed, min(left_ns, self.timeout_s * SECOND // 2)) if left_ns > 0 else None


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
