"""A part of the history of one node, as it travels to the reader. Pure.

Lines travel compressed, because they are much alike, and a message between nodes must stay short.
The reader limits what it unpacks: the page may come from a broken or hostile peer.
"""

import zlib
from typing import Final, NamedTuple

from watchdog.history.entry import HistoryEntries, head, read

SIZE: Final = 64 * 1024
"""Bytes of a page for another node, before it is compressed. It travels beside the election."""
LOCAL_SIZE: Final = 512 * 1024
"""The uncompressed size of a page for a local reader, in bytes."""
RATIO: Final = 4
"""A page must compress to at most 1/RATIO of its size; most compress further."""
PACKED_MAX: Final = SIZE // RATIO
LEVEL: Final = 6
MOVES: Final = ("election_won", "escalated", "coordinator_changed")
"""Events from which `watchdog.history.moves` finds the moves."""


class PageError(ValueError):
    """The data is not a valid history page."""


class HistoryQuery(NamedTuple):
    """Which entries are wanted: the newest ones that fit into `size` bytes."""

    size: int = SIZE
    before: int = 0
    """Only entries with a lower number; 0: all."""
    until_ms: int = 0
    """Only entries up to this time of the node's wall clock; 0: all."""
    moves: bool = False
    """Only entries that show a move (MOVES)."""

    @property
    def packed_max(self) -> int:
        """The size limit of the compressed page, in bytes."""
        return self.size // RATIO


class HistoryPage(NamedTuple):
    """Whole lines, as `entry.read` takes them, or the same compressed."""

    lines: bytes
    before: int
    """`HistoryQuery.before` for the next older page; 0 if there is none."""


def packed(page: HistoryPage, size_max: int = PACKED_MAX) -> HistoryPage:
    """The page, compressed. Above `size_max` bytes, its oldest lines are left for the next page."""
    lines, before = page
    while len(data := zlib.compress(lines, LEVEL)) > size_max:
        lines = lines[lines.find(b"\n", len(lines) // 2) + 1 :]
        first = next((found for one in lines.splitlines() if (found := head(one))), None)
        before = first[0] if first else before
    return HistoryPage(data, before)


def unpacked(data: bytes) -> HistoryEntries:
    """The entries in a compressed page. Raises PageError."""
    unpacker = zlib.decompressobj()
    try:
        lines = unpacker.decompress(data, LOCAL_SIZE + 1)
    except zlib.error as error:
        raise PageError(f"no compressed page: {error}") from None
    if len(lines) > LOCAL_SIZE:
        raise PageError(f"a page of more than {LOCAL_SIZE} bytes")
    if not unpacker.eof:
        raise PageError("a page that is not complete")
    return read(lines)
