"""The state file: saved records are found again, and damaged ones are never guessed.

Operator commands survive a restart, and no disk error stops the node.
"""

import asyncio
import errno
import os
import random
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import combinations
from pathlib import Path

import pytest

from tests.integration.disks import FakeDisk, FakeInbox
from tests.integration.links import until
from tests.wire.samples import DRAIN
from watchdog.core.effects import HardState
from watchdog.core.events import Saved, SaveFailed
from watchdog.core.messages import MaintenanceEntry
from watchdog.shell.state_file import (
    COMMANDS_FILE_NAME,
    FILE_NAME,
    FILE_NAME_0_2,
    MaintenanceFile,
    StateFileError,
    Storage,
)
from watchdog.system import slot_format

CLUSTER_ID = b"c" * 32
HERE = Path("/var/lib/quorumdog")
WIDE = 16


def record(number: int, members: int = 3) -> HardState:
    """The record of term `number`. With the members WIDE it needs several sectors."""
    pad = "x" * (members - 3) * 3
    names = tuple((f"node-{n:02}-{number:06}{pad}", 1) for n in range(members))
    old = names if members == WIDE else ()
    digest = bytes([number % 256]) * 32
    return HardState(number, 1000 + number, "alpha", 1250, digest, names, old)


def storage(disk: FakeDisk, node: str = "alpha") -> Storage:
    """A Storage on a disk in memory."""
    return Storage(HERE, CLUSTER_ID, node, FakeInbox(), disk)


def written(*records: HardState) -> FakeDisk:
    """A disk after these records were saved."""
    disk = FakeDisk()
    store = storage(disk)
    store.load()
    for entry in records:
        store.write(entry)
    return disk


def real(directory: Path, node: str = "alpha", cluster_id: bytes = CLUSTER_ID) -> Storage:
    """A Storage on the real disk."""
    return Storage(directory, cluster_id, node, FakeInbox())


# -- normal cases ----------------------------------------------------------------------------------


def test_a_missing_file_is_created_and_counts_as_lost_state(tmp_path: Path) -> None:
    """An empty directory can mean a new cluster or a replaced disk."""
    loaded = real(tmp_path).load()
    assert (loaded.record, loaded.amnesiac) == (None, True)
    assert "blank" in loaded.note
    status = (tmp_path / FILE_NAME).stat()
    assert (status.st_size, status.st_mode & 0o777) == (slot_format.FILE_SIZE, 0o600)
    assert status.st_blocks * 512 >= slot_format.FILE_SIZE, (
        "preallocated: no write may find no space"
    )


def test_records_are_saved_in_order_answered_and_found_again(tmp_path: Path) -> None:
    """With the queue, the thread, the answers in the loop, and the next start."""
    inbox = FakeInbox()
    store = Storage(tmp_path, CLUSTER_ID, "alpha", inbox)
    store.load()

    async def story() -> None:
        for number in range(1, 6):
            store.save(number, record(number))
        await until(lambda: len(inbox.events) == 5)
        assert inbox.events == [Saved(number) for number in range(1, 6)]

    asyncio.run(story())
    store.stop(5)
    again = real(tmp_path).load()
    assert (again.record, again.amnesiac, again.note) == (record(5), False, "")


def test_a_failed_save_is_answered_and_the_next_one_uses_a_new_descriptor() -> None:
    """After a failed fdatasync the old descriptor may report success for data that were dropped."""
    disk, inbox = written(record(1)), FakeInbox()
    store = Storage(HERE, CLUSTER_ID, "alpha", inbox, disk)
    store.load()
    disk.calls.clear()
    disk.fail_at = 2  # the first sync

    async def story() -> None:
        store.save(7, record(2))
        store.save(8, record(3))
        await until(lambda: len(inbox.events) == 2)

    asyncio.run(story())
    store.stop(5)
    failed, saved = inbox.events
    assert isinstance(failed, SaveFailed)
    assert failed.ticket == 7
    assert "input/output error" in failed.why
    assert saved == Saved(8)
    both_slots = ["write", "sync", "truncate", "write", "sync"]
    assert disk.calls == ["write", "sync", "close", "open", "stat", *both_slots]
    assert storage(disk).load().record == record(3)


# -- power cuts ------------------------------------------------------------------------------------


def test_a_power_cut_leaves_the_old_or_the_new_record_over_a_long_history() -> None:
    """A normal record fits one sector, which is written as a whole. So no record is ever lost."""
    disk = FakeDisk()
    storage(disk).load()
    store = storage(disk)
    store.load()
    store.write(record(1))
    for number in range(2, 202):
        before = bytes(disk.durable or b"")
        store.write(record(number))
        now = bytes(disk.durable or b"")
        for left in (before, now):
            loaded = storage(FakeDisk(bytearray(left), bytearray(left))).load()
            assert not loaded.amnesiac
            assert loaded.record == record(number if left is now else number - 1)


