"""Pages travel compressed, are never too long, and are unpacked within a limit."""

import random
import zlib

import pytest

from watchdog.history.entry import line, pack
from watchdog.history.page import LOCAL_SIZE, PACKED_MAX, HistoryPage, PageError, packed, unpacked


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


def test_what_is_no_page_is_refused() -> None:
    """It comes from another machine."""
    for data, text in (
        (b"garbage", "no compressed page"),
        (zlib.compress(bytes(LOCAL_SIZE + 1)), "more than"),
        (zlib.compress(bytes(10 << 20)), "more than"),
        (zlib.compress(bytes(100))[:-3], "not complete"),
    ):
        with pytest.raises(PageError, match=text):
            unpacked(data)
