"""The hard state is read as it was written, or refused with a reason.

Planned work as bytes.
"""

import zlib
from dataclasses import fields, replace
from random import Random
from typing import Any

import msgpack
import pytest

from tests.wire.samples import (
    DIGEST,
    DRAIN,
    MEMBER_ENTRIES,
    RECORD,
    RECORD_WITH_LIST,
    largest_store,
)
from watchdog.core.effects import BLOCKED, HardState
from watchdog.core.maintenance import CAPACITY, WORK_MAX
from watchdog.core.members.membership import ONLINE_MEMBERS_MAX, MemberEntry, Membership, votes_of
from watchdog.system import slot_format
from watchdog.wire.fields import read_work
from watchdog.wire.record import (
    COMMANDS,
    RECORD_SIZE_MAX,
    MaintenanceRecordError,
    RecordError,
    pack_commands,
    pack_record,
    pack_work,
    read_service_commands,
    unpack_commands,
    unpack_record,
    unpack_work,
)

NOW_MS = 1_770_000_000_000


def test_stored_commands_age_while_the_daemon_is_stopped() -> None:
    """By the wall clock, because no other clock goes on while the machine is off."""
    packed = pack_work((DRAIN, DRAIN._replace(for_ms=0, age_ms=0)), NOW_MS)
    assert unpack_work(packed, NOW_MS)[0] == DRAIN
    first, ended = unpack_work(packed, NOW_MS + 5_000)
    assert first == DRAIN._replace(age_ms=DRAIN.age_ms + 5_000)
    assert ended.age_ms == 0


def test_a_clock_that_was_set_back_does_not_reduce_the_age_of_a_command() -> None:
    """Otherwise a machine without a battery for its clock would never end one."""
    assert unpack_work(pack_work((DRAIN,), NOW_MS), 0) == (DRAIN,)


def test_the_largest_commands_fit_into_a_slot() -> None:
    """Their texts are cut."""
    wide = DRAIN._replace(by="\N{ROCKET}" * 64, reason="\N{ROCKET}" * 200, node="n" * 63)
    packed = pack_work((wide,) * WORK_MAX, NOW_MS)
    slot_format.encode(2**63, packed, b"c" * 32, "n" * 63)
    found = unpack_work(packed, NOW_MS)
    assert len(found) == WORK_MAX
    assert wide.reason.startswith(found[0].reason)


def test_texts_that_are_too_long_for_hello_are_refused() -> None:
    """With sixteen of them, HELLO would not fit into a frame."""
    for work in (DRAIN._replace(by="x" * 65), DRAIN._replace(reason="x" * 201)):
        with pytest.raises(ValueError, match="shorter texts"):
            read_work(work)


@pytest.mark.parametrize(
    "packed",
    [
        b"",
        b"\xc1",
        msgpack.packb(7),
        msgpack.packb([2, NOW_MS, []]),
        msgpack.packb([1, NOW_MS]),
        msgpack.packb([1, "now", []]),
        msgpack.packb([1, NOW_MS, 5]),
        msgpack.packb([1, NOW_MS, [["drain"]]]),
        msgpack.packb([1, NOW_MS, [[1, 2, 3, 4, 5, 6, 7, 8]]]),
    ],
)
def test_a_malformed_maintenance_record_is_refused(packed: bytes) -> None:
    """With one kind of error."""
    with pytest.raises(MaintenanceRecordError):
        unpack_work(packed, NOW_MS)
    for data in (packed, zlib.compress(packed)):
        with pytest.raises(MaintenanceRecordError):
            unpack_commands(data, NOW_MS)


def test_the_store_of_the_largest_cluster_fits_into_a_slot():
    entries = largest_store()
    packed = pack_commands(entries, NOW_MS)
    slot_format.encode(2**63, packed, b"c" * 32, "n" * 63)
    assert [one[:6] for one in unpack_commands(packed, NOW_MS)] == [one[:6] for one in entries]