def test_a_torn_write_yields_the_old_record_the_new_one_or_lost_state() -> None:
    """A record of several sectors can be torn.

    Then the old one is a lower limit, and the state counts as lost.
    """
    disk = FakeDisk()
    store = storage(disk)
    store.load()
    store.write(record(1, WIDE))
    store.write(record(2, WIDE))
    outcomes = set()
    for number in range(3, 9):
        disk.calls.clear()
        disk.fail_at = 2  # the power fails instead of the sync
        before = disk.after_power_cut([])
        sectors = _sectors_of_torn_write(store, disk, number)
        assert len(sectors) > 3
        for count in range(len(sectors) + 1):
            for survivors in combinations(sectors, count):
                loaded = storage(before.after_power_cut(list(survivors))).load()
                outcome = (loaded.record == record(number, WIDE), loaded.amnesiac)
                assert loaded.record in (record(number, WIDE), record(number - 1, WIDE))
                assert outcome != (True, True), "a new record that is whole is believed"
                outcomes.add(outcome)
        disk.fail_at = 0
        store.write(record(number, WIDE))
    assert outcomes == {(False, False), (True, False), (False, True)}


def _sectors_of_torn_write(store: Storage, disk: FakeDisk, number: int) -> list[tuple[int, bytes]]:
    """Write until just before the sync. Returns the sectors that may be durable or not."""
    found: list[tuple[int, bytes]] = []
    real_sync = disk.sync

    def cut(descriptor: int) -> None:
        found.extend(disk.sectors())
        real_sync(descriptor)

    disk.sync = cut  # type: ignore[method-assign]
    try:
        with pytest.raises(OSError, match="Input/output"):
            store.write(record(number, WIDE))
    finally:
        disk.sync = real_sync  # type: ignore[method-assign]
    return found


def test_a_flipped_bit_anywhere_is_never_taken_for_a_record() -> None:
    """A damaged newest record looks like a torn write, so the state counts as lost."""
    disk = written(record(1), record(2), record(3))
    whole = bytes(disk.durable or b"")
    used = [n for n in range(len(whole)) if whole[n]]
    for place in [*used, *random.Random(4).sample(range(len(whole)), 200)]:
        damaged = bytearray(whole)
        damaged[place] ^= 1 << (place % 8)
        loaded = storage(FakeDisk(damaged, bytearray(damaged))).load()
        if loaded.amnesiac:
            assert loaded.record in (None, record(2), record(3))
        else:
            assert loaded.record == record(3), f"bit {place}"


def test_damage_is_healed_by_the_first_save() -> None:
    """Otherwise the state would count as lost at every start."""
    disk = written(record(1), record(2))
    for copy in (disk.seen, disk.durable):
        assert copy is not None
        copy[slot_format.offset(1) : slot_format.offset(1) + 100] = b"\xff" * 100
    store = storage(disk)
    first = store.load()
    assert first.amnesiac
    assert first.record in (record(1), record(2))
    store.write(record(3))
    again = storage(disk).load()
    assert (again.record, again.amnesiac) == (record(3), False)


def test_a_garbage_file_counts_as_lost_state_and_is_repaired(tmp_path: Path) -> None:
    """Too long, too short, or random bytes.

    The node recovers from its peers, and then has a valid file.
    """
    for size in (1, 100, slot_format.FILE_SIZE, slot_format.FILE_SIZE + 1, 100_000):
        path = tmp_path / FILE_NAME
        path.write_bytes(random.Random(size).randbytes(size))
        path.chmod(0o600)
        store = real(tmp_path)
        loaded = store.load()
        assert (loaded.record, loaded.amnesiac) == (None, True)
        assert "damaged" in loaded.note
        store.write(record(1))
        again = real(tmp_path).load()
        assert (again.record, again.amnesiac) == (record(1), False)
        assert path.stat().st_size == slot_format.FILE_SIZE


# -- failing system calls --------------------------------------------------------------------------


@pytest.mark.parametrize("failure", [errno.EIO, errno.ENOSPC, errno.EROFS, 0])
def test_a_failure_of_any_system_call_loses_nothing_that_was_saved(failure: int) -> None:
    """Each system call of a load and two saves fails once. 0 means a short write."""
    steps = 0
    while True:
        steps += 1
        disk = written(record(1), record(2))
        disk.calls.clear()
        disk.fail_at, disk.failure = steps, failure
        saved = _work(disk)
        left = disk.after_power_cut([])
        loaded = storage(left).load()
        assert not loaded.amnesiac
        assert loaded.record is not None
        assert loaded.record.seq >= saved, f"call {steps} {disk.calls}"
        if len([call for call in disk.calls if call != "close"]) < steps:
            break
    assert steps > 6


