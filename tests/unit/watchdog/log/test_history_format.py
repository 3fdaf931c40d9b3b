"""Entries of the history: what is written is read again, whatever else is in the file."""

import json

from watchdog.log import history_format
from watchdog.log.history_format import SIZE_MAX, HistoryEntries, head, line, pack, read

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
        assert len(pack("node", "info", "x", fields, 1, 1)) <= SIZE_MAX
