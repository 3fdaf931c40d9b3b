"""Planned work as bytes, for the payload of a slot (`watchdog.system.slot_format`).

It is the msgpack array [version, wall clock in ms, [work, ...]]. The wall clock bridges the time in
which no process of this node ran: the orders are as much older as it has advanced. A clock that was
set back makes no order younger than it was when it was stored.
"""

from typing import Final

import msgpack

from watchdog.core.maintenance import WORK_MAX
from watchdog.core.messages import MaintenanceEntry
from watchdog.wire.fields import describe, read_u64, read_work

VERSION: Final = 1
SIZE_MAX: Final = 3_900
"""Bytes that fit into a slot beside its head, the name of the node and the checksum."""
SHORTER: Final = (256, 64, 16, 0)
"""To how many characters long texts are cut, one after the other, until everything fits."""
_ARRAY_SIZE: Final = 3


class MaintenanceRecordError(Exception):
    """No valid planned work, although the checksum of the slot is valid: another version."""


def pack_work(work: tuple[MaintenanceEntry, ...], wall_ms: int) -> bytes:
    """Encode the orders."""
    found = [_cut(work, max(0, wall_ms), most) for most in SHORTER]
    return max((packed for packed in found if len(packed) <= SIZE_MAX), key=len)


def _cut(work: tuple[MaintenanceEntry, ...], wall_ms: int, most: int) -> bytes:
    """The orders with texts of at most so many characters."""
    rows = [one._replace(by=one.by[:most], reason=one.reason[:most]) for one in work]
    packed: bytes = msgpack.packb((VERSION, wall_ms, rows))
    return packed


def unpack_work(packed: bytes, wall_ms: int) -> tuple[MaintenanceEntry, ...]:
    """Decode the orders, with their ages at `wall_ms`. Anything else raises WorkError."""
    try:
        array = msgpack.unpackb(packed, use_list=False, max_array_len=WORK_MAX, max_map_len=0)
        if not isinstance(array, tuple) or len(array) != _ARRAY_SIZE or array[0] != VERSION:
            raise MaintenanceRecordError(f"planned work of another version: {describe(array)}")
        _, stored_ms, rows = array
        passed_ms = max(0, wall_ms - read_u64(stored_ms))
        if not isinstance(rows, tuple):
            raise MaintenanceRecordError(f"planned work: {describe(rows)} instead of a list")
        return tuple(_older(read_work(row), passed_ms) for row in rows)
    except (ValueError, msgpack.UnpackException) as error:
        raise MaintenanceRecordError(f"planned work: {error}") from None


def _older(work: MaintenanceEntry, ms: int) -> MaintenanceEntry:
    return work._replace(age_ms=work.age_ms + ms) if work.for_ms else work
