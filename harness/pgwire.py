"""The minimum of the PostgreSQL protocol (version 3) for one query on a new connection.

With trust authentication the start-up packet and the query can be sent together. The result is the
first DataRow, and is valid after CommandComplete, when an INSERT has committed. See the PostgreSQL
manual, "Frontend/Backend Protocol", 55.7.
"""

import struct
from collections.abc import Iterator
from typing import Final

_HEAD: Final = struct.Struct("!ci")
_LENGTH: Final = struct.Struct("!i")
_COLUMNS: Final = struct.Struct("!h")
_VERSION: Final = 3 << 16
HEAD_SIZE: Final = _HEAD.size
AUTHENTICATION: Final = b"R"
"""Its body is zero if the login has succeeded."""
ERROR: Final = b"E"
READY: Final = b"Z"
ROW: Final = b"D"
COMPLETE: Final = b"C"
GOODBYE: Final = _HEAD.pack(b"X", _LENGTH.size)
"""Terminate."""


def start_up(user: str, database: str) -> bytes:
    """The packet that opens a session; the only one without a type."""
    words = b"\0".join(w.encode() for w in ("user", user, "database", database)) + b"\0\0"
    return struct.pack("!ii", 2 * _LENGTH.size + len(words), _VERSION) + words


def question(sql: str) -> bytes:
    """A simple query."""
    text = sql.encode() + b"\0"
    return _HEAD.pack(b"Q", _LENGTH.size + len(text)) + text


def packets(data: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield type and body of each whole packet; ValueError when it is not this protocol."""
    at = 0
    while at + _HEAD.size <= len(data):
        kind, length = _HEAD.unpack_from(data, at)
        if length < _LENGTH.size:
            raise ValueError(f"a packet of {length} bytes")
        end = at + 1 + length
        if end > len(data):
            return
        yield kind, data[at + _HEAD.size : end]
        at = end


def is_complete(data: bytes) -> bool:
    """Whether a statement has been done, and committed."""
    return any(kind == COMPLETE for kind, _ in packets(data))


def last_column(data: bytes) -> str | None:
    """The last column of the first row, or None while there is no row."""
    row = next((body for kind, body in packets(data) if kind == ROW), None)
    return None if row is None else ["", *columns(row)][-1]


def columns(row: bytes) -> Iterator[str]:
    """The values in the body of a DataRow. NULL is empty."""
    at = _COLUMNS.size
    for _ in range(*_COLUMNS.unpack_from(row)):
        start = at + _LENGTH.size
        at = start + max(*_LENGTH.unpack_from(row, at), 0)
        yield row[start:at].decode(errors="replace")
