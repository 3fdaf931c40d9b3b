"""Encodes pages of a node's event history, and the packets that request and return a page.

The history process replies with a JSON array on one line, followed by the compressed page. The
decompressed size is limited, because a page may come from a faulty or hostile peer.
"""

import json
import zlib
from typing import Final, NamedTuple

from watchdog.log.history_format import HistoryEntries, head, loads, read

PACKET_MAX: Final = 160 * 1024
STATE: Final = 0
"""The request ID of an unsolicited reply, which reports that writing failed or recovered."""
SIZE: Final = 64 * 1024
"""The uncompressed size of a history page for a peer; small, so as not to delay heartbeats."""
LOCAL_SIZE: Final = 512 * 1024
"""The uncompressed size of a page for a local reader, in bytes."""
RATIO: Final = 4
"""The compression ratio that a history page must reach; otherwise it is shortened."""
PACKED_MAX: Final = SIZE // RATIO
LEVEL: Final = 6
MOVES: Final = (
    *("election_won", "escalated", "coordinator_changed"),
    *("prepares", "resigns", "going_off", "sentinel_acted"),
    *("coordinator_lost", "coordinator_returned"),
    *("external_awaited", "external_arrived", "external_lost"),
)
"""The names of the log events from which changes of coordinator are reconstructed."""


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
    """Whether to match only the events that record a change of coordinator."""

    @property
    def packed_max(self) -> int:
        return self.size // RATIO


class HistoryPage(NamedTuple):
    """Consecutive lines of a history file, either plain or compressed."""

    lines: bytes
    before: int
    """The cursor (a sequence number) for requesting the next older page; 0 if there is none."""


def packed(page: HistoryPage, size_max: int = PACKED_MAX) -> HistoryPage:
    """Compress a history page, omitting its oldest lines until it fits into `size_max` bytes."""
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
        # One byte more than allowed reveals an oversized page without expanding all of it.
        lines = unpacker.decompress(data, LOCAL_SIZE + 1)
    except zlib.error as error:
        raise PageError(f"invalid compressed page: {error}") from None
    if len(lines) > LOCAL_SIZE:
        raise PageError(f"a page of more than {LOCAL_SIZE} bytes")
    if not unpacker.eof:
        raise PageError("the page is truncated")
    return read(lines)


class PageRequest(NamedTuple):
    """The node process's request for a page of the local history."""

    no: int
    """The request ID, which the reply repeats."""
    asked_ms: int
    """CLOCK_BOOTTIME when the request was sent, so that expired requests can be dropped."""
    query: HistoryQuery


class PageReply(NamedTuple):
    """The history process's reply: a compressed page, or a non-empty `error`."""

    no: int
    page: HistoryPage
    error: str
    state: str
    """The error of the last write to the history; "" if it succeeded."""


def pack_request(request: PageRequest) -> bytes:
    return json.dumps([request.no, request.asked_ms, *request.query]).encode()


def read_request(data: bytes) -> PageRequest | None:
    """Decode a request; return None if the packet is malformed."""
    match loads(data):
        case [int(no), int(asked_ms), int(size), int(before), int(until_ms), bool(moves)]:
            return PageRequest(no, asked_ms, HistoryQuery(size, before, until_ms, moves))
    return None


def pack_reply(reply: PageReply) -> bytes:
    header = [reply.no, reply.page.before, reply.error, reply.state]
    return json.dumps(header).encode() + b"\n" + reply.page.lines


def read_reply(data: bytes) -> PageReply | None:
    """Decode a reply; return None if the packet is malformed."""
    header, _, lines = data.partition(b"\n")
    match loads(header):
        case [int(no), int(before), str(error), str(state)]:
            return PageReply(no, HistoryPage(lines, before), error, state)
    return None
