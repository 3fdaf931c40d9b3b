"""The keeper creates `standby.signal` when a primary exits. `sleep` stands for the postmaster."""

import asyncio
import errno
import os
import subprocess
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness.deadlines import until
from watchdog.resources.postgresql import exit_marker, standby_signal
from watchdog.resources.postgresql.exit_marker import ExitMarker
from watchdog.resources.postgresql.standby_signal import FILE
from watchdog.resources.postgresql.tasks.cluster_state import ClusterState


@contextmanager
def watching(data, *, is_wanted=True):
    """Yield a marker. Its postmaster exits at the end of the block."""
    marker = ExitMarker(data, lambda: is_wanted, ClusterState())
    with subprocess.Popen(["/bin/sleep", "60"], cwd=data) as server:
        try:
            marker.watch(server.pid)
            assert is_open(data)
            yield marker
        finally:
            server.kill()


async def report_exit(data, *, is_wanted=True):
    with watching(data, is_wanted=is_wanted) as marker:
        pass
    await marker.on_exit()


def is_open(directory):
    return any(os.path.realpath(fd) == str(directory) for fd in Path("/proc/self/fd").iterdir())


@pytest.mark.parametrize(("of_directory", "of_file"), [(0o700, 0o600), (0o750, 0o640)])
def test_the_file_exists_when_the_exit_is_reported(of_directory, of_file, tmp_path, monkeypatch):
    monkeypatch.setattr(exit_marker, "CREATE_S", 60)
    tmp_path.chmod(of_directory)
    asyncio.run(report_exit(tmp_path))
    assert (tmp_path / FILE).stat().st_mode & 0o777 == of_file
    until("a closed directory", lambda: not is_open(tmp_path))


def test_the_file_is_created_without_a_poll(tmp_path):
    """The guardian may kill a server to which the keeper has no connection."""

    async def story():
        with watching(tmp_path):
            pass
        return await asyncio.to_thread(until, "the file", (tmp_path / FILE).exists)

    assert asyncio.run(story())


def test_during_a_pause_the_directory_is_only_closed(tmp_path):
    """An operator may restart the primary, or unmount its file system."""
    asyncio.run(report_exit(tmp_path, is_wanted=False))
    assert not is_open(tmp_path)
    assert not (tmp_path / FILE).exists()


def test_a_server_that_is_no_longer_watched_is_left_alone(tmp_path):
    async def story():
        with watching(tmp_path) as marker:
            marker.watch(0)
        await marker.on_exit()

    asyncio.run(story())
    assert not is_open(tmp_path)
    assert not (tmp_path / FILE).exists()


def test_a_disk_that_hangs_does_not_prevent_the_failover(tmp_path, monkeypatch):
    responds, create = threading.Event(), standby_signal.create
    monkeypatch.setattr(exit_marker, "CREATE_S", 0.01)
    monkeypatch.setattr(standby_signal, "create", lambda fd: responds.wait() and create(fd))
    asyncio.run(report_exit(tmp_path))
    assert not (tmp_path / FILE).exists()
    responds.set()
    until("the file", (tmp_path / FILE).exists)


@pytest.mark.parametrize("end", ["exit", "unwatch", "retry"])
def test_a_directory_that_cannot_be_opened_is_a_warning_while_it_lasts(end, tmp_path, monkeypatch):
    """The kernel denies /proc/PID/cwd if, for example, the server runs with another group."""

    def deny(path, _flags):
        raise OSError(errno.EACCES, os.strerror(errno.EACCES), path)

    async def story(server):
        marker = ExitMarker(tmp_path, lambda: True, state := ClusterState())
        with monkeypatch.context() as patch:
            patch.setattr(os, "open", deny)
            marker.watch(server.pid)
        (warning,) = state.advice
        assert f"/proc/{server.pid}/cwd: Permission denied" in warning
        assert FILE in warning
        if end == "exit":
            await marker.on_exit()
        else:
            marker.watch(server.pid if end == "retry" else 0)
        assert not state.advice
        marker.watch(0)

    with subprocess.Popen(["/bin/sleep", "60"], cwd=tmp_path) as server:
        try:
            asyncio.run(story(server))
        finally:
            server.kill()


def test_a_postmaster_that_has_already_exited_is_no_warning(tmp_path):
    with subprocess.Popen(["/bin/true"]) as server:
        pass
    ExitMarker(tmp_path, lambda: True, state := ClusterState()).watch(server.pid)
    assert not state.advice


def test_a_postmaster_that_is_a_zombie_is_no_warning(tmp_path):
    with subprocess.Popen(["/bin/true"]) as server:
        os.waitid(os.P_PID, server.pid, os.WEXITED | os.WNOWAIT)
        ExitMarker(tmp_path, lambda: True, state := ClusterState()).watch(server.pid)
    assert not state.advice
