"""Parses and formats durations as written in the configuration file, such as `1.5s`."""

import re
from typing import Final

UNITS_MS: Final = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000}
_duration: Final = re.compile(r"(\d{1,12}(?:\.\d{1,6})?) ?(ms|s|m|h)").fullmatch


def in_ms(text: str) -> float | None:
    """Parse a duration such as `200ms`, `1.5s`, `2 m` or `1h` into ms; None if invalid."""
    match = _duration(text.strip())
    return None if match is None else float(match[1]) * UNITS_MS[match[2]]


def format_ms(ms: int) -> str:
    """Format milliseconds in the largest unit that gives a whole number, such as `2m`."""
    for unit in ("h", "m", "s"):
        if ms and ms % UNITS_MS[unit] == 0:
            return f"{ms // UNITS_MS[unit]}{unit}"
    return f"{ms}ms"
