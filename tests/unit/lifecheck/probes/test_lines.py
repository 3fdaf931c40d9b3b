"""Lines of a log, whose bytes arrive in any pieces."""

from hypothesis import given
from hypothesis import strategies as st

from lifecheck.probes.lines import LINE_MAX, LineSplitter


@given(st.lists(st.binary(max_size=20), max_size=10))
def test_the_same_lines_come_out_however_the_bytes_were_cut(pieces: list[bytes]) -> None:
    """A program's write may end anywhere in a line."""
    cut, whole = LineSplitter(), LineSplitter()
    one_by_one = [line for piece in pieces if piece for line in cut.feed(piece)]
    joined = b"".join(pieces)
    assert one_by_one == (whole.feed(joined) if joined else [])
    assert cut.finish() == whole.finish()


def test_a_line_that_never_ends_is_kept_only_in_part() -> None:
    """Memory is limited, and the next line is read normally."""
    lines = LineSplitter()
    for _ in range(100):
        assert lines.feed(b"x" * 1000) == []
    assert lines.feed(b"y\nz\n") == [b"x" * LINE_MAX, b"z"]


def test_an_unterminated_last_line_is_returned_once() -> None:
    """The last message of a program that died is often cut short."""
    lines = LineSplitter()
    assert lines.feed(b"PANIC: no sp") == []
    assert lines.feed(b"") == []
    assert lines.feed(b"") == [b"PANIC: no sp"]
    assert lines.feed(b"") == []
    assert lines.feed(b"") == []
    assert lines.feed(b"ace\n") == [b"PANIC: no space"]


def test_a_line_that_grows_is_not_returned_before_its_end() -> None:
    """`ready$` must not match the beginning of `ready to die`."""
    lines = LineSplitter()
    lines.feed(b"rea")
    assert lines.feed(b"") == []
    assert lines.feed(b"dy") == []
    assert lines.feed(b"") == []
    assert lines.feed(b"\n") == [b"ready"]


def test_after_skipping_ahead_the_partial_line_is_dropped() -> None:
    """Half of a line could match although the whole line does not."""
    lines = LineSplitter()
    lines.drop(skipping=True)
    assert lines.feed(b"half\nwhole\n") == [b"whole"]
    lines.drop(skipping=True)
    lines.feed(b"half")
    assert [lines.feed(b""), lines.feed(b""), lines.finish()] == [[], [], []]
