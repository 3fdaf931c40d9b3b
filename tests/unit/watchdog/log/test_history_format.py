"""Entries of the history: what is written is read again, whatever else is in the file.

Pages travel compressed, are never too long, and are unpacked within a limit.
"""

import json
import random
import zlib

import pytest

from watchdog.log import history_format
from watchdog.log.history_format import (
    ENTRY_SIZE_MAX,
    LOCAL_PAGE_SIZE,
    PACKED_MAX,
    HistoryEntries,
    HistoryPage,
    HistoryQuery,
    PageError,
    PageReply,
    PageRequest,
    compress_page,
    decompress_page,
    head,
    line,
    pack,
    pack_reply,
    pack_request,
    read,
    read_reply,
    read_request,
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
    data, before = compress_page(HistoryPage(lines(800, "postgres: no process"), 7))
    assert before == 7
    assert len(decompress_page(data).entries) == 800
    assert len(data) < PACKED_MAX


def test_a_page_that_is_too_long_leaves_its_oldest_lines_for_the_next() -> None:
    """Texts from outside may be anything."""
    data, before = compress_page(HistoryPage(lines(170), 0))
    found = decompress_page(data).entries
    assert len(data) <= PACKED_MAX
    assert (found[0].no, found[-1].no) == (before, 170)
    assert 1 < before < 100


def test_an_invalid_page_is_refused() -> None:
    """It comes from another machine."""
    for data, text in (
        (b"garbage", "invalid compressed page"),
        (zlib.compress(bytes(LOCAL_PAGE_SIZE + 1)), "more than"),
        (zlib.compress(bytes(10 << 20)), "more than"),
        (zlib.compress(bytes(100))[:-3], "is truncated"),
    ):
        with pytest.raises(PageError, match=text):
            decompress_page(data)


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


PACKED = pack("node", "info", "elected", {"term": "7", "votes": "b"}, 1000, 20)


def test_an_entry_is_read_as_it_was_written() -> None:
    """Number, both clocks, process, level, event and fields."""
    ((found,), damaged, newer) = read(line(3, PACKED))
    assert found == (3, 1000, 20, "node", "info", "elected", {"term": "7", "votes": "b"})
    assert (damaged, newer) == (0, 0)
    assert head(line(3, PACKED)) == (3, 1000)


def test_fields_are_read_as_text_or_as_a_number() -> None:
    """The core writes all its values as text, the guardian has numbers."""
    packed = pack("node", "info", "x", {"a": "12", "b": 3, "c": "none", "d": None}, 1, 1)
    ((found,), _, _) = read(line(1, packed))
    assert [found.integer(name) for name in "abcd"] == [12, 3, 0, 0]
    assert [found.text(name) for name in "abcde"] == ["12", "3", "", "", ""]


def test_only_the_damaged_line_is_skipped() -> None:
    """It is counted, and the entries before and after it still count."""
    bad = line(2, PACKED).replace(b"elected", b"elEcted")
    found = read(line(1, PACKED) + bad + b"\0\0\0garbage\n" + line(3, PACKED))
    assert [one.no for one in found.entries] == [1, 3]
    assert (found.damaged, found.newer) == (2, 0)


def test_lines_of_a_newer_version_are_counted_separately() -> None:
    """After a downgrade the user can be told that an upgrade brings them back."""
    found = read(b"2 something else\n" + line(9, PACKED))
    assert ([one.no for one in found.entries], found.damaged, found.newer) == ([9], 0, 1)


def test_extra_array_items_in_an_entry_are_ignored() -> None:
    """A later version may add some."""
    packed = json.dumps([1, 2, "node", "info", "x", {}, "more"]).encode()
    ((found,), _, _) = read(line(1, packed))
    assert found.event == "x"


def test_an_entry_of_another_shape_is_damaged() -> None:
    """Its checksum is right, but this version cannot use it."""
    for packed in (b"{}", b"[1,2]", b'[1,2,"a","b","c",null]', b"[" * 5000):
        assert read(line(1, packed)) == HistoryEntries((), 1, 0)


def test_a_long_text_keeps_its_beginning_and_its_end() -> None:
    """The last line of a traceback or of a program's output says most."""
    ((found,), _, _) = read(line(1, pack("node", "error", "x", {"why": "a" * 9000 + "z"}, 1, 1)))
    text = found.text("why")
    assert text.startswith("aaa")
    assert text.endswith("z")
    assert len(text) < history_format.TEXT_MAX + 10


def test_an_entry_never_exceeds_its_size() -> None:
    """Control characters take six bytes each; in the worst case the fields are left out."""
    for count, text in ((1, "\0" * 9000), (20, "\0" * 9000), (500, "x" * 100)):
        fields = {f"field{number}": text for number in range(count)}
        assert len(pack("node", "info", "x", fields, 1, 1)) <= ENTRY_SIZE_MAX
