"""Selects the VIPs for which their holder asks in its periodic search for other holders.

Dynamic ARP inspection shuts a port down at 15 ARP frames per second by default. So a probe asks
only for a few IPv4 VIPs in turn, and for those that another host has answered for or announced
since the previous probe. The first probe of an epoch asks for all.
"""

from collections.abc import Sequence
from typing import Final

IN_TURN: Final = 4


class ProbeRotation:
    def __init__(self) -> None:
        self._epoch = 0
        self._position = 0
        self._repeated: set[bytes] = set()

    def repeat(self, packed: bytes) -> None:
        """Include the VIP `packed` in the next probe."""
        self._repeated.add(packed)

    def select(self, vips: Sequence[bytes], epoch: int) -> set[bytes]:
        """Return the VIPs for the next probe."""
        repeated, self._repeated = self._repeated, set()
        if epoch != self._epoch:
            self._epoch = epoch
            return set(vips)
        ipv4 = [packed for packed in vips if len(packed) == 4]
        start = self._position if self._position < len(ipv4) else 0
        self._position = start + IN_TURN
        in_turn = ipv4[start : self._position]
        return {one for one in vips if len(one) != 4 or one in in_turn or one in repeated}
