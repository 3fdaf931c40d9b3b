"""The periodic self-test reports lasting faults of the disk and the managers, and nothing else."""

import asyncio
import errno
import os
import threading
from pathlib import Path

import pytest

from tests.integration.watchdog.shell.support import wait_for_event
from watchdog.conditions.codes import Code
from watchdog.shell.inbox import Inbox
from watchdog.shell.monitors import self_test
from watchdog.shell.monitors.self_test import DiskProbe, DiskSample, SelfTest, SelfTestHistory
from watchdog.system.slot_file import Disk


class FakeFlushDisk(Disk):
    """A real disk whose flush fails with `error`, or waits for `is_running`."""

    def __init__(self) -> None:
        self.error = self.flushes = 0
        self.is_running = threading.Event()
        self.is_running.set()

    def sync(self, descriptor) -> None:
        self.flushes += 1
        self.is_running.wait(20)
        if self.error:
            raise OSError(self.error, os.strerror(self.error))


@pytest.fixture
def data(tmp_path) -> Path:
    (tmp_path / "state").touch()
    return tmp_path


def test_a_working_disk_has_no_finding_and_gets_no_file(data) -> None:
    assert DiskProbe(data).sample(writes=True).code is None
    assert [file.name for file in data.iterdir()] == ["state"]


def test_a_coordinator_does_not_flush(data) -> None:
    disk = FakeFlushDisk()
    assert DiskProbe(data, disk).sample(writes=False) == DiskSample()
    assert disk.flushes == 0


@pytest.mark.parametrize("number", [errno.EIO, errno.EROFS, errno.ENOSPC])
def test_a_failed_overwrite_is_reported_while_it_lasts(data, number) -> None:
    disk = FakeFlushDisk()
    probe = DiskProbe(data, disk)
    probe.sample(writes=True)
    disk.error = number
    for _ in range(2):
        assert probe.sample(writes=True)[:2] == (
            "disk_failing",
            f"{data}: {os.strerror(number).lower()}",
        )
    disk.error = 0
    assert probe.sample(writes=True).code is None


def test_a_disk_that_was_full_from_the_start_is_not_failing(data) -> None:
    """The state file is preallocated, so votes are still stored."""
    disk = FakeFlushDisk()
    disk.error = errno.ENOSPC
    probe = DiskProbe(data, disk)
    assert [probe.sample(writes=True).code for _ in range(2)] == ["disk_full"] * 2


def test_a_removed_directory_is_reported(data) -> None:
    (data / "state").unlink()
    data.rmdir()
    assert DiskProbe(data).sample(writes=True).code == "state_file_unusable"


def findings_after(*flushes_ms):
    history = SelfTestHistory(Path("/data"))
    for flush_ms in flushes_ms:
        history.sampled(DiskSample(flush_ms=flush_ms))
    return history.findings


def test_only_a_lasting_slowness_is_reported_and_its_figure_is_steady() -> None:
    slow = (("disk_slow", "a flush in /data takes about 250 ms"),)
    assert findings_after(3000, 2, 3000, 3000) == ()
    assert findings_after(252, 900, 260) == slow
    assert findings_after(252, 900, 260, 300, 310, 320) == slow
    assert findings_after(252, 900, 260, 2) == ()


def test_a_manager_that_is_missed_once_is_not_reported() -> None:
    history = SelfTestHistory(Path("/data"))
    for overdue in ([Code.RUNNER_DOWN], [], [Code.RUNNER_DOWN]):
        history.managers_seen(overdue)
    assert (history.findings, history.is_settled) == ((), False)
    history.managers_seen([Code.KEEPER_DOWN, Code.RUNNER_DOWN])
    assert [code for code, _ in history.findings] == ["runner_down"]


def test_a_hung_disk_is_reported_without_blocking_the_event_loop(data, monkeypatch) -> None:
    monkeypatch.setattr(self_test, "RETRY_S", 0.01)
    monkeypatch.setattr(self_test, "PERIOD_S", 0.01)
    disk, inbox = FakeFlushDisk(), Inbox()
    disk.is_running.clear()

    async def next_codes():
        async with asyncio.timeout(20):
            while (event := inbox.take()) is None:
                await wait_for_event(inbox, 1)
        return [code for code, _ in event.findings]

    async def story() -> None:
        test = SelfTest(data, inbox, is_coordinator=bool, overdue_managers=list, disk=disk)
        async with asyncio.TaskGroup() as group:
            task = group.create_task(test.run())
            assert await next_codes() == []
            assert await next_codes() == ["disk_hung"]
            assert disk.flushes <= 1
            disk.is_running.set()
            assert await next_codes() == []
            task.cancel()

    asyncio.run(story())


@pytest.mark.parametrize("volume", ["state", "run"])
@pytest.mark.parametrize(
    ("total_mib", "free_mib", "inodes", "code"),
    [
        (9000, 20, (9, 1), "disk_full"),
        (9000, 5000, (9, 0), "disk_full"),
        (9000, 100, (0, 0), None),
        (16, 8, (9, 1), None),
    ],
)
def test_a_volume_is_reported_before_it_runs_out(
    data, monkeypatch, volume, total_mib, free_mib, inodes, code
) -> None:
    space = (0, 1 << 20, total_mib, 0, free_mib, inodes[0], 0, inodes[1], 0, 0)
    monkeypatch.setattr(
        os, "statvfs", lambda x: os.statvfs_result(space if Path(x).name == volume else [0] * 10)
    )
    assert DiskProbe(data, run_dir="/run").sample(writes=False).code == code
