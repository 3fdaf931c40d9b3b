"""The format of a log line, the same in every process: `event=off level=info ...`. Pure.

Values come from peers, operators and watched programs. So text that could look like another field
or line is quoted and escaped, and a long value is cut, with a note. Each process writes its lines
in its own way (`log.py` in its room), so that the log delays nothing.
"""

import json
from collections.abc import Callable, Mapping
from typing import Final, Literal, NamedTuple

VALUE_SIZE_MAX: Final = 2000
PIPE_LINE_MAX: Final = 4096
"""Bytes that a writable pipe takes without blocking (PIPE_BUF)."""

Level = Literal["info", "warning", "error", "alarm"]
Value = str | int | float | bool | None
Also = Callable[[Level, str, Mapping[str, Value]], None]
"""Gets level, event and fields of each line, too: the history of the node."""


class LogStyle(NamedTuple):
    """What all lines of one process have in common."""

    node: str
    part: str
    as_json: bool


def line(style: LogStyle, level: Level, event: str, fields: Mapping[str, Value], at: str) -> bytes:
    """The line as bytes, with its end. `at` is the time of day."""
    head = {"event": event, "level": level, "node": style.node, "part": style.part}
    # `head` comes last too: `fields` cannot replace it.
    everything: dict[str, Value] = {**head, **fields, "at": at, **head}
    return (render_json(everything) if style.as_json else render(everything)).encode() + b"\n"


def cut_for_pipe(line: bytes) -> bytes:
    """The line, cut to PIPE_LINE_MAX bytes."""
    return line if len(line) <= PIPE_LINE_MAX else line[: PIPE_LINE_MAX - 1] + b"\n"


def render(fields: Mapping[str, Value]) -> str:
    """The fields as key=value. A value that is not one plain word is quoted as in JSON."""
    return " ".join(f"{key}={_word(value)}" for key, value in fields.items())


def render_json(fields: Mapping[str, Value]) -> str:
    """The same fields as a JSON object."""
    return json.dumps({key: _cut(value) for key, value in fields.items()}, separators=(",", ":"))


def _word(value: Value) -> str:
    match value:
        case None:
            return "none"
        case bool():
            return "true" if value else "false"
        case str():
            text = str(_cut(value))
            plain = text and all(33 <= ord(char) < 127 and char not in '"=\\' for char in text)
            return text if plain else json.dumps(text)
        case _:
            return str(value)


def _cut(value: Value) -> Value:
    if isinstance(value, str) and len(value) > VALUE_SIZE_MAX:
        return f"{value[:VALUE_SIZE_MAX]}... ({len(value)} characters)"
    return value
