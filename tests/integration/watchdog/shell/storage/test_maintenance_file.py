"""Operator commands survive a restart, and no disk error stops the node."""

import os
from pathlib import Path

from tests.integration.disks import FakeDisk
from tests.wire.samples import DRAIN
from watchdog.core.messages import MaintenanceEntry
from watchdog.shell.storage.state_file import COMMANDS_FILE_NAME, FILE_NAME_0_2, MaintenanceFile
from watchdog.system import slot_format

CLUSTER_ID = b"c" * 32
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


def test_the_file_of_0_2_alone_has_the_maintenance(tmp_path):
    stop = MaintenanceEntry("stop", "app", 5, "", 2**62, 0, "root", "")
    at(tmp_path).write((stop, DRAIN))
    assert stop in at(tmp_path).load()
    (tmp_path / COMMANDS_FILE_NAME).unlink()
    assert [path.name for path in tmp_path.iterdir()] == [FILE_NAME_0_2]
    assert found(tmp_path) == [DRAIN.stamp]
