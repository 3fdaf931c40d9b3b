"""Formats log lines as key=value pairs and limits their rate, for every process. No I/O.

Values may come from peers, operators and monitored programs. Text that could be mistaken for
another field or line is therefore quoted and escaped, and long values are truncated.

`EventRateLimiter` keeps a client from filling the disk. Each event has its own token bucket, so a
flood of one event does not hide another. While a bucket is empty its lines are only counted, and
the next line that is written reports the count.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from typing import Final, Literal, NamedTuple

LISTED_MAX: Final = 16
VALUE_SIZE_MAX: Final = 2000
PIPE_LINE_MAX: Final = 4096
"""Bytes that a writable pipe accepts without blocking (PIPE_BUF)."""

Level = Literal["info", "warning", "error", "alarm"]
Value = str | int | float | bool | None
Also = Callable[[Level, str, Mapping[str, Value]], None]
"""A callback that receives each log line's level, event and fields, for the node's history."""


class LogStyle(NamedTuple):
    node: str
    part: str
    as_json: bool


def line(style: LogStyle, level: Level, event: str, fields: Mapping[str, Value], at: str) -> bytes:
    """Encode a log line with its newline. `at` is the formatted wall-clock time."""
    head = {"event": event, "level": level, "node": style.node, "part": style.part}
    # `head` is repeated so that its keys come first and `fields` cannot override them.
    merged: dict[str, Value] = {**head, **fields, "at": at, **head}
    return (render_json(merged) if style.as_json else render(merged)).encode() + b"\n"


def cut_for_pipe(line: bytes) -> bytes:
    """Truncate a log line, keeping its newline, so that a pipe accepts it without blocking."""
    return line if len(line) <= PIPE_LINE_MAX else line[: PIPE_LINE_MAX - 1] + b"\n"


def render(fields: Mapping[str, Value]) -> str:
    """Format fields as key=value pairs. Any value but a plain word is quoted as in JSON."""
    return " ".join(f"{key}={_format_value(value)}" for key, value in fields.items())


def render_json(fields: Mapping[str, Value]) -> str:
    return json.dumps(
        {key: _truncate(value) for key, value in fields.items()}, separators=(",", ":")
    )


def _format_value(value: Value) -> str:
    match value:
        case None:
            return "none"
        case bool():
            return "true" if value else "false"
        case str():
            text = str(_truncate(value))
            plain = text and all(33 <= ord(char) < 127 and char not in '"=\\' for char in text)
            return text if plain else json.dumps(text)
        case _:
            return str(value)


def _truncate(value: Value) -> Value:
    if isinstance(value, str) and len(value) > VALUE_SIZE_MAX:
        return f"{value[:VALUE_SIZE_MAX]}... ({len(value)} characters)"
    return value


def abridged(items: Sequence[str], separator: str = ", ") -> str:
    """Join `items`. If there are more than LISTED_MAX, the rest is only counted."""
    rest = len(items) - LISTED_MAX
    return separator.join(items[:LISTED_MAX]) + (f" and {rest} more" if rest > 0 else "")


BURST: Final = 100
"""The largest burst of log lines allowed for one event. Normal operation stays below it."""
PER_S: Final = 1.0
"""The sustained number of log lines per second allowed for one event."""
EVENTS_MAX: Final = 256
"""Maximum number of event names that are rate-limited separately; the code has fewer."""
OTHER: Final = "other"


class EventRateLimiter:
    def __init__(self, per_s: float = PER_S) -> None:
        self._per_s = per_s
        self._buckets: dict[str, tuple[float, float]] = {}
        """For each event: the tokens left, and when they were counted, in seconds."""
        self._suppressed: dict[str, int] = {}

    def admit(self, event: str, now_s: float) -> int | None:
        """Apply the rate limit to one log line of `event`.

        Return None if the line must be dropped. Otherwise return how many lines of this event were
        dropped since the last one that was written.
        """
        key = event if event in self._buckets or len(self._buckets) < EVENTS_MAX else OTHER
        left, at_s = self._buckets.get(key, (float(BURST), now_s))
        left = min(float(BURST), left + max(0.0, now_s - at_s) * self._per_s)
        if left < 1:
            self._buckets[key] = left, now_s
            self._suppressed[key] = self._suppressed.get(key, 0) + 1
            return None
        self._buckets[key] = left - 1, now_s
        return self._suppressed.pop(key, 0)
