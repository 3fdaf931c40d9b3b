"""Which of the newest `SIZE` numbers of a sender have arrived. It stops replays.

An older number counts as seen: a datagram that is so late may be lost. `is_new` changes nothing, so
a number is stored only after the seal of its datagram was checked. The algorithm is that of IPsec
(RFC 4303, 3.4.3), as an integer whose bit n stands for `newest - n`.
"""

from typing import Final

SIZE: Final = 64


class ReplayWindow:
    """The numbers that have arrived. 0 is never new."""

    __slots__ = ("_bits", "_size", "newest")

    def __init__(self, size: int = SIZE) -> None:
        assert size > 0
        self._size = size
        self._bits = 1
        self.newest = 0

    def is_new(self, number: int) -> bool:
        """True if `number` has not arrived yet, as far as the window shows."""
        age = self.newest - number
        if age < 0:
            return True
        return age < self._size and not (self._bits >> age) & 1

    def add(self, number: int) -> None:
        """Store a number that is new."""
        age = self.newest - number
        if age >= 0:
            self._bits |= 1 << age
            return
        # A jump beyond the window clears it: a shift by any distance could take any memory.
        kept = self._bits << -age if -age < self._size else 0
        self._bits = (kept | 1) & ((1 << self._size) - 1)
        self.newest = number
