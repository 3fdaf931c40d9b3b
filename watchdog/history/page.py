"""Compresses pages of a node's history for transfer, and decompresses them. Pure.

Decompression is limited in size, because a page may come from a faulty or hostile peer.
"""

import zlib
from typing import Final, NamedTuple

from watchdog.history.entry import HistoryEntries, head, read

SIZE: Final = 64 * 1024
"""The uncompressed size of a page for a peer. Small, so that it does not delay election traffic."""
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
    """A request for the newest matching history entries that fit into `size` bytes."""

    size: int = SIZE
    before: int = 0
    """Match only entries with a lower sequence number; 0 for no limit."""
    until_ms: int = 0
    """Match only entries up to this Unix time on the node; 0 for no limit."""
    moves: bool = False
    """Match only the events in MOVES."""

    @property
    def packed_max(self) -> int:
        return self.size // RATIO


class HistoryPage(NamedTuple):
    """Consecutive lines of a history file, either plain or compressed."""

    lines: bytes
    before: int
    """`HistoryQuery.before` for the next older page; 0 if there is none."""


def packed(page: HistoryPage, size_max: int = PACKED_MAX) -> HistoryPage:
    """Compress a page, leaving its oldest lines for the next page if it exceeds `size_max`."""
    lines, before = page
    while len(data := zlib.compress(lines, LEVEL)) > size_max:
        lines = lines[lines.find(b"\n", len(lines) // 2) + 1 :]
        first = next((found for one in lines.splitlines() if (found := head(one))), None)
        before = first[0] if first else before
    return HistoryPage(data, before)


def unpacked(data: bytes) -> HistoryEntries:
    """Decompress and decode a page. Raise PageError if it is invalid."""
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