def test_a_full_store_passes_the_limits_of_the_decoder():
    entries = (DRAIN,) * sum(CAPACITY.values())
    assert COMMANDS.read(COMMANDS.write(entries)) == entries


def test_data_that_expands_beyond_the_limit_is_refused():
    with pytest.raises(MaintenanceRecordError):
        unpack_commands(zlib.compress(msgpack.packb("x" * 3_000_000)), NOW_MS)


def test_only_valid_service_commands_of_the_runner_enter_the_store():
    stop = DRAIN._replace(kind="stop", author="")
    invalid = [DRAIN, stop._replace(stamp=-1), stop._replace(by="\ud800"), stop._replace(node="A")]
    assert read_service_commands([*map(list, invalid), 7, list(stop)]) == (stop,)
    assert read_service_commands(None) == ()


def test_the_last_entries_are_dropped_if_the_list_does_not_fit_even_without_texts():
    rng, bare = Random(1), DRAIN._replace(by="", reason="")
    names = [f"n{rng.randbytes(31).hex()}" for _ in range(121)]
    entries = tuple(bare._replace(node=names[i], author=names[-i - 1]) for i in range(60))
    packed = pack_commands(entries, NOW_MS)
    found = unpack_commands(packed, NOW_MS)
    assert len(packed) <= RECORD_SIZE_MAX
    assert CAPACITY["drain"] < len(found) < len(entries)
    assert found == entries[: len(found)]


@pytest.mark.parametrize("value", [b"", "", 0, {}])
def test_the_commands_of_a_peer_must_be_an_array(value):
    with pytest.raises(ValueError, match="an array of pieces"):
        COMMANDS.read(value)


def wide(members: int, name_size: int) -> HardState:
    """A record with the largest numbers."""
    names = tuple(f"{i:0{name_size}d}" for i in range(members))
    return HardState(
        seq=2**64 - 1,
        term=2**64 - 1,
        voted_for=names[-1],
        max_promise_ms=86_400_000,
        digest=DIGEST,
        members=tuple((name, 100) for name in names),
    )


@pytest.mark.parametrize("voted_for", [None, BLOCKED, "beta"])
def test_record_survives_writing_and_reading(voted_for: str | None) -> None:
    """BLOCKED is not the name of a member, and must stay as it is."""
    record = replace(RECORD, voted_for=voted_for)
    assert unpack_record(pack_record(record)) == record


def test_record_without_members_survives() -> None:
    """The list of members is empty."""
    record = HardState(0, 0, None, 0, bytes(32), ())
    assert unpack_record(pack_record(record)) == record


def test_every_field_of_the_state_is_in_the_record() -> None:
    """A field that is missing here would be lost at every restart."""
    names = [field.name for field in fields(HardState)]
    defaults = HardState(0, 0, None, 0, b"", ())
    record = replace(RECORD_WITH_LIST, two_node="fence")
    assert all(getattr(record, name) != getattr(defaults, name) for name in names)
    assert unpack_record(pack_record(record)) == record


@pytest.mark.parametrize(("record", "version"), [(RECORD, 1), (RECORD_WITH_LIST, 2)])
def test_only_an_agreed_two_node_mode_needs_version_3(record: HardState, version: int) -> None:
    agreed = replace(record, two_node="manual")
    assert msgpack.unpackb(pack_record(record))[0] == version
    assert msgpack.unpackb(pack_record(agreed))[0] == 3
    assert unpack_record(pack_record(agreed)) == agreed


def test_the_longest_joint_list_fits_a_slot() -> None:
    """A record that does not fit would end every node process that gets the list."""
    record, address = wide(ONLINE_MEMBERS_MAX, 63), ":".join(["fd00"] * 8)
    entries = tuple(MemberEntry(name, address, 65_535, 65_535) for name, _ in record.members)
    joint = Membership(2**61, 2**61, 2**61, entries, entries)
    packed = pack_record(replace(record, members=votes_of(entries), membership=joint))
    assert len(slot_format.encode(1, packed, DIGEST, entries[0].name)) == slot_format.SLOT_SIZE


