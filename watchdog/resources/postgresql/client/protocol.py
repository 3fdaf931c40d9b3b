"""PostgreSQL's protocol, version 3: what is needed to log in and to ask one question. Pure.

There is no password: the keeper runs as the owner of the data directory and connects locally, where
`peer` or `trust` lets it in.
"""

import struct
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

VERSION: Final = 3 << 16
MESSAGE_SIZE_MAX: Final = 64 * 1024
TERMINATE: Final = b"X\0\0\0\4"
AUTHENTICATION: Final = b"R"
ROW: Final = b"D"
ERROR: Final = b"E"
READY: Final = b"Z"
AUTHENTICATION_OK: Final = bytes(4)
"""Body of an AUTHENTICATION message when nothing more is wanted."""
_HEAD: Final = struct.Struct("!ci")
_LENGTH: Final = struct.Struct("!i")
_COUNT: Final = struct.Struct("!h")


class PgProtocolError(Exception):
    """The bytes are not those of a PostgreSQL server."""


class PgMessage(NamedTuple):
    """One message of the server."""

    kind: bytes
    body: bytes


class PgErrorResponse(NamedTuple):
    """The server has refused something: SQLSTATE, and the text for people."""

    code: str
    text: str


def start_up(
    user: str, database: str, settings: Mapping[str, str], *, replication: bool = False
) -> bytes:
    """Return the first message of a connection."""
    options = {"user": user, "database": database, "application_name": "quorumdog", **settings}
    if replication:
        options["replication"] = "true"
    body = b"".join(f"{name}\0{value}\0".encode() for name, value in options.items()) + b"\0"
    return struct.pack("!ii", 2 * _LENGTH.size + len(body), VERSION) + body


def query(text: str) -> bytes:
    """Return a simple query."""
    body = text.encode() + b"\0"
    return _HEAD.pack(b"Q", _LENGTH.size + len(body)) + body


class PgMessageSplitter:
    """Splits the bytes of a connection into messages."""

    def __init__(self) -> None:
        self._rest = b""

    def feed(self, data: bytes) -> Iterator[PgMessage]:
        """Yield each message that is complete now. Raises ProtocolError."""
        self._rest += data
        while len(self._rest) >= _HEAD.size:
            kind, length = _HEAD.unpack_from(self._rest)
            if not _LENGTH.size <= length <= MESSAGE_SIZE_MAX:
                raise PgProtocolError(f"a message of {length} bytes")
            if len(self._rest) <= length:
                return
            body, self._rest = self._rest[_HEAD.size : length + 1], self._rest[length + 1 :]
            yield PgMessage(kind, body)


def row(body: bytes) -> tuple[str | None, ...]:
    """Return the values of a ROW. Raises ProtocolError."""
    try:
        (count,) = _COUNT.unpack_from(body)
        values: list[str | None] = []
        at = _COUNT.size
        for _ in range(count):
            (length,) = _LENGTH.unpack_from(body, at)
            at += _LENGTH.size
            if at + length > len(body):
                raise PgProtocolError("a row that cannot be read: a value is truncated")
            values.append(None if length < 0 else body[at : at + length].decode())
            at += max(length, 0)
    except (struct.error, UnicodeDecodeError) as error:
        raise PgProtocolError(f"a row that cannot be read: {error}") from None
    return tuple(values)


def error_response(body: bytes) -> PgErrorResponse:
    """Return code and text of an ERROR."""
    parts = (part.decode(errors="replace") for part in body.split(b"\0") if part)
    fields = {part[0]: part[1:] for part in parts}
    return PgErrorResponse(fields.get("C", ""), " ".join(fields.get("M", "no reason").split()))