def _work(disk: FakeDisk) -> int:
    """Load, then save records 3 and 4 as far as possible.

    Returns the last one that was reported as saved.
    """
    store = storage(disk)
    try:
        store.load()
    except StateFileError:
        return 2
    saved = 2
    for number in (3, 4):
        try:
            store.write(record(number))
        except (OSError, StateFileError):
            continue
        saved = number
    return saved


@pytest.mark.parametrize(
    ("failure", "way_out"),
    [
        (errno.EIO, "dmesg"),
        (errno.ENOSPC, "free some space"),
        (errno.EROFS, "remount"),
        (errno.EACCES, "must belong to the user"),
    ],
)
def test_a_disk_error_at_start_up_is_reported_with_a_remedy(failure: int, way_out: str) -> None:
    """The first start creates the file. Each of its system calls fails once."""
    for step in range(1, 8):
        disk = FakeDisk(fail_at=step, failure=failure)
        with pytest.raises(StateFileError, match=way_out):
            storage(disk).load()
        assert disk.calls[-1] == "close" or disk.calls[-1] in {"open", "create"}


# -- files that must not be used -------------------------------------------------------------------


def test_everything_but_a_regular_file_is_refused_with_its_kind(tmp_path: Path) -> None:
    """With each of these the state would be lost, or readable for others."""
    path = tmp_path / FILE_NAME

    def refused(words: str) -> None:
        with pytest.raises(StateFileError, match=words) as caught:
            real(tmp_path).load()
        assert str(path) in str(caught.value)

    path.mkdir()
    refused("is a directory")
    path.rmdir()
    path.symlink_to(tmp_path / "elsewhere")
    refused("is a symbolic link")
    path.unlink()
    os.mkfifo(path, 0o600)
    refused("is a fifo")
    path.unlink()
    with socket.socket(socket.AF_UNIX) as sock:
        sock.bind(str(path))
        refused("a socket or a device")


def test_a_file_that_others_may_write_is_refused(tmp_path: Path) -> None:
    """Another user could make this node vote twice."""
    real(tmp_path).load()
    path = tmp_path / FILE_NAME
    path.chmod(0o660)
    with pytest.raises(StateFileError, match=f"mode 0660.*chmod 600 {path}"):
        real(tmp_path).load()


@pytest.mark.needs("other_users")
def test_a_file_that_another_user_owns_is_refused(tmp_path: Path) -> None:
    real(tmp_path).load()
    os.chown(tmp_path / FILE_NAME, 12345, -1)
    with pytest.raises(StateFileError, match="belongs to uid 12345"):
        real(tmp_path).load()


def test_a_directory_that_is_not_there_is_refused(tmp_path: Path) -> None:
    """The node does not choose another place for its state."""
    with pytest.raises(StateFileError, match="data_dir"):
        real(tmp_path / "nowhere").load()
    (tmp_path / "plain").write_text("")
    with pytest.raises(StateFileError, match="data_dir"):
        real(tmp_path / "plain").load()


def test_the_state_of_another_node_or_cluster_is_refused_and_left_alone(tmp_path: Path) -> None:
    """The disk may be restored or copied. With this state the node would vote as another one."""
    store = real(tmp_path)
    store.load()
    store.write(record(1))
    before = (tmp_path / FILE_NAME).read_bytes()
    for node, cluster_id in (("beta", CLUSTER_ID), ("alpha", b"x" * 32)):
        with pytest.raises(StateFileError, match=r"not this node's: .* an empty data_dir"):
            real(tmp_path, node, cluster_id).load()
    assert (tmp_path / FILE_NAME).read_bytes() == before


def test_a_record_of_another_version_is_refused_and_left_alone(tmp_path: Path) -> None:
    """As after a downgrade. Reading only a part of it would be dangerous."""
    payload = slot_format.encode(9, b"\x93\x09\x01\x02", CLUSTER_ID, "alpha")
    path = tmp_path / FILE_NAME
    path.write_bytes(payload.ljust(slot_format.FILE_SIZE, b"\0"))
    path.chmod(0o600)
    with pytest.raises(StateFileError, match="cannot be read by this version"):
        real(tmp_path).load()


def test_a_file_replaced_while_running_fails_the_save_and_not_the_node(tmp_path: Path) -> None:
    """After a failure the file is opened again, and may be another one."""
    inbox = FakeInbox()
    store = Storage(tmp_path, CLUSTER_ID, "alpha", inbox)
    store.load()
    store._file.close()
    (tmp_path / FILE_NAME).unlink()
    (tmp_path / FILE_NAME).mkdir()

    async def story() -> None:
        store.save(1, record(1))
        await until(lambda: bool(inbox.events))

    asyncio.run(story())
    store.stop(5)
    failed = inbox.events[0]
    assert isinstance(failed, SaveFailed)
    assert "directory" in failed.why


