"""Encodes the messages of a PostgreSQL server."""

import struct

AUTHENTICATION_OK = b"R\0\0\0\x08\0\0\0\0"
READY = b"Z\0\0\0\5I"


def message(kind: bytes, body: bytes) -> bytes:
    """One message."""
    return kind + struct.pack("!i", 4 + len(body)) + body


def row_of(*values: str | None) -> bytes:
    """Encode a DataRow message."""
    cells = [
        b"\xff\xff\xff\xff" if v is None else struct.pack("!i", len(v)) + v.encode() for v in values
    ]
    return message(b"D", struct.pack("!h", len(values)) + b"".join(cells))


def error(code: str, text: str) -> bytes:
    """An error."""
    return message(b"E", f"SFATAL\0C{code}\0M{text}\0\0".encode())
