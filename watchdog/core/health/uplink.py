"""Debounces the state of the interface and address that the cluster network uses.

A loss shorter than the peer timeout is ignored: the lease decides whether it matters. After a loss
the link must stay up for about one lease, and at least 0.5 s, before it counts, so that a flapping
link does not make the node state flap.
"""

from typing import Final

from watchdog.timing.instant import MS, Instant
from watchdog.timing.intervals import Timing

BACK_MIN_NS: Final = 500 * MS


class Uplink:
    def __init__(self, timing: Timing) -> None:
        self._lost_ns = timing.reach_ns
        self._back_ns = max(timing.promise_ns, BACK_MIN_NS)
        self._is_reported_up = True
        self._since_ns: int | None = None
        self.is_up = True
        self.why = ""

    def changed(self, *, up: bool, why: str, now: Instant) -> None:
        """Record the kernel's report that the carrier or the address was lost or restored."""
        self.why = why
        if up != self._is_reported_up:
            self._is_reported_up, self._since_ns = up, now.boot_ns

    def _due_ns(self) -> int | None:
        if self._since_ns is None or self._is_reported_up == self.is_up:
            return None
        return self._since_ns + (self._back_ns if self._is_reported_up else self._lost_ns)

    def tick(self, now: Instant) -> None:
        if self._is_reported_up == self.is_up:
            return
        due_ns = self._due_ns()
        if due_ns is not None and now.boot_ns >= due_ns:
            self.is_up = self._is_reported_up

    def next_ns(self) -> int | None:
        """Return the BOOTTIME at which a debounced link state change takes effect, if any."""
        return self._due_ns()
