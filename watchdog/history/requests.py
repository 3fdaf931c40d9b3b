"""Encodes the page requests and replies between the node process and the history process.

The first line of a packet is a JSON array; the compressed page follows it.
"""

import json
from typing import Final, NamedTuple

from watchdog.history.page import HistoryPage, HistoryQuery

PACKET_MAX: Final = 160 * 1024
STATE: Final = 0
"""The ID of an unsolicited reply, which only reports a change of the writer's state."""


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
    match _json(data):
        case [int(no), int(asked_ms), int(size), int(before), int(until_ms), bool(moves)]:
            return PageRequest(no, asked_ms, HistoryQuery(size, before, until_ms, moves))
    return None


def pack_reply(reply: PageReply) -> bytes:
    head = [reply.no, reply.page.before, reply.error, reply.state]
    return json.dumps(head).encode() + b"\n" + reply.page.lines


def read_reply(data: bytes) -> PageReply | None:
    """Decode a reply; return None if the packet is malformed."""
    head, _, lines = data.partition(b"\n")
    match _json(head):
        case [int(no), int(before), str(error), str(state)]:
            return PageReply(no, HistoryPage(lines, before), error, state)
    return None


def _json(data: bytes) -> object:
    try:
        return json.loads(data)
    except ValueError:
        return None
