"""Columns fit their cells, and lines fit the screen.

Output of `run` before it becomes the guardian must not delay the start.
"""

import os
import sys

import pytest

from watchdog.cli.common import output
from watchdog.cli.common.output import cut, fitted, nonblocking_stderr, table, write_or_drop


def test_columns_are_as_wide_as_their_widest_cell() -> None:
    """Lines have no blanks at the end."""
    assert list(table(("A", "B"), [("long", "x"), ("s", "")])) == [
        "  A     B",
        "  long  x",
        "  s",
    ]


def test_a_line_that_is_too_long_ends_with_dots() -> None:
    assert cut("x" * 12, 10) == "xxxxxxx..."
    assert cut("x" * 10, 10) == "x" * 10


ROWS = [("alpha", "10.0.0.11", "yes", "a long story"), ("b", "10.0.0.12", "no", "")]
HEADS = ("NODE", "ADDRESS", "UP", "SAYS")


def test_a_narrow_screen_loses_the_columns_that_matter_least() -> None:
    """Otherwise the end of each line would be cut, which is often the important part."""
    assert list(fitted(HEADS, ROWS, 80, ["ADDRESS"])) == list(table(HEADS, ROWS))
    narrow = list(fitted(HEADS, ROWS, 30, ["ADDRESS", "UP"]))
    assert narrow == ["  NODE   UP   SAYS", "  alpha  yes  a long story", "  b      no"]
    assert next(iter(fitted(HEADS, ROWS, 5, ["ADDRESS", "UP"]))) == "  NODE   SAYS"


def test_the_last_column_may_be_cut_before_another_one_is_left_out() -> None:
    """The beginning of a reason is usually enough."""
    assert "ADDRESS" in next(iter(fitted(HEADS, ROWS, 34, ["ADDRESS"], least=8)))
    assert "ADDRESS" not in next(iter(fitted(HEADS, ROWS, 34, ["ADDRESS"])))


def test_buffered_stderr_is_written_completely(capfd: pytest.CaptureFixture[str]) -> None:
    """Operators look there for the reason of a refusal."""
    with nonblocking_stderr():
        sys.stderr.write("why\n" * 5000)
        assert capfd.readouterr().err == ""
    assert capfd.readouterr().err == "why\n" * 5000


def test_a_stalled_reader_loses_output_but_does_not_block(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A supervisor with a full log disk keeps the pipe open but reads nothing."""
    monkeypatch.setattr(output, "PATIENCE_MS", 0)
    reader, writer = os.pipe()
    write_or_drop(writer, b"x" * (1 << 20))
    write_or_drop(writer, b"more")
    os.close(writer)
    assert set(os.read(reader, 1 << 20)) == set(b"x")
    os.close(reader)


def test_a_log_on_a_full_disk_does_not_prevent_start_up() -> None:
    """`quorumdog run 2>>file`."""
    full = os.open("/dev/full", os.O_WRONLY)
    write_or_drop(full, b"lost")
    os.close(full)
