"""Encodes the replicated operator commands, for their file and for the peer status message.

The encoding is the msgpack array [version, wall clock in ms, [entry, ...]], compressed with zlib.
On decoding, entries are aged by the wall-clock time since encoding, to account for this node's
downtime. They never become younger. Version 0.2.0 reads only the uncompressed form, with fewer
entries.
"""

import contextlib
import zlib
from collections.abc import Callable
from typing import Final

import msgpack

from watchdog.core.maintenance import CAPACITY, SERVICE_KINDS, Entries, split_for_0_2
from watchdog.core.messages import MaintenanceEntry
from watchdog.wire.fields import (
    PIECE_SIZE_MAX,
    FieldKind,
    describe,
    read_piece,
    read_u64,
    read_work,
)
from watchdog.wire.limits import check_limits

VERSION: Final = 1
SIZE_MAX: Final = 3_900
"""The space in bytes for the commands in one copy of their file, excluding header and checksum."""
UNCOMPRESSED_SIZE_MAX: Final = 32 * 1024
TEXT_SIZES: Final = (256, 64, 16, 0)
"""Texts are truncated to each of these lengths in turn until the entries fit."""
_ARRAY_SIZE: Final = 3


class MaintenanceRecordError(ValueError):
    """The bytes are not a valid list of operator commands."""


def pack_commands(entries: Entries, wall_ms: int) -> bytes:
    return _fit(entries, wall_ms, zlib.compress)


def unpack_commands(packed: bytes, wall_ms: int) -> Entries:
    try:
        plain = zlib.decompressobj().decompress(packed, UNCOMPRESSED_SIZE_MAX)
    except zlib.error as error:
        raise MaintenanceRecordError(f"operator commands: {error}") from None
    return unpack_work(plain, wall_ms)


def pack_work(entries: Entries, wall_ms: int) -> bytes:
    """Encode the entries that version 0.2.0 can read, in its format."""
    return _fit(split_for_0_2(entries)[0], wall_ms, bytes)


def unpack_work(packed: bytes, wall_ms: int) -> Entries:
    """Decode uncompressed operator commands, aged to `wall_ms`. Raises MaintenanceRecordError."""
    try:
        check_limits(packed)
        array = msgpack.unpackb(
            packed, use_list=False, max_array_len=sum(CAPACITY.values()), max_map_len=0
        )
        if not isinstance(array, tuple) or len(array) != _ARRAY_SIZE or array[0] != VERSION:
            raise MaintenanceRecordError(f"the format of another version: {describe(array)}")
        _, stored_ms, rows = array
        passed_ms = max(0, wall_ms - read_u64(stored_ms))
        if not isinstance(rows, tuple):
            raise MaintenanceRecordError(f"{describe(rows)} instead of a list")
        return tuple(_older(read_work(row), passed_ms) for row in rows)
    except (ValueError, msgpack.UnpackException) as error:
        raise MaintenanceRecordError(f"operator commands: {error}") from None


def read_service_commands(rows: object) -> Entries:
    entries = []
    for row in rows if isinstance(rows, list) else ():
        with contextlib.suppress(ValueError, TypeError):
            entry = read_work(tuple(row))
            if entry.kind in SERVICE_KINDS and (entry.by + entry.reason).isprintable():
                entries.append(entry)
    return tuple(entries)


def _fit(entries: Entries, wall_ms: int, compress: Callable[[bytes], bytes]) -> bytes:
    """Encode `entries` within the size limit, truncating texts and, if needed, the list itself."""
    for size in TEXT_SIZES:
        rows = [one._replace(by=one.by[:size], reason=one.reason[:size]) for one in entries]
        plain = msgpack.packb((VERSION, max(0, wall_ms), rows))
        if len(plain) <= UNCOMPRESSED_SIZE_MAX and len(packed := compress(plain)) <= SIZE_MAX:
            return packed
    return _fit(entries[:-1], wall_ms, compress)


def _older(work: MaintenanceEntry, ms: int) -> MaintenanceEntry:
    is_aging = work.for_ms and work.kind not in SERVICE_KINDS
    return work._replace(age_ms=work.age_ms + ms) if is_aging else work


def _write_pieces(entries: Entries) -> tuple[bytes, ...]:
    packed = pack_commands(entries, 0) if entries else b""
    return tuple(packed[at : at + PIECE_SIZE_MAX] for at in range(0, len(packed), PIECE_SIZE_MAX))


def _read_pieces(value: object) -> Entries:
    if not isinstance(value, tuple):
        raise ValueError("an array of pieces")  # noqa: TRY004 every reader raises ValueError
    return unpack_commands(b"".join(map(read_piece, value)), 0) if value else ()


COMMANDS: Final = FieldKind("commands", _read_pieces, write=_write_pieces)
"""The field type of operator commands, compressed to stay within older decoders' limits."""
