"""Columns fit their cells, and lines fit the screen."""

from watchdog.cli.common.table import cut, fitted, table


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
