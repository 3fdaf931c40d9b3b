"""A file format that survives a power failure by keeping two copies (slots) of a record. No I/O.

Each write goes to the slot that does not hold the newest record, so an interrupted write cannot
damage that record. A slot is valid only if its SHA-256 matches and it belongs to this cluster and
node. If one slot is damaged, it may have held the last acknowledged record, so the record in the
valid slot is only a lower bound. Slots are 4096 bytes at fixed offsets. Except in large clusters, a
record fits in one 512-byte sector, which disks write atomically. `slot_file` does the I/O.
"""

import struct
from collections.abc import Iterator
from enum import Enum
from typing import Final, NamedTuple

from watchdog.system.digest import sha256

SECTOR_SIZE: Final = 512
SLOT_SIZE: Final = 4096
SLOTS: Final = 2
FILE_SIZE: Final = SLOTS * SLOT_SIZE
RECORD_SIZE_MAX: Final = 3_900
"""A record of this many bytes fits into a slot beside the header, any name and the checksum."""
KEEPER_STATE: Final = "guardian.keeper"
"""The file of this format in `data_dir` that records which node was the PostgreSQL primary last."""

_MAGIC: Final = b"QDSLOT"
_VERSION: Final = 1
_HEAD: Final = struct.Struct(">6sBBHQ32s")
"""The slot header: magic, version, name length, payload length, sequence number and cluster ID."""
_SUM_SIZE: Final = 32
_NODE_SIZE_MAX: Final = 63


class SlotDamage(Enum):
    BLANK = "blank"
    """The file has never been written."""
    DAMAGED = "damaged"
    """Part of the file is invalid, so the newest record may be lost."""
    FOREIGN = "foreign"
    """The file is valid, but was written by another node or for another cluster."""


class SlotContents(NamedTuple):
    """The result of reading a crash-safe file that holds two copies (slots) of a record.

    If `fault` is None, `payload` is the newest record. If `fault` is DAMAGED, a newer record may
    have been lost, so `payload` is only a lower bound. After any fault, write the next record to
    both slots, starting with `next_slot`; otherwise the next start finds the damage again.
    """

    payload: bytes | None
    seq: int
    next_slot: int
    fault: SlotDamage | None
    detail: str = ""


class _Slot(NamedTuple):
    """One of the file's two copies of the record.

    `fault` is None if the copy is intact and was written by this node.
    """

    number: int
    fault: SlotDamage | None
    seq: int = 0
    payload: bytes = b""
    detail: str = ""


def offset(slot: int) -> int:
    return slot * SLOT_SIZE


def encode(seq: int, payload: bytes, cluster_id: bytes, node: str) -> bytes:
    """Encode a record, which must fit, as a checksummed 4 KiB block. `seq` counts writes from 1."""
    name = node.encode("ascii")
    assert len(cluster_id) == 32
    assert 0 < len(name) <= _NODE_SIZE_MAX
    head = _HEAD.pack(_MAGIC, _VERSION, len(name), len(payload), seq, cluster_id)
    body = head + name + payload
    whole = body + sha256(body)
    assert len(whole) <= SLOT_SIZE, f"a record of {len(payload)} bytes does not fit a slot"
    return whole.ljust(SLOT_SIZE, b"\0")


def choose(raw: bytes, cluster_id: bytes | None, node: str) -> SlotContents:
    """Return the newest valid record in the file contents `raw`, and any damage. Never raises.

    If `cluster_id` is None, a record of any cluster is valid.
    """
    if not any(raw):
        return SlotContents(None, 0, 0, SlotDamage.BLANK, "nothing was ever written")
    read = [_read(index, raw, cluster_id, node) for index in range(SLOTS)]
    for slot in read:
        if slot.fault is SlotDamage.FOREIGN:
            return SlotContents(None, 0, 0, SlotDamage.FOREIGN, slot.detail)
    detail = "; ".join(_damage(raw, read))
    fault = SlotDamage.DAMAGED if detail else None
    valid = [slot for slot in read if slot.fault is None]
    if not valid:
        return SlotContents(None, 0, 0, fault, detail)
    newest = max(valid, key=lambda slot: (slot.seq, slot.payload))
    return SlotContents(newest.payload, newest.seq, 1 - newest.number, fault, detail)


def _damage(raw: bytes, read: list[_Slot]) -> Iterator[str]:
    """Yield a description of each sign that the newest record may be lost."""
    yield from (slot.detail for slot in read if slot.fault is SlotDamage.DAMAGED)
    if len(raw) != FILE_SIZE:
        yield f"the file has {len(raw)} bytes instead of {FILE_SIZE}"
    first, second = read
    if first.seq == second.seq and first.payload != second.payload:
        yield "two different records have the same number"
    for slot, other in ((first, second), (second, first)):
        if slot.fault is SlotDamage.BLANK and other.seq > 1:
            yield f"slot {slot.number} is blank but should hold a record"


def _read(index: int, raw: bytes, cluster_id: bytes | None, node: str) -> _Slot:
    """Decode copy number `index` of the record, and verify its checksum and its owner."""
    slot = raw[offset(index) : offset(index + 1)]
    if not any(slot):
        return _Slot(index, SlotDamage.BLANK)
    if len(slot) < _HEAD.size:
        return _damaged(index, "cut off")
    magic, version, name_size, size, seq, owner = _HEAD.unpack_from(slot)
    if magic != _MAGIC or version != _VERSION:
        return _damaged(index, f"not a slot of format {_VERSION}")
    end = _HEAD.size + name_size + size
    if sha256(slot[:end]) != slot[end : end + _SUM_SIZE]:
        return _damaged(index, "the checksum does not match")
    name = slot[_HEAD.size : _HEAD.size + name_size].decode("ascii", "replace")
    if cluster_id not in (None, owner) or name != node:
        detail = f"written by node {name} of cluster {owner.hex()[:16]}"
        return _Slot(index, SlotDamage.FOREIGN, detail=detail)
    return _Slot(index, None, seq, slot[_HEAD.size + name_size : end])


def _damaged(index: int, why: str) -> _Slot:
    return _Slot(index, SlotDamage.DAMAGED, detail=f"slot {index}: {why}")
