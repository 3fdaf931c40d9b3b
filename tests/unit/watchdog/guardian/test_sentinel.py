"""The memory shared with the sentinel: after an interrupted write, the record before is read.

When the sentinel may send the exit release (more tests are in tests/integration).
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support import at
from watchdog.child.packets import ArmExitRelease, pack
from watchdog.guardian.sentinel import (
    NEVER,
    NOBODY,
    NODE_SIZE,
    SERVER_SIZE,
    NodeRecord,
    SharedPage,
    SharedRecord,
    WatchedClaim,
    may_send_exit_release,
    record_size,
)
from watchdog.timing.instant import SECOND

SIZE = 40


def _record() -> tuple[bytearray, SharedRecord]:
    memory = bytearray(record_size(SIZE))
    return memory, SharedRecord(memoryview(memory), SIZE)


def test_an_unwritten_shared_record_has_no_value() -> None:
    """Zeros are not an empty payload."""
    assert _record()[1].read() is None


def test_a_shared_record_returns_the_latest_write() -> None:
    """Also if it is empty, or has the maximum size."""
    _, record = _record()
    for payload in (b"one", b"", b"x" * SIZE, b"four"):
        record.write(payload)
        assert record.read() == payload


def test_an_interrupted_write_leaves_the_previous_value() -> None:
    """The writer is killed after each possible number of bytes."""
    memory, record = _record()
    record.write(b"first" * 8)
    record.write(b"older" * 8)
    before = bytes(memory)
    record.write(b"newer" * 8)
    after = bytes(memory)
    changed = [at for at in range(len(before)) if before[at] != after[at]]
    for count in range(len(changed)):
        torn = bytearray(before)
        for where in changed[:count]:
            torn[where] = after[where]
        assert SharedRecord(memoryview(torn), SIZE).read() == b"older" * 8, count


@pytest.mark.slow
@given(st.binary(max_size=SIZE), st.binary(max_size=SIZE), st.data())
def test_a_torn_write_yields_either_the_old_or_the_new_value(
    first: bytes, second: bytes, data: st.DataObject
) -> None:
    """On some processors bytes become visible in another order."""
    memory, record = _record()
    record.write(first)
    before = bytes(memory)
    record.write(second)
    after = bytes(memory)
    arrived = data.draw(st.lists(st.booleans(), min_size=len(before), max_size=len(before)))
    mixed = bytearray(
        new if is_new else old for old, new, is_new in zip(before, after, arrived, strict=True)
    )
    assert SharedRecord(memoryview(mixed), SIZE).read() in (first, second)


def test_an_impossible_size_is_rejected() -> None:
    memory, record = _record()
    record.write(b"whole")
    half = len(memory) // 2
    memory[:half] = b"\xff" * half
    assert record.read() == b"whole"
    memory[half:] = b"\xff" * half
    assert record.read() is None


def test_an_oversized_payload_is_an_assertion_error() -> None:
    """It would overwrite the other slot."""
    with pytest.raises(AssertionError, match="too large"):
        _record()[1].write(b"x" * (SIZE + 1))


def test_new_shared_memory_has_no_lease_and_no_node_process() -> None:
    """The sentinel reads it before the first write of the guardian."""
    page = SharedPage()
    assert page.read_watched() == NEVER
    assert page.read_node() == NOBODY


def test_a_page_returns_the_written_records() -> None:
    """Including the largest possible exit release."""
    page = SharedPage()
    watched = WatchedClaim(is_on=True, s=at(1000, 1001), hard_ns=SECOND)
    page.write_watched(watched)
    assert page.read_watched() == watched
    node = NodeRecord(4711, 2**40, pack(ArmExitRelease(b"w" * 256, (("::1", 9000),) * 15)))
    page.write_node(node)
    assert page.read_node() == node
    assert len(node.exit_release) + 16 <= NODE_SIZE


def test_the_database_server_is_read_back_and_has_room_for_long_paths() -> None:
    """The sentinel kills the server if the guardian cannot."""
    page = SharedPage()
    assert page.read_server() == ""
    page.write_server("s" * SERVER_SIZE)
    assert page.read_server() == "s" * SERVER_SIZE


@pytest.mark.parametrize("is_on", [True, False])
def test_without_a_de_escalation_hook_the_exit_release_follows_teardown(*, is_on: bool) -> None:
    watched = WatchedClaim(is_on, at(0), SECOND)
    assert may_send_exit_release(watched, at(1), has_de_escalation=False)


def test_with_a_de_escalation_hook_no_exit_release_is_sent_before_hard() -> None:
    """What the hook stops may run on another host, and the sentinel cannot run the hook."""
    watched = WatchedClaim(is_on=True, s=at(0), hard_ns=SECOND)
    assert not may_send_exit_release(watched, at(999), has_de_escalation=True)
    assert may_send_exit_release(watched, at(1000), has_de_escalation=True)
    assert not may_send_exit_release(watched._replace(is_on=False), at(999), has_de_escalation=True)


def test_a_node_that_never_escalated_has_no_pending_hook() -> None:
    assert may_send_exit_release(NEVER, at(0), has_de_escalation=True)