@pytest.mark.parametrize(
    "entries",
    [
        (),
        None,
        ("alpha",),
        (MEMBER_ENTRIES[0], MEMBER_ENTRIES[0]),
        (MEMBER_ENTRIES[0]._replace(address="db.example"),),
        (MEMBER_ENTRIES[0]._replace(address=7),),
        (MEMBER_ENTRIES[0]._replace(port=65_536),),
    ],
)
def test_a_list_with_impossible_members_is_refused(entries) -> None:
    """The node connects to these addresses."""
    array = msgpack.unpackb(pack_record(RECORD_WITH_LIST))
    array[6][3] = entries
    with pytest.raises(RecordError, match="member"):
        unpack_record(msgpack.packb(array))


def test_nine_members_fit_one_sector() -> None:
    """The write of a single sector is never interrupted."""
    slot = slot_format.encode(2**64 - 1, pack_record(wide(9, 31)), bytes(32), "x" * 31)
    assert not any(slot[slot_format.SECTOR_SIZE :])


def test_sixteen_members_with_the_longest_names_fit_a_slot() -> None:
    """This is the largest cluster that the protocol allows."""
    record = replace(wide(16, 63), old_members=wide(16, 63).members)
    slot = slot_format.encode(1, pack_record(record), bytes(32), "x" * 63)
    assert len(slot) == slot_format.SLOT_SIZE
    loaded = slot_format.choose(slot + bytes(slot_format.SLOT_SIZE), bytes(32), "x" * 63)
    assert loaded.payload is not None
    assert unpack_record(loaded.payload) == record


@pytest.mark.parametrize(
    "record",
    [
        replace(RECORD, term=-1),
        replace(RECORD, max_promise_ms=86_400_001),
        replace(RECORD, voted_for=""),
        replace(RECORD, voted_for="Beta"),
        replace(RECORD, digest=b""),
        replace(RECORD, members=(("alpha", -1),)),
        replace(RECORD, members=tuple((f"n{i}", 1) for i in range(129))),
        replace(RECORD, term=True),
        replace(RECORD, old_members=(("", 1),)),
    ],
)
def test_a_record_beyond_its_bounds_is_not_written(record: HardState) -> None:
    """It could not be read again."""
    with pytest.raises(RecordError):
        pack_record(record)


@pytest.mark.parametrize(
    ("place", "bad", "words"),
    [
        (0, 2, "expected a list of members"),
        (0, 4, "version 4; this quorumdog reads up to version 3"),
        (0, True, "version True"),
        (1, -1, "expected an integer"),
        (2, None, "expected an integer"),
        (3, {}, "expected a name"),
        (3, "?", "expected a name"),
        (4, 2**40, "expected milliseconds"),
        (5, b"short", "expected 32 bytes"),
        (6, None, "expected names and weights in turn, not None"),
        (6, ["alpha"], "expected names and weights in turn, not tuple of length 1"),
        (6, ["alpha", "beta"], "expected an integer"),
        (6, [1, 1], "expected a name"),
        (7, None, "expected names and weights in turn, not None"),
        (7, ["Alpha", 1], "expected a name"),
    ],
)
def test_every_element_of_a_record_is_checked(place: int, bad: object, words: str) -> None:
    """A valid checksum does not prove that this program wrote the record."""
    array: list[Any] = msgpack.unpackb(pack_record(RECORD))
    array[place] = bad
    with pytest.raises(RecordError, match=f"^state record: .*{words}"):
        unpack_record(msgpack.packb(array))


@pytest.mark.parametrize("packed", [b"", b"\xc1", b"\xc0", b"\x90", b"\x81\x00\x00", bytes(40)])
def test_other_values_than_a_record_are_refused(packed: bytes) -> None:
    """The only exception is RecordError."""
    with pytest.raises(RecordError, match=r"^state record: "):
        unpack_record(packed)