NEWER = DRAIN._replace(stamp=DRAIN.stamp + 1)


def at(directory: Path, node: str = "alpha") -> MaintenanceFile:
    """The file in a real directory."""
    return MaintenanceFile(directory, CLUSTER_ID, node)


def found(directory: Path) -> list[int]:
    """The stamps that the next process finds."""
    return sorted({work.stamp for work in at(directory).load()})


def test_the_newest_commands_are_loaded_again(tmp_path: Path) -> None:
    """The file does not exist before the first command."""
    file = at(tmp_path)
    assert file.load() == ()
    assert not (tmp_path / COMMANDS_FILE_NAME).exists()
    file.save((DRAIN,))
    file.save((NEWER,))
    file.stop(5)
    assert found(tmp_path) == [NEWER.stamp]
    assert file.error == ""
    status = (tmp_path / COMMANDS_FILE_NAME).stat()
    assert (status.st_size, status.st_mode & 0o777) == (slot_format.FILE_SIZE, 0o600)


def test_a_power_cut_loses_at_most_the_last_command() -> None:
    """Whichever call it interrupts."""
    for call in range(1, 24):
        disk = FakeDisk()
        file = MaintenanceFile(Path("/d"), CLUSTER_ID, "alpha", disk)
        file.load()
        file.write((DRAIN,))
        disk.fail_at, disk.calls = call, []
        file.write((NEWER,))
        disk.fail_at = 0
        again = MaintenanceFile(Path("/d"), CLUSTER_ID, "alpha", disk)
        assert max(work.stamp for work in again.load()) in (DRAIN.stamp, NEWER.stamp), call
        again.write((NEWER,))
        assert again.load()[0].stamp == NEWER.stamp


def test_a_damaged_file_is_reported_and_replaced(tmp_path: Path) -> None:
    """The other nodes store the commands too."""
    (tmp_path / COMMANDS_FILE_NAME).write_bytes(os.urandom(slot_format.FILE_SIZE))
    file = at(tmp_path)
    assert file.load() == ()
    assert COMMANDS_FILE_NAME in file.error
    file.write((DRAIN,))
    assert found(tmp_path) == [DRAIN.stamp]


def test_the_file_of_another_node_is_ignored(tmp_path: Path) -> None:
    """The disk came from another machine."""
    at(tmp_path, "beta").write((DRAIN,))
    file = at(tmp_path)
    assert file.load() == ()
    assert "beta" in file.error


def test_a_path_that_is_not_a_file_is_a_warning(tmp_path: Path) -> None:
    """Neither start-up nor a command fails."""
    (tmp_path / COMMANDS_FILE_NAME).mkdir()
    file = at(tmp_path)
    assert file.load() == ()
    file.save((DRAIN,))
    file.stop(5)
    assert "directory" in file.error


def test_a_hung_disk_keeps_only_the_newest_commands_queued(tmp_path: Path) -> None:
    """`save` never waits."""
    file = at(tmp_path)
    file.load()
    orders: list[tuple[MaintenanceEntry, ...]] = [
        (DRAIN._replace(stamp=number),) for number in range(100)
    ]
    for work in orders:
        file.save(work)
    file.save(orders[-1])
    while found(tmp_path) != [99]:
        pass


def test_the_file_for_release_0_2_keeps_drains_but_not_service_stops(tmp_path):
    stop = MaintenanceEntry("stop", "app", 5, "", 2**62, 0, "root", "")
    at(tmp_path).write((stop, DRAIN))
    assert stop in at(tmp_path).load()
    (tmp_path / COMMANDS_FILE_NAME).unlink()
    assert [path.name for path in tmp_path.iterdir()] == [FILE_NAME_0_2]
    assert found(tmp_path) == [DRAIN.stamp]


@contextmanager
def task_limit() -> Iterator[None]:
    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("no thread")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        yield


def test_a_save_at_the_task_limit_is_reported_as_failed() -> None:
    inbox = FakeInbox()
    store = Storage(HERE, CLUSTER_ID, "alpha", inbox, FakeDisk())
    store.load()

    async def story() -> None:
        with task_limit():
            store.save(7, record(1))
        await until(lambda: bool(inbox.events))

    asyncio.run(story())
    store.stop(5)
    assert inbox.events == [SaveFailed(7, f"{HERE / FILE_NAME}: no thread")]


def test_a_command_at_the_task_limit_is_a_warning_and_the_next_is_stored(tmp_path: Path) -> None:
    file = at(tmp_path)
    with task_limit():
        file.save((DRAIN,))
    assert file.error == f"{tmp_path / COMMANDS_FILE_NAME}: no thread"
    file.save((NEWER,))
    file.stop(5)
    assert (found(tmp_path), file.error) == ([NEWER.stamp], "")
