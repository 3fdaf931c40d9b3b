"""One event in the history of a node, as bytes and back. Pure.

An entry is a line: version, checksum, number, then a JSON array. A line that is damaged, or of a
newer version, is counted and left out; all others still count. So there is no header that could be
lost, and an older version of quorumdog can continue a file of a newer one.
"""

import json
import zlib
from collections.abc import Mapping
from typing import Final, NamedTuple

Value = str | int | float | bool | None

VERSION: Final = b"1"
SIZE_MAX: Final = 4000
"""Bytes of the JSON array. Longer texts are cut."""
TEXT_MAX: Final = 600
"""Characters of one value. The end of a long text says more than its middle."""
SHORT_TEXT_MAX: Final = 60
"""The limit per value if the entry would otherwise exceed SIZE_MAX."""
COLUMNS: Final = 4
FIELDS: Final = 6


class HistoryEntry(NamedTuple):
    """What happened, when, and in which process of the node."""

    no: int
    """Rises with each entry of the node."""
    at_ms: int
    """Wall clock of the node: ms since 1970."""
    boot_ms: int
    """CLOCK_BOOTTIME of the machine. It never jumps."""
    part: str
    """The process: guardian, node, lifecheck or web."""
    level: str
    event: str
    """The same name as in the log."""
    fields: Mapping[str, Value]

    def text(self, name: str) -> str:
        """A field as text; "" if it is missing."""
        value = self.fields.get(name)
        return "" if value is None or value == "none" else str(value)

    def integer(self, name: str) -> int:
        """A field as an integer; 0 if it is missing or something else."""
        value = self.fields.get(name)
        if isinstance(value, str) and value.isdecimal():
            return int(value)
        return value if type(value) is int else 0


class HistoryEntries(NamedTuple):
    """What was read, in the order of the numbers."""

    entries: tuple[HistoryEntry, ...]
    damaged: int
    """Lines whose checksum is wrong."""
    newer: int
    """Lines of a newer version of quorumdog."""


def pack(
    part: str, level: str, event: str, fields: Mapping[str, Value], at_ms: int, boot_ms: int
) -> bytes:
    """The JSON array of an entry, at most SIZE_MAX bytes."""
    for size_max in (TEXT_MAX, SHORT_TEXT_MAX):
        short = {name: _cut(value, size_max) for name, value in fields.items()}
        data = _json([at_ms, boot_ms, part, level, event, short])
        if len(data) <= SIZE_MAX:
            return data
    return _json([at_ms, boot_ms, part, level, event, {}])


def line(no: int, packed: bytes) -> bytes:
    """The line of entry `no`."""
    body = b"%d %s" % (no, packed)
    return b"%s %08x %s\n" % (VERSION, zlib.crc32(body), body)


def head(data: bytes) -> tuple[int, int] | None:
    """Number and wall clock of a line, without a check of the rest; None if it has none."""
    columns = data.split(b" ", COLUMNS - 1)
    if len(columns) != COLUMNS or columns[0] != VERSION:
        return None
    number, at = columns[2], columns[3][1:].partition(b",")[0]
    return (int(number), int(at)) if number.isdigit() and at.isdigit() else None


def read(data: bytes) -> HistoryEntries:
    """All entries in `data`, which are whole lines."""
    valid: list[tuple[int, bytes]] = []
    damaged = newer = 0
    for text in data.splitlines():
        if (checked := _checked(text)) is not None:
            valid.append(checked)
        elif _is_newer(text):
            newer += 1
        elif text:
            damaged += 1
    found = [
        _entry(number, array) for (number, _), array in zip(valid, _arrays(valid), strict=True)
    ]
    entries = tuple(entry for entry in found if entry is not None)
    return HistoryEntries(entries, damaged + len(found) - len(entries), newer)


def _checked(text: bytes) -> tuple[int, bytes] | None:
    """Number and JSON array of a line; None if it is damaged or of another version."""
    version, _, rest = text.partition(b" ")
    checksum, _, body = rest.partition(b" ")
    if version != VERSION or checksum != b"%08x" % zlib.crc32(body):
        return None
    number, _, packed = body.partition(b" ")
    return (int(number), packed) if number.isdigit() else None


def _arrays(valid: list[tuple[int, bytes]]) -> list[object]:
    """The arrays of all lines. One call for all of them takes half the time."""
    try:
        arrays = json.loads(b"[%s]" % b",".join(packed for _, packed in valid))
    except (ValueError, RecursionError):
        arrays = None
    if arrays is not None and len(arrays) == len(valid):
        return list(arrays)
    return [_array(packed) for _, packed in valid]


def _array(packed: bytes) -> object:
    try:
        return json.loads(packed)
    except (ValueError, RecursionError):
        return None


def _entry(number: int, array: object) -> HistoryEntry | None:
    match array:
        case [int(at), int(boot), str(part), str(level), str(event), dict(fields), *_]:
            return HistoryEntry(number, at, boot, part, level, event, fields)
    return None


def _is_newer(text: bytes) -> bool:
    version = text.partition(b" ")[0]
    return version.isdigit() and len(version) < COLUMNS and int(version) > int(VERSION)


def _cut(value: Value, size_max: int) -> Value:
    if not isinstance(value, str) or len(value) <= size_max:
        return value
    return f"{value[: size_max // 3]} ... {value[-size_max * 2 // 3 :]}"


def _json(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()
