"""Bounds the size and depth of a long msgpack payload before it is decoded.

An empty array takes one byte on the wire but about 70 in memory, so a frame full of them would take
megabytes. Short payloads need no check: they cannot have more elements than bytes, and `codec`
limits their array lengths. Token sizes are from the msgpack specification.
"""

from typing import Final

SHORT_SIZE: Final = 1024
"""Payloads up to this size, which includes all ordinary messages, need no check of limits."""
ELEMENTS_MAX: Final = 1024
DEPTH_MAX: Final = 8

_SCALARS: Final = (
    dict.fromkeys([*range(0x81), 0x90, 0xC0, 0xC2, 0xC3, *range(0xE0, 0x100)], 0)
    | {0xA0 + size: size for size in range(32)}
    | {0xCA: 4, 0xCB: 8, 0xCC: 1, 0xCD: 2, 0xCE: 4, 0xCF: 8, 0xD0: 1, 0xD1: 2, 0xD2: 4, 0xD3: 8}
    | {0xD4: 2, 0xD5: 3, 0xD6: 5, 0xD7: 9, 0xD8: 17}
)
"""Maps a token's first byte to the size of its data. An empty map or array counts as a scalar."""
_FIXED: Final = {0x80 + pairs: 2 * pairs for pairs in range(1, 16)} | {
    0x90 + items: items for items in range(1, 16)
}
"""Maps the first byte of a fixarray or fixmap to its item count (two per key-value pair)."""
_BLOBS: Final = (
    {0xC4: (1, 0), 0xC5: (2, 0), 0xC6: (4, 0)}
    | {0xC7: (1, 1), 0xC8: (2, 1), 0xC9: (4, 1)}
    | {0xD9: (1, 0), 0xDA: (2, 0), 0xDB: (4, 0)}
)
"""Maps the first byte of a bin, ext or str token to (size of length field, size of type field)."""
_CONTAINERS: Final = {0xDC: (2, 1), 0xDD: (4, 1), 0xDE: (2, 2), 0xDF: (4, 2)}
"""Maps the first byte of an array or map token to (size of count field, items per element)."""


def check_limits(payload: bytes) -> None:
    """Raise ValueError if `payload` has more than ELEMENTS_MAX elements or nests too deeply.

    Truncated or malformed input is left to the parser, which reports it better and cannot build
    more elements than were counted here.
    """
    missing = [1]  # items still missing in each open container; the first is the payload
    at, end, scalars = 0, len(payload), _SCALARS
    for _ in range(ELEMENTS_MAX):
        if at >= end:
            return
        missing[-1] -= 1
        if (size := scalars.get(payload[at])) is not None:  # most tokens are scalars: a fast path
            at += 1 + size
        elif (token := _read_token(payload, at)) is None:
            return
        else:
            at, items = token
            if items:
                missing.append(items)
            if len(missing) > DEPTH_MAX + 1:
                raise ValueError(f"nested deeper than {DEPTH_MAX}")
        while not missing[-1]:
            missing.pop()
            if not missing:
                return
    raise ValueError(f"more than {ELEMENTS_MAX} elements")


def _read_token(payload: bytes, at: int) -> tuple[int, int] | None:
    """Return (offset of the next token, child items) of a blob or container; otherwise None."""
    first = payload[at]
    at += 1
    if (items := _FIXED.get(first)) is not None:
        return at, items
    if (blob := _BLOBS.get(first)) is not None:
        length_size, type_size = blob
        length = int.from_bytes(payload[at : at + length_size], "big")
        return at + length_size + type_size + length, 0
    if (container := _CONTAINERS.get(first)) is not None:
        count_size, items_each = container
        count = int.from_bytes(payload[at : at + count_size], "big")
        return at + count_size, count * items_each
    return None
