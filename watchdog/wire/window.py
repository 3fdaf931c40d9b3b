"""A sliding window that detects replayed datagram numbers.

A number older than the window counts as already seen; such a late datagram can be dropped safely.
`is_new` has no side effect, so a number is recorded only after its datagram is authenticated. The
algorithm is IPsec's (RFC 4303, 3.4.3), using an integer whose bit n represents `newest - n`.
"""

from typing import Final

SIZE: Final = 64


class ReplayWindow:
    """Tracks which recent datagram numbers have been received. 0 is never accepted."""

    __slots__ = ("_bits", "_size", "newest")

    def __init__(self, size: int = SIZE) -> None:
        assert size > 0
        self._size = size
        self._bits = 1
        self.newest = 0

    def is_new(self, number: int) -> bool:
        age = self.newest - number
        if age < 0:
            return True
        return age < self._size and not (self._bits >> age) & 1

    def add(self, number: int) -> None:
        """Record `number` as received; `is_new` must have accepted it."""
        age = self.newest - number
        if age >= 0:
            self._bits |= 1 << age
            return
        # A jump beyond the window clears it: an unbounded shift could exhaust memory.
        kept = self._bits << -age if -age < self._size else 0
        self._bits = (kept | 1) & ((1 << self._size) - 1)
        self.newest = number
