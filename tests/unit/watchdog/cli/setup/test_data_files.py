"""`run` and `check` read the stored members before anything starts."""

import os
from pathlib import Path
from typing import Any

import pytest

from watchdog.cli.setup.data_files import read_stored_state
from watchdog.config.derived import cluster_id
from watchdog.core.effects import HardState
from watchdog.system import slot_format
from watchdog.wire.record import pack_record

MEMBERS = (("a", 1), ("b", 1), ("w", 1))


def plan(folder: Path, cluster: str = "c", node: str = "a") -> dict[str, Any]:
    """Return the needed part of a plan."""
    return {"data_dir": str(folder), "cluster_id": cluster_id(cluster).hex(), "node": node}


def stored_members(made: dict[str, Any]) -> Any:
    """Return the members with which `run` compares the file."""
    return read_stored_state(made).members


def write_state(folder: Path, members: tuple[tuple[str, int], ...] = MEMBERS) -> bytes:
    """Write the state file of node a, with one record."""
    record = HardState(1, 5, None, 1250, bytes(32), members)
    slot = slot_format.encode(1, pack_record(record), cluster_id("c"), "a")
    raw = slot + bytes(slot_format.FILE_SIZE - len(slot))
    (folder / "state").write_bytes(raw)
    (folder / "state").chmod(0o600)
    return raw


def test_stored_members_are_read_and_nothing_is_changed(tmp_path: Path) -> None:
    """The file is read without a lock."""
    raw = write_state(tmp_path)
    assert stored_members(plan(tmp_path)) == MEMBERS
    assert (tmp_path / "state").read_bytes() == raw


def test_fresh_node_has_stored_nothing(tmp_path: Path) -> None:
    """There may be no file, an empty one, or one of zeros."""
    assert stored_members(plan(tmp_path)) is None
    for content in (b"", bytes(slot_format.FILE_SIZE)):
        (tmp_path / "state").write_bytes(content)
        assert stored_members(plan(tmp_path)) is None


@pytest.mark.parametrize(("cluster", "node"), [("other", "a"), ("c", "b")])
def test_the_state_of_another_node_is_ignored(cluster: str, node: str, tmp_path: Path) -> None:
    """The node process refuses it and reports the owner."""
    write_state(tmp_path)
    assert stored_members(plan(tmp_path, cluster, node)) is None


def test_a_damaged_state_file_counts_as_empty(tmp_path: Path) -> None:
    """The node process recovers the state from its peers."""
    (tmp_path / "state").write_bytes(os.urandom(slot_format.FILE_SIZE))
    assert stored_members(plan(tmp_path)) is None
    raw = bytearray(write_state(tmp_path))
    raw[slot_format.SLOT_SIZE] = 1  # damages the other slot, which might have a newer record
    (tmp_path / "state").write_bytes(raw)
    assert stored_members(plan(tmp_path)) is None
    slot = slot_format.encode(1, b"no record", cluster_id("c"), "a")
    (tmp_path / "state").write_bytes(slot + bytes(slot_format.FILE_SIZE - len(slot)))
    assert stored_members(plan(tmp_path)) is None


def test_a_state_file_that_is_a_fifo_does_not_block(tmp_path: Path) -> None:
    """Opening a pipe would block until a program writes to it."""
    os.mkfifo(tmp_path / "state")
    assert stored_members(plan(tmp_path)) is None
    (tmp_path / "state").unlink()
    (tmp_path / "state").mkdir()
    assert stored_members(plan(tmp_path)) is None
