"""The disk probe tells a hung disk from a busy one."""

import os
from contextlib import chdir

import pytest

from tests.integration.scripted_postgresql import FakeServer
from watchdog.resources.postgresql.rules.cluster_state import ClusterState
from watchdog.resources.postgresql.rules.server import HUNG_MS
from watchdog.resources.postgresql.tasks import disk_probe
from watchdog.resources.postgresql.tasks.disk_probe import FILE, TICK_MS, DiskProbe


@pytest.fixture
def data(tmp_path):
    (tmp_path / "pg_wal").mkdir()
    FakeServer(tmp_path).write_pid_file()
    with chdir(tmp_path):
        yield tmp_path


@pytest.mark.parametrize("progress", ["none", "WAL", "device"])
def test_a_long_sync_is_a_hang_only_if_no_other_write_completes(data, monkeypatch, progress):
    state, device, seen = ClusterState(), data.stat().st_dev, []
    probe = DiskProbe(str(data), state)
    counters = data / f"{os.major(device)}:{os.minor(device)}"
    counters.mkdir()

    def long_sync(_):
        for tick in range(HUNG_MS // TICK_MS + 1):
            state.flushed = tick * (progress == "WAL")
            (counters / "stat").write_text(f"{tick} 0 0 0 {tick * (progress == 'device')} 0")
            probe.tick()
        seen.append((state.disk.is_hung, [problem.code for problem in state.problems]))

    monkeypatch.setattr(disk_probe, "DEVICES", str(data))
    monkeypatch.setattr(os, "fdatasync", long_sync)
    probe.probe()
    assert seen == [(True, ["disk_hung"]) if progress == "none" else (False, [])]
    probe.tick()
    assert state.disk.works
    assert not state.problems


def test_an_unwritable_probe_file_gives_a_warning_and_leaves_the_disk_untested(data):
    (data / FILE).symlink_to("other")
    state = ClusterState()
    probe = DiskProbe(str(data), state)
    probe.probe()
    probe.tick()
    assert not (state.disk.works)
    assert not (state.problems)
    assert not ((data / "other").exists())
    assert f"cannot write {data / FILE}" in state.advice[0]


def test_the_directory_of_a_stopped_server_is_not_written_to(data):
    (data / "postmaster.pid").unlink()
    DiskProbe(str(data), ClusterState()).probe()
    assert not (data / FILE).exists()
