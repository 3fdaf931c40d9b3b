"""The disk probe tells a hung disk from a busy one."""

import asyncio
import errno
import os
import shutil
import threading
from contextlib import chdir

import pytest

from tests.integration.scripted_postgresql import FakeServer
from tests.task_views import show
from watchdog.resources.postgresql import linked_data
from watchdog.resources.postgresql.rules.server import HUNG_MS
from watchdog.resources.postgresql.rules.space import Space
from watchdog.resources.postgresql.rules.task_channel import TaskChannel
from watchdog.resources.postgresql.rules.task_events import WalFlushed
from watchdog.resources.postgresql.tasks import disk_probe
from watchdog.resources.postgresql.tasks.disk_probe import FILE, TICK_MS, DiskProbe
from watchdog.resources.postgresql.volumes import STAMP


@pytest.fixture
def data(tmp_path):
    (tmp_path / "pg_wal/archive_status").mkdir(parents=True)
    (tmp_path / "base/1").mkdir(parents=True)
    (tmp_path / "base/1/PG_VERSION").touch()
    (tmp_path / "PG_VERSION").write_text("15\n")
    FakeServer(tmp_path).write_pid_file()
    with chdir(tmp_path):
        yield tmp_path


@pytest.mark.parametrize("progress", ["none", "WAL", "device"])
def test_a_long_sync_is_a_hang_only_if_no_other_write_completes(data, monkeypatch, progress):
    channel, device, seen = TaskChannel(), data.stat().st_dev, []
    probe = DiskProbe(str(data), channel)
    counters = data / f"{os.major(device)}:{os.minor(device)}"
    counters.mkdir()

    def long_sync(_):
        for tick in range(HUNG_MS // TICK_MS + 1):
            channel.send(WalFlushed(tick * (progress == "WAL")))
            (counters / "stat").write_text(f"{tick} 0 0 0 {tick * (progress == 'device')} 0")
            probe.tick()
        seen.append(
            (channel.findings.disk.is_hung, [problem.code for problem in channel.findings.problems])
        )

    monkeypatch.setattr("watchdog.system.procfs.DEVICES", str(data))
    monkeypatch.setattr(os, "fdatasync", long_sync)
    probe.probe()
    assert seen == [(True, ["disk_hung"]) if progress == "none" else (False, [])]
    probe.tick()
    assert channel.findings.disk.works
    assert not channel.findings.problems


def test_an_unwritable_probe_file_gives_a_warning_and_leaves_the_disk_untested(data):
    (data / FILE).symlink_to("other")
    channel = TaskChannel()
    probe = DiskProbe(str(data), channel)
    probe.probe()
    probe.tick()
    assert not (channel.findings.disk.works)
    assert not (channel.findings.problems)
    assert not ((data / "other").exists())
    assert f"cannot write {data / FILE}" in channel.findings.advice[0].text


@pytest.mark.parametrize("number", [errno.EROFS, errno.EIO, errno.EACCES])
def test_a_disk_that_fails_writes_counts_as_full(data, monkeypatch, number):
    def fail(_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "fdatasync", fail)
    assert (probed(data).findings.disk.space is Space.FULL) == (number != errno.EACCES)


def test_the_directory_of_a_stopped_server_is_not_written_to(data):
    (data / "postmaster.pid").unlink()
    DiskProbe(str(data), TaskChannel()).probe()
    assert not (data / FILE).exists()


@pytest.fixture
def space(data, monkeypatch):
    """A tablespace with one table, beside an in-place one."""
    monkeypatch.setattr(disk_probe, "CONFIRM_S", 0)
    for name in ("global", "pg_tblspc/16385", "space/PG_15_1/5"):
        (data / name).mkdir(parents=True)
    (data / "space/PG_15_1/5/16390").touch()
    (data / "pg_tblspc/16384").symlink_to(data / "space")
    assert not probed(data).findings.problems
    return data / "space"


def probed(data):
    channel = TaskChannel()
    probe = DiskProbe(str(data), channel)
    probe.probe()
    probe.tick()
    return channel


@pytest.mark.parametrize("is_standby", [True, False])
def test_a_volume_that_vanishes_for_a_while_damages_only_a_standby(data, space, is_standby):
    if is_standby:
        (data / "standby.signal").touch()
    space.rename(data / "away")
    space.mkdir()
    channel = probed(data)
    assert channel.findings.disk.has_lost_tables
    assert [(x.code, str(space) in x.cause) for x in channel.findings.problems] == [
        ("data_incomplete", True)
    ]
    (data / "away").rename(space)
    assert probed(data).findings.disk.has_lost_tables == is_standby


@pytest.mark.parametrize("is_stale", [True, False])
def test_a_copy_of_a_volume_is_accepted_unless_the_server_has_started_since(data, space, is_stale):
    shutil.copytree(space, data / "copy")
    if is_stale:
        probed(data)
    space.rename(data / "away")
    (data / "copy").rename(space)
    assert probed(data).findings.disk.has_lost_tables == is_stale


def test_a_deleted_stamp_is_written_again(data, space):
    (space / STAMP).unlink()
    assert not probed(data).findings.problems
    assert (space / STAMP).exists()


@pytest.mark.parametrize(("gone", "is_lost"), [("base", True), ("base/1", True), ("base/5", False)])
def test_the_loss_of_all_databases_differs_from_a_dropped_one(data, monkeypatch, gone, is_lost):
    monkeypatch.setattr(disk_probe, "CONFIRM_S", 0)
    (data / "base/5").mkdir()  # as replay recreates it
    shutil.rmtree(data / gone)
    assert probed(data).findings.disk.has_lost_tables == is_lost


def test_a_tablespace_without_tables_may_be_recreated(data, space):
    (space / "PG_15_1/5/16390").rename(space / "PG_15_1/5/t3_16390")
    probed(data)
    shutil.rmtree(space)
    (space / "PG_15_1").mkdir(parents=True)
    assert not probed(data).findings.problems


def test_an_unreadable_volume_is_neither_complete_nor_lost(data, space):
    space.rename(data / "away")
    space.symlink_to(space)
    channel = probed(data)
    assert (channel.findings.disk.is_complete, channel.findings.disk.has_lost_tables) == (
        False,
        False,
    )
    assert channel.findings.problems[0].cause.startswith(f"cannot read {space}:")


@pytest.mark.parametrize("has_link", [True, False])
def test_a_standby_without_the_primarys_linked_table_stays_incomplete(data, space, has_link):
    (table := space / "PG_15_1/5/16391").symlink_to("16390")
    channel = TaskChannel()
    show(channel, primary="a", peers={"a": probed(data).findings.published})
    (data / "standby.signal").touch()
    if not has_link:
        table.unlink()
        table.touch()  # as replay does
    DiskProbe(str(data), channel).probe()
    probed(data)
    assert (linked_data.problem(data, os.getpid(), []) is None) == has_link


def test_the_probes_continue_after_the_wall_clock_is_set_back(data, monkeypatch):
    """On some builds of Python, that extends the timeout of every lock."""
    wait, probes = threading.Event.wait, []
    monkeypatch.setattr(threading.Event, "wait", lambda event, timeout=None: wait(event))
    monkeypatch.setattr(disk_probe, "INTERVAL_S", 0.001)
    probe = DiskProbe(str(data), TaskChannel())

    async def story():
        loop, repeated = asyncio.get_running_loop(), asyncio.Event()

        def count():
            probes.append(threading.current_thread())
            if len(probes) == 2:
                loop.call_soon_threadsafe(repeated.set)

        monkeypatch.setattr(probe, "probe", count)
        async with asyncio.timeout(10), asyncio.TaskGroup() as tasks:
            running = tasks.create_task(probe.run())
            await repeated.wait()
            running.cancel()

    asyncio.run(story())
    probes[0].join(10)
    assert not probes[0].is_alive()
