"""Frames of the control socket: type byte, signed 32-bit length, JSON object. No I/O.

The format is pgpool's, so that its clients can connect. An oversized length is rejected before the
body is buffered, which bounds the memory a client can consume. A reply body ends with one NUL,
which the length includes; in a request the NUL is optional.
"""

import json
import math
import struct
from typing import Final, NamedTuple

HEADER: Final = struct.Struct("!ci")
REQUEST_SIZE_MAX: Final = 64 * 1024
"""Maximum size of the body of a request, in bytes."""
REPLY_SIZE_MAX: Final = 1024 * 1024
"""Maximum size of the body of a reply, in bytes; protects clients from a broken server."""
KEYS_MAX: Final = 64
DEPTH_MAX: Final = 32
"""Maximum JSON nesting depth, so that whatever is parsed can also be serialized again."""


class FramingError(ValueError):
    """The received bytes are not a valid frame, or the body is not a JSON object."""


class Frame(NamedTuple):
    """One request or reply: its type (one character) and the bytes of its body."""

    kind: str
    data: bytes


class FrameReader:
    """Splits a stream of bytes into frames; bodies above `size_max` are refused."""

    def __init__(self, size_max: int = REQUEST_SIZE_MAX) -> None:
        self._size_max = size_max
        self._buffer = bytearray()

    @property
    def has_begun(self) -> bool:
        return bool(self._buffer)

    def feed(self, data: bytes = b"") -> Frame | None:
        """Buffer `data` and return the first complete frame; call without data for further frames.

        Raises FramingError as soon as the declared length is invalid.
        """
        self._buffer += data
        if len(self._buffer) < HEADER.size:
            return None
        kind, length = HEADER.unpack_from(self._buffer)
        if not 0 <= length <= self._size_max:
            what = f"a body of {length} bytes was declared, 0 to {self._size_max} are allowed"
            raise FramingError(what)
        end = HEADER.size + length
        if len(self._buffer) < end:
            return None
        body = bytes(self._buffer[HEADER.size : end])
        del self._buffer[:end]
        return Frame(kind.decode("latin-1"), body)


def pack_request(kind: str, body: dict[str, object]) -> bytes:
    """Return the bytes of a request of type `kind`. Raises FramingError if it is too long."""
    return _pack(kind, _json(body), REQUEST_SIZE_MAX)


def pack_reply(kind: str, body: dict[str, object] | None) -> bytes:
    """Return the bytes of a reply, empty if `body` is None. Raises FramingError if too long."""
    data = b"" if body is None else _json(body) + b"\0"
    return _pack(kind, data, REPLY_SIZE_MAX)


def parse_body(data: bytes) -> dict[str, object]:
    """Return the JSON object in `data`. Raises FramingError for anything else."""
    try:
        body = json.loads(
            data.removesuffix(b"\0").decode("utf-8"),
            strict=False,  # old clients send control characters unescaped
            object_pairs_hook=_first_wins,
            parse_constant=_finite,
            parse_float=_finite,
        )
        if b"\\ud" in data.lower():
            # Reject lone surrogates, which could not be encoded again.
            json.dumps(body, ensure_ascii=False).encode()
    except (ValueError, RecursionError) as error:
        what = "the body is not JSON"
        raise FramingError(what) from error
    if not isinstance(body, dict) or len(body) > KEYS_MAX:
        what = f"the body is not a JSON object of at most {KEYS_MAX} keys"
        raise FramingError(what)
    if _is_deep(body):
        what = f"the body has more than {DEPTH_MAX} objects and lists inside each other"
        raise FramingError(what)
    return body


def _is_deep(body: object) -> bool:
    layer: list[object] = [body]
    for _ in range(DEPTH_MAX):
        layer = [
            inner
            for outer in layer
            for inner in (outer.values() if isinstance(outer, dict) else _elements(outer))
            if isinstance(inner, dict | list)
        ]
        if not layer:
            return False
    return True


def _elements(outer: object) -> list[object]:
    return outer if isinstance(outer, list) else []


def _first_wins(pairs: list[tuple[str, object]]) -> dict[str, object]:
    """Build a JSON object in which the first value of a duplicate key wins, as in pgpool."""
    found: dict[str, object] = {}
    for key, value in pairs:
        found.setdefault(key, value)
    return found


def _finite(text: str) -> float:
    value = float(text)
    if not math.isfinite(value):
        what = f"{text} is not JSON"
        raise ValueError(what)
    return value


def _json(body: dict[str, object]) -> bytes:
    text = json.dumps(body, separators=(",", ":"), ensure_ascii=False)
    # Bytes of a file name that are not valid UTF-8 become an escape, which is valid JSON.
    return text.encode(errors="backslashreplace")


def _pack(kind: str, data: bytes, size_max: int) -> bytes:
    if len(data) > size_max:
        what = f"a body of {len(data)} bytes is longer than the {size_max} that are allowed"
        raise FramingError(what)
    return HEADER.pack(kind.encode("latin-1"), len(data)) + data
