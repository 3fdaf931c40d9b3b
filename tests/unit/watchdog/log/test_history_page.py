"""Pages travel compressed, are never too long, and are unpacked within a limit."""

import random
import zlib

import pytest

from watchdog.log.history_format import line, pack
from watchdog.log.history_page import (
    LOCAL_SIZE,
    PACKED_MAX,
    HistoryPage,
    HistoryQuery,
    PageError,
    PageReply,
    PageRequest,
    pack_reply,
    pack_request,
    packed,
    read_reply,
    read_request,
    unpacked,
)


def lines(count: int, text: str = "") -> bytes:
    """So many entries; without `text` they cannot be compressed."""
    rng = random.Random(1)
    return b"".join(
        line(no, pack("node", "info", "x", {"t": text or rng.randbytes(150).hex()}, 1, 1))
        for no in range(1, count + 1)
    )


def test_a_page_is_read_as_it_was_packed() -> None:
    """Ordinary entries are much alike, so 64 KiB of them fit."""
    data, before = packed(HistoryPage(lines(800, "postgres: no process"), 7))
    assert before == 7
    assert len(unpacked(data).entries) == 800
    assert len(data) < PACKED_MAX


def test_a_page_that_is_too_long_leaves_its_oldest_lines_for_the_next() -> None:
    """Texts from outside may be anything."""
    data, before = packed(HistoryPage(lines(170), 0))
    found = unpacked(data).entries
    assert len(data) <= PACKED_MAX
    assert (found[0].no, found[-1].no) == (before, 170)
    assert 1 < before < 100


def test_an_invalid_page_is_refused() -> None:
    """It comes from another machine."""
    for data, text in (
        (b"garbage", "invalid compressed page"),
        (zlib.compress(bytes(LOCAL_SIZE + 1)), "more than"),
        (zlib.compress(bytes(10 << 20)), "more than"),
        (zlib.compress(bytes(100))[:-3], "is truncated"),
    ):
        with pytest.raises(PageError, match=text):
            unpacked(data)


def test_a_page_request_survives_encoding() -> None:
    """The history process gets it from the node process."""
    question = PageRequest(7, 123, HistoryQuery(1024, 9, 1_700_000_000_000, moves=True))
    assert read_request(pack_request(question)) == question


@pytest.mark.parametrize("lines", [b"", b"x\n\0\n{}"])
def test_a_page_reply_survives_encoding(lines: bytes) -> None:
    """Its page may contain any bytes."""
    answer = PageReply(7, HistoryPage(lines, 5), "", "No space left on device")
    assert read_reply(pack_reply(answer)) == answer


@pytest.mark.parametrize("data", [b"", b"\xff", b"{}", b"[1]", b'["a", 2, 3, 4, 5, true]'])
def test_malformed_packets_are_rejected(data: bytes) -> None:
    """Another version may run at the other end for a moment."""
    assert read_request(data) is None
    assert read_reply(data) is None
