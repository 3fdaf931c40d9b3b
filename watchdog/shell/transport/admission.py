"""Limits the number of unauthenticated peer connections, in total and per address.

Member addresses have reserved slots, so that other hosts cannot lock out a member. An address may
be spoofed or shared (a cluster on loopback), but even then this node's outgoing connection to the
peer succeeds, and one direction is enough.
"""

from collections import Counter
from collections.abc import Collection
from typing import Final

TOTAL_MAX: Final = 64
PER_ADDRESS_MAX: Final = 4
STRANGERS_MIN: Final = 4


class HandshakeLimiter:
    """Counts and limits incoming connections that have not completed their TLS handshake."""

    def __init__(self, members: Collection[str]) -> None:
        self._by_address: Counter[str] = Counter()
        self.reserve_for(members)

    def reserve_for(self, members: Collection[str]) -> None:
        self._members = frozenset(members)
        reserved = PER_ADDRESS_MAX * len(self._members)
        self._strangers_max = max(STRANGERS_MIN, TOTAL_MAX - reserved)
        self._strangers = sum(n for at, n in self._by_address.items() if at not in self._members)

    @property
    def total(self) -> int:
        return self._by_address.total()

    def admit(self, address: str) -> bool:
        """Take a handshake slot for `address`. Return False if none is available."""
        is_stranger = address not in self._members
        if self._by_address[address] >= PER_ADDRESS_MAX:
            return False
        if is_stranger and self._strangers >= self._strangers_max:
            return False
        self._by_address[address] += 1
        self._strangers += is_stranger
        return True

    def release(self, address: str) -> None:
        """Free a handshake slot. Call once for every `admit` that returned True."""
        assert self._by_address[address] > 0, address
        self._by_address[address] -= 1
        if not self._by_address[address]:
            del self._by_address[address]
        self._strangers -= address not in self._members
