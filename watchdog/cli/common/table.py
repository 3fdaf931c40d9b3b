"""Formats tables and paragraphs to fit the terminal, and the quantities in them."""

import os
import re
from collections.abc import Iterator, Sequence
from typing import Final

NARROWEST: Final = 40
NONE: Final = "-"
KIB: Final = 1024
UNITS: Final = ("B", "kB", "MB", "GB", "TB")
MINUTE_S: Final = 60
HOUR_S: Final = 60 * MINUTE_S
DAY_S: Final = 24 * HOUR_S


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
        sizes.pop(name, None)
    kept = [index for index, name in enumerate(headings) if name in sizes]
    part = [[row[index] for index in kept] for row in (headings, *rows)]
    return table(part[0], part[1:], indent)


def cut(line: str, width: int) -> str:
    return line if len(line) <= width else line[: width - 3] + "..."


def wrapped(text: str, width: int) -> list[str]:
    """Wrap at spaces, but never inside a `command`, which is meant to be copied."""
    if len(text) <= width:
        return [text]
    lines: list[str] = []
    for word in re.findall(rf"(?<=with: )quorumdog .*|(?:`[^`]*`|\S){{1,{width - 4}}}", text):
        if lines and len(lines[-1]) + len(word) < width:
            lines[-1] += f" {word}"
        else:
            lines.append(f"    {word}" if lines else word)
    return lines


def columns(fd: int, default: int) -> int:
    """Return the terminal width of `fd`, falling back to $COLUMNS and then to `default`."""
    try:
        found = os.get_terminal_size(fd).columns
    except OSError:
        variable = os.environ.get("COLUMNS", "")
        found = int(variable) if variable.isdecimal() and len(variable) < 6 else 0
    return max(NARROWEST, found) if found else default


def rough_duration(seconds: float | None) -> str:
    """Format a duration in a single unit, such as `8 min`."""
    if seconds is None:
        return NONE
    if seconds < MINUTE_S:
        return f"{seconds:.1f} s"
    for unit_s, name in ((DAY_S, "d"), (HOUR_S, "h"), (MINUTE_S, "min")):
        if seconds >= 2 * unit_s:
            return f"{int(seconds // unit_s)} {name}"
    return f"{int(seconds)} s"


def rough_size(count: float) -> str:
    power = 0
    while count >= KIB and power < len(UNITS) - 1:
        count, power = count / KIB, power + 1
    return f"{count:.1f} {UNITS[power]}" if power else f"{count:.0f} B"
