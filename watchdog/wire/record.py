"""Encodes a node's durable election state (term, vote and members) for its state file.

The file's checksum has already been verified, so a record is either decoded completely or rejected
with a reason; no value is guessed. The payload is the msgpack array [version, seq, term, voted_for,
max_promise_ms, digest, members, old_members]. `members` is [name, weight, name, weight, ...],
compact enough for nine typical members to fit in one sector. Version 2 stores the full membership
in place of `members`. It is written only after a membership change by command, so until then a node
can be downgraded to an earlier release. Version 3 is written only while a `two_node` mode is
agreed. It appends two elements: the version (1 or 2) that describes the others, and the mode.
"""

from typing import Final, NoReturn

import msgpack

from watchdog.core.effects import BLOCKED, HardState
from watchdog.core.members.membership import votes_of
from watchdog.wire.fields import (
    describe,
    read_digest,
    read_membership,
    read_ms,
    read_name,
    read_u64,
)

VERSION: Final = 1
VERSION_WITH_LIST: Final = 2
VERSION_WITH_MODE: Final = 3

MEMBERS_MAX: Final = 128
"""Maximum number of members decoded. How many fit in the state file depends on their names."""

_ARRAY_SIZE: Final = 8


class RecordError(Exception):
    """The state record has a valid checksum but cannot be decoded: another version, or a bug."""


def pack_record(record: HardState) -> bytes:
    """Encode `record`. Raises RecordError if a value is out of range, which indicates a bug."""
    version = VERSION if record.membership is None else VERSION_WITH_LIST
    packed: bytes = msgpack.packb(
        (
            VERSION_WITH_MODE if record.two_node else version,
            record.seq,
            record.term,
            record.voted_for,
            record.max_promise_ms,
            record.digest,
            record.membership or _flat(record.members),
            _flat(record.old_members),
            *((version, record.two_node) if record.two_node else ()),
        )
    )
    assert unpack_record(packed) == record
    return packed


def unpack_record(packed: bytes) -> HardState:
    try:
        array = msgpack.unpackb(
            packed, use_list=False, max_array_len=2 * MEMBERS_MAX, max_map_len=0
        )
    except (ValueError, msgpack.UnpackException) as error:
        raise RecordError(f"state record: {error}") from None
    two_node = None
    if isinstance(array, tuple) and len(array) == _ARRAY_SIZE + 2 and array[0] == VERSION_WITH_MODE:
        array, two_node = (array[-2], *array[1:-2]), array[-1]
    if not isinstance(array, tuple) or len(array) != _ARRAY_SIZE:
        _refuse(f"not an array of {_ARRAY_SIZE}, but {describe(array)}")
    version, seq, term, voted_for, max_promise_ms, digest, members, old = array
    if type(version) is not int or version not in (VERSION, VERSION_WITH_LIST):
        _refuse(
            f"version {describe(version)}; this quorumdog reads up to version {VERSION_WITH_MODE}"
        )
    try:
        membership = None if version == VERSION else read_membership(members)
        return HardState(
            seq=read_u64(seq),
            term=read_u64(term),
            voted_for=_voted_for(voted_for),
            max_promise_ms=read_ms(max_promise_ms),
            digest=read_digest(digest),
            members=votes_of(membership.seats) if membership else _members(members),
            old_members=_members(old),
            membership=membership,
            two_node="" if two_node is None else read_name(two_node),
        )
    except ValueError as error:
        raise RecordError(f"state record: expected {error}") from None


def _voted_for(value: object) -> str | None:
    if value is None:
        return None
    return BLOCKED if value == BLOCKED else read_name(value)


def _flat(members: tuple[tuple[str, int], ...]) -> list[str | int]:
    return [part for member in members for part in member]


def _members(flat: object) -> tuple[tuple[str, int], ...]:
    if not isinstance(flat, tuple) or len(flat) % 2:
        raise ValueError(f"names and weights in turn, not {describe(flat)}")
    names, weights = flat[::2], flat[1::2]
    return tuple(
        (read_name(name), read_u64(weight)) for name, weight in zip(names, weights, strict=True)
    )


def _refuse(what: str) -> NoReturn:
    raise RecordError(f"state record: {what}")
