"""Encodes what a node stores on disk: its election state, and the commands of operators.

`pack_record` encodes a node's durable election state (term, vote and members) for its state file.
The file's checksum has already been verified, so a record is either decoded completely or rejected
with a reason; no value is guessed. The payload is the msgpack array [version, seq, term, voted_for,
max_promise_ms, digest, members, old_members]. `members` is [name, weight, name, weight, ...],
compact enough for nine typical members to fit in one sector. Version 2 stores the full membership
in place of `members`. It is written only after a membership change by command, so until then a node
can be downgraded to an earlier release. Version 3 is written only while a `two_node` mode is
agreed. It appends two elements: the version (1 or 2) that describes the others, and the mode.

`pack_commands` encodes the replicated operator commands, for their file and for the peer status
message. The encoding is the msgpack array [version, wall clock in ms, [entry, ...]], compressed
with zlib. On decoding, entries are aged by the wall-clock time since encoding, to account for this
node's downtime. They never become younger. Version 0.2.0 reads only the uncompressed form, with
fewer entries.
"""

import contextlib
import zlib
from collections.abc import Callable
from typing import Final, NoReturn

import msgpack

from watchdog.core.effects import BLOCKED, HardState
from watchdog.core.maintenance import CAPACITY, SERVICE_KINDS, Entries, split_for_0_2
from watchdog.core.members.membership import votes_of
from watchdog.core.messages import MaintenanceEntry, in_pieces
from watchdog.system.slot_format import RECORD_SIZE_MAX
from watchdog.wire.fields import (
    FieldKind,
    check_limits,
    describe,
    read_digest,
    read_membership,
    read_ms,
    read_name,
    read_piece,
    read_u64,
    read_work,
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
    # A record that cannot be read back would keep the next process from starting.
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
            members=votes_of(membership.entries) if membership else _members(members),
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


COMMANDS_VERSION: Final = 1
UNCOMPRESSED_SIZE_MAX: Final = 32 * 1024
TEXT_SIZES: Final = (256, 64, 16, 0)
"""The lengths to which the user names and reasons of operator commands may be truncated.

Each length is tried in turn, until the encoded commands fit into one stored record.
"""
_COMMANDS_ARRAY_SIZE: Final = 3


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
    """Encode operator commands in the format of version 0.2.0, omitting what it cannot read."""
    return _fit(split_for_0_2(entries)[0], wall_ms, bytes)


def unpack_work(packed: bytes, wall_ms: int) -> Entries:
    """Decode uncompressed operator commands. Raises MaintenanceRecordError.

    `wall_ms` is the current Unix time. The time since encoding is added to the age of each active
    drain, pause and scheduled switchover.
    """
    try:
        check_limits(packed)
        array = msgpack.unpackb(
            packed, use_list=False, max_array_len=sum(CAPACITY.values()), max_map_len=0
        )
        if (
            not isinstance(array, tuple)
            or len(array) != _COMMANDS_ARRAY_SIZE
            or array[0] != COMMANDS_VERSION
        ):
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
        plain = msgpack.packb((COMMANDS_VERSION, max(0, wall_ms), rows))
        if (
            len(plain) <= UNCOMPRESSED_SIZE_MAX
            and len(packed := compress(plain)) <= RECORD_SIZE_MAX
        ):
            return packed
    return _fit(entries[:-1], wall_ms, compress)


def _older(work: MaintenanceEntry, ms: int) -> MaintenanceEntry:
    is_aging = work.for_ms and work.kind not in SERVICE_KINDS
    return work._replace(age_ms=work.age_ms + ms) if is_aging else work


def _write_pieces(entries: Entries) -> tuple[bytes, ...]:
    return in_pieces(pack_commands(entries, 0)) if entries else ()


def _read_pieces(value: object) -> Entries:
    if not isinstance(value, tuple):
        raise ValueError("an array of pieces")  # noqa: TRY004 every reader raises ValueError
    return unpack_commands(b"".join(map(read_piece, value)), 0) if value else ()


COMMANDS: Final = FieldKind("commands", _read_pieces, write=_write_pieces)
"""The type of the message field that carries operator commands to the peers.

The commands are compressed and split into chunks, because older versions reject a message with long
arrays or strings even in a field that they do not know.
"""
