"""The file in which the keeper stores the primary record."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from watchdog.resources.postgresql.keeper import KeeperStateFile
from watchdog.resources.postgresql.rules.server import KeeperRecord, PrimaryRecord
from watchdog.system import slot_format

CLUSTER = b"c" * 32
KNOWN = KeeperRecord(PrimaryRecord(9, 7, 2, "b"), 3, 9, 8)


@pytest.fixture
def descriptor(tmp_path: Path) -> Iterator[int]:
    """An empty file, open as the guardian opens it."""
    found = os.open(tmp_path / "stored", os.O_RDWR | os.O_CREAT)
    yield found
    os.close(found)


def opened(descriptor: int) -> KeeperStateFile:
    """The file as the next process sees it."""
    return KeeperStateFile(descriptor, CLUSTER, "a")


def test_a_new_file_is_empty(descriptor: int) -> None:
    """An empty file is not an error."""
    assert opened(descriptor).load() == (KeeperRecord(), "")


@pytest.mark.parametrize(
    "stored", [KNOWN, KeeperRecord(PrimaryRecord(9, 7, 2, "b")), KeeperRecord()]
)
def test_the_last_record_is_read_again(stored: KeeperRecord, descriptor: int) -> None:
    """By the next process."""
    file = opened(descriptor)
    file.load()
    file.save(KeeperRecord(PrimaryRecord(8, 7, 1, "a")))
    file.save(stored)
    assert opened(descriptor).load() == (stored, "")


def test_a_file_with_fewer_facts_is_read(descriptor: int) -> None:
    """An older version wrote it."""
    payload = b'{"line": [9, 7, 2, "b"], "fork": 3}'
    os.pwrite(descriptor, slot_format.encode(1, payload, CLUSTER, "a"), slot_format.offset(0))
    assert opened(descriptor).load()[0] == KeeperRecord(PrimaryRecord(9, 7, 2, "b"), 3)


def test_a_damaged_slot_is_reported_and_rewritten(descriptor: int) -> None:
    """The other slot has an older record, which is better than none."""
    file = opened(descriptor)
    file.load()
    file.save(KeeperRecord(PrimaryRecord(8, 7, 1, "a")))
    file.save(KNOWN)
    newest = (
        0
        if os.pread(descriptor, slot_format.FILE_SIZE, 0).find(b'"b"') < slot_format.SLOT_SIZE
        else 1
    )
    os.pwrite(descriptor, b"x" * 99, slot_format.offset(newest))
    again = opened(descriptor)
    stored, why = again.load()
    assert stored == KeeperRecord(PrimaryRecord(8, 7, 1, "a"))
    assert f"slot {newest}" in why
    again.save(KNOWN)
    assert opened(descriptor).load() == (KNOWN, "")
