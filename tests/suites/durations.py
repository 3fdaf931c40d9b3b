"""Files of measured durations. Each line has a number of seconds and the path of a test file."""

from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Final

VARIABLE: Final = "TEST_DURATIONS"
"""Names the file to which each run of pytest appends its durations."""


def read(file: Path) -> Counter[str]:
    """Return the total seconds of each test file."""
    totals: Counter[str] = Counter()
    for line in file.read_text(encoding="utf-8").splitlines():
        seconds, name = line.split(maxsplit=1)
        totals[name] += float(seconds)
    return totals


def append(file: Path, seconds: Mapping[str, float]) -> None:
    with file.open("ab", buffering=0) as opened:  # one write, because runs overlap
        opened.write(_text(seconds).encode())


def sort(file: Path) -> None:
    """Rewrite the file with one line for each test file, the longest first."""
    file.write_text(_text(dict(read(file).most_common())), encoding="utf-8")


def _text(seconds: Mapping[str, float]) -> str:
    return "".join(f"{value:6.1f} {name}\n" for name, value in seconds.items())
