"""Debounces the state of the VIPs' network interfaces on this host.

A loss counts immediately, but only ranks this node behind the others. A restored interface must
stay up for a second before it counts, so that a flapping link attracts no VIP.
"""

from typing import Final

from watchdog.core.events import VipLinksChanged
from watchdog.timing.instant import SECOND, Instant

BACK_NS: Final = 1 * SECOND
USABLE: Final = VipLinksChanged(0, is_missing=False, why="")


class VipLinks:
    def __init__(self) -> None:
        self._reported = USABLE
        self._changed_ns = 0
        self._accepted = USABLE
        self._since: Instant | None = None

    @property
    def down(self) -> int:
        """The number of VIPs whose interface is missing, down or without carrier."""
        return self._accepted.down

    @property
    def is_missing(self) -> bool:
        """True if the interface of a VIP does not exist, so that the VIP cannot be added."""
        return self._accepted.is_missing

    @property
    def why(self) -> str:
        """A description of the unusable interfaces; "" if there are none."""
        return self._accepted.why

    @property
    def is_down_now(self) -> bool:
        """True if the kernel currently reports an unusable interface, without debouncing."""
        return self._reported.down > 0

    def lasted_ns(self, now: Instant) -> int:
        """Return how long at least one VIP interface has been down continuously, or 0."""
        return 0 if self._since is None else now.boot_ns - self._since.boot_ns

    def changed(self, event: VipLinksChanged, now: Instant) -> None:
        self._reported, self._changed_ns = event, now.boot_ns
        if _severity(event) >= _severity(self._accepted):
            self._accept(now)

    def tick(self, now: Instant) -> None:
        if self._reported is not self._accepted and now.boot_ns >= self._changed_ns + BACK_NS:
            self._accept(now)

    def _accept(self, now: Instant) -> None:
        self._accepted = self._reported
        self._since = (self._since or now) if self._accepted.down else None

    def next_ns(self) -> int | None:
        """Return the BOOTTIME at which a restored interface will count as up, if any."""
        return None if self._reported is self._accepted else self._changed_ns + BACK_NS


def _severity(links: VipLinksChanged) -> tuple[bool, int]:
    return links.is_missing, links.down
