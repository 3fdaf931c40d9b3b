"""Formats text tables to fit the width of the terminal."""

import os
from collections.abc import Iterator, Sequence
from typing import Final

NARROWEST: Final = 40


def table(
    headings: Sequence[str], rows: Sequence[Sequence[str]], indent: str = "  "
) -> Iterator[str]:
    everything = [tuple(headings), *map(tuple, rows)]
    widths = [max(map(len, column)) for column in zip(*everything, strict=True)]
    for row in everything:
        cells = (cell.ljust(size) for cell, size in zip(row, widths, strict=True))
        yield indent + "  ".join(cells).rstrip()


def fitted(
    headings: Sequence[str],
    rows: Sequence[Sequence[str]],
    width: int,
    spare: Sequence[str],
    *,
    least: int | None = None,
    indent: str = "  ",
) -> Iterator[str]:
    """Yield the lines of a table, dropping columns until the table fits `width`.

    `spare` lists the columns that may be dropped, in order. If `least` is given, the last column is
    assumed to need at most that width, because the caller truncates it.
    """
    sizes = {
        name: max(map(len, column))
        for name, column in zip(headings, zip(headings, *rows, strict=True), strict=True)
    }
    if least is not None:
        sizes[headings[-1]] = min(sizes[headings[-1]], least)
    for name in spare:
        if len(indent) + sum(sizes.values()) + 2 * (len(sizes) - 1) <= width:
            break
        del sizes[name]
    kept = [index for index, name in enumerate(headings) if name in sizes]
    part = [[row[index] for index in kept] for row in (headings, *rows)]
    return table(part[0], part[1:], indent)


def cut(line: str, width: int) -> str:
    return line if len(line) <= width else line[: width - 3] + "..."


def columns(fd: int, default: int) -> int:
    """Return the terminal width of `fd`, falling back to $COLUMNS and then to `default`."""
    try:
        found = os.get_terminal_size(fd).columns
    except OSError:
        variable = os.environ.get("COLUMNS", "")
        found = int(variable) if variable.isdecimal() and len(variable) < 6 else 0
    return max(NARROWEST, found) if found else default
