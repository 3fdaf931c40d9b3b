"""Planned work as bytes."""

import zlib
from random import Random

import msgpack
import pytest

from tests.wire.samples import DRAIN, largest_store
from watchdog.core.maintenance import CAPACITY, WORK_MAX
from watchdog.system import slot_format
from watchdog.wire.fields import read_work
from watchdog.wire.maintenance import (
    COMMANDS,
    SIZE_MAX,
    MaintenanceRecordError,
    pack_commands,
    pack_work,
    read_service_commands,
    unpack_commands,
    unpack_work,
)

NOW_MS = 1_770_000_000_000


def test_orders_grow_older_while_no_process_runs() -> None:
    """By the wall clock, because no other clock goes on while the machine is off."""
    packed = pack_work((DRAIN, DRAIN._replace(for_ms=0, age_ms=0)), NOW_MS)
    assert unpack_work(packed, NOW_MS)[0] == DRAIN
    first, ended = unpack_work(packed, NOW_MS + 5_000)
    assert first == DRAIN._replace(age_ms=DRAIN.age_ms + 5_000)
    assert ended.age_ms == 0


def test_a_clock_that_was_set_back_makes_no_order_younger() -> None:
    """Otherwise a machine without a battery for its clock would never end one."""
    assert unpack_work(pack_work((DRAIN,), NOW_MS), 0) == (DRAIN,)


def test_the_largest_orders_fit_into_a_slot() -> None:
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
def test_anything_else_is_refused(packed: bytes) -> None:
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
    assert len(packed) <= SIZE_MAX
    assert CAPACITY["drain"] < len(found) < len(entries)
    assert found == entries[: len(found)]


@pytest.mark.parametrize("value", [b"", "", 0, {}])
def test_the_commands_of_a_peer_must_be_an_array(value):
    with pytest.raises(ValueError, match="an array of pieces"):
        COMMANDS.read(value)
