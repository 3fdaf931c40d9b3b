"""Recovery of a two-slot file from I/O errors. The tests of its users cover normal operation."""

import contextlib
import os

import pytest

from tests.integration.disks import FakeDisk
from watchdog.system import slot_format
from watchdog.system.slot_file import SlotFile

CLUSTER = b"c" * 32


def opened(disk):
    file = SlotFile(lambda: disk.open("file", create=False), CLUSTER, "a", disk)
    file.load()
    return file


@pytest.mark.parametrize("call", range(1, 6))
def test_a_failed_repair_never_exposes_the_only_valid_slot_to_the_next_write(call):
    damaged = slot_format.encode(5, b"old", CLUSTER, "a") + b"x" * slot_format.SLOT_SIZE
    disk = FakeDisk(bytearray(damaged), bytearray(damaged))
    file = opened(disk)
    disk.calls, disk.fail_at = [], call
    with pytest.raises(OSError, match="Input/output"):
        file.write(b"first")
    disk.calls, disk.fail_at, disk.failure = [], 2, 0  # a short write
    with contextlib.suppress(OSError):
        file.write(b"second")
    torn = [(offset, b"x" * 99) for offset, _ in disk.unsynced[-1:]]
    assert opened(disk.after_power_cut(torn)).read()[0] in (b"old", b"first")
    file.write(b"third")
    assert opened(disk.after_power_cut([])).read() == (b"third", "")


def test_an_inherited_descriptor_stays_open_after_an_error():
    disk = FakeDisk(bytearray(), bytearray(), fail_at=1)
    with pytest.raises(OSError, match="Input/output"):
        SlotFile(7, CLUSTER, "a", disk).write(b"record")
    assert "close" not in disk.calls


def test_an_overlong_file_is_reported_and_repaired(tmp_path):
    with (tmp_path / "file").open("w+b") as raw:
        file = SlotFile(raw.fileno(), CLUSTER, "a")
        file.write(b"first")
        os.pwrite(raw.fileno(), b"x", slot_format.FILE_SIZE)
        assert file.read() == (b"first", "the file has 8193 bytes instead of 8192")
        file.write(b"second")
        assert file.read() == (b"second", "")
