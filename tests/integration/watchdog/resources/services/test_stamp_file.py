"""The stamp in a directory that belongs to the server's account."""

import os

import pytest

from watchdog.plan.services import ServicePlan
from watchdog.resources.services import stamp_file
from watchdog.resources.services.rules.state import DataStamp, FileExtent, StampCover

STAMP = DataStamp(3, 7, is_source=True)


def test_a_stamp_counts_only_for_the_node_that_wrote_it(tmp_path):
    path = tmp_path / "a.stamp"
    assert stamp_file.read(path, "a") == DataStamp()
    stamp_file.write(path, "a", STAMP)
    assert (stamp_file.read(path, "a"), stamp_file.read(path, "b")) == (STAMP, DataStamp())


def test_the_start_of_a_first_sync_is_stored_even_without_a_serial_number(tmp_path):
    stamp_file.write(path := tmp_path / "a.stamp", "a", DataStamp(joined=7))
    assert stamp_file.read(path, "a") == DataStamp(joined=7)


@pytest.mark.parametrize("data", [b"", b"\xff", b"[" * 2000, b'{"serial": 1.5, "generation": 1}'])
def test_a_damaged_stamp_does_not_count_as_missing(tmp_path, data):
    (tmp_path / "a.stamp").write_bytes(data)
    with pytest.raises(OSError, match="damaged"):
        stamp_file.read(tmp_path / "a.stamp", "a")


@pytest.mark.parametrize("name", ["a.stamp", "a.new"])
def test_a_link_is_replaced_and_not_followed(tmp_path, name):
    (tmp_path / "other").write_text("kept")
    (tmp_path / name).symlink_to("other")
    stamp_file.write(tmp_path / "a.stamp", "a", STAMP)
    assert (tmp_path / "other").read_text() == "kept"


def test_the_single_log_of_redis_6_is_synced_but_not_measured(tmp_path, monkeypatch):
    log, synced = tmp_path / "appendonly.aof", []
    log.write_text("data")
    monkeypatch.setattr(os, "fdatasync", lambda file: synced.append(os.fstat(file).st_ino))
    assert stamp_file.extent_of(tmp_path / "appendonlydir/appendonly.aof.manifest") == FileExtent()
    assert synced == [log.stat().st_ino]


@pytest.mark.parametrize("name", ["dump.rdb", "appendonly.aof", "appendonlydir/1.aof"])
def test_the_last_write_of_a_stopped_redis_counts_only_for_the_files_that_it_used(tmp_path, name):
    index = manifest = tmp_path / "appendonlydir/appendonly.aof.manifest"
    if "/" in name:
        manifest.parent.mkdir()
        manifest.write_text("file 1.aof seq 1 type i\n")
        os.utime(manifest, (1, 1))
    elif name == "dump.rdb":
        index = tmp_path / name
        (tmp_path / "appendonly.aof").touch()
    (tmp_path / name).touch()
    stamp = STAMP._replace(cover=StampCover(1, *stamp_file.last_modified(index), 2))
    stamp_file.write(tmp_path / "quorumdog-dump.rdb.stamp", "a", stamp)
    os.utime(tmp_path / name, (9, 9))
    for setting in ("yes", "no"):
        (config := tmp_path / "redis.conf").write_text(f"dir {tmp_path}\nappendonly {setting}\n")
        is_same = (setting == "yes") == (index == manifest)
        plan = ServicePlan("kv", "", "builtin", "redis", {"config": str(config)})
        found = stamp_file.read_stopped(plan, "a")
        assert found == stamp._replace(modified_ms=9_000 * is_same)
