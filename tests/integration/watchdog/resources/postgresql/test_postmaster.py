"""Finding the process of a server by its data directory."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.integration.scripted_postgresql import FakeServer, working_in
from tests.integration.watchdog.guardian.resources.test_database import running
from watchdog.resources.postgresql.postmaster import Postmaster, find
from watchdog.system import procfs


def test_a_running_server_is_found_with_its_socket(tmp_path: Path) -> None:
    """Nothing but the data directory is configured."""
    FakeServer(tmp_path).write_pid_file()
    with working_in(tmp_path):
        found = find(tmp_path)
    assert found == Postmaster(os.getpid(), 5432, f"{tmp_path}/.s.PGSQL.5432", "127.0.0.1")


def test_another_process_with_the_same_pid_is_no_server(tmp_path: Path) -> None:
    """The file of a killed server stays."""
    FakeServer(tmp_path).write_pid_file()
    assert find(tmp_path) is None


@pytest.mark.parametrize("text", ["", "12\n/x\n", "a\nb\nc\nd\ne\nf\n"])
def test_an_incomplete_pid_file_counts_as_no_server(text: str, tmp_path: Path) -> None:
    """The next poll reads the complete file."""
    (tmp_path / "postmaster.pid").write_text(text, encoding="ascii")
    assert find(tmp_path) is None


def test_without_a_pid_file_no_server_is_found(tmp_path: Path) -> None:
    """A missing directory, however, is an error."""
    assert find(tmp_path) is None
    with pytest.raises(FileNotFoundError):
        find(tmp_path / "none")


def test_a_server_without_a_unix_socket_is_asked_by_tcp(tmp_path: Path) -> None:
    """At the address where it listens."""
    with working_in(tmp_path):
        lines = f"{os.getpid()}\n{tmp_path}\n0\n5433\n\n10.0.0.7\n"
        (tmp_path / "postmaster.pid").write_text(lines, encoding="ascii")
        assert find(tmp_path) == Postmaster(os.getpid(), 5433, "", "10.0.0.7")


def test_a_zombie_postmaster_counts_as_stopped(tmp_path: Path) -> None:
    """Its parent may never reap it."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd=tmp_path) as process:
        FakeServer(tmp_path).write_pid_file(process.pid)
        assert find(tmp_path) is not None
        process.kill()
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        assert find(tmp_path) is None


def test_an_exiting_postmaster_counts_as_stopped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It keeps its working directory until the kernel has freed its memory."""
    FakeServer(tmp_path).write_pid_file()
    exiting = procfs.ProcStat("R", 1, 1, 0, procfs.PF_EXITING, 0, threads=1, start=0, rss=0)
    monkeypatch.setattr(procfs, "stat", lambda _: exiting)
    with working_in(tmp_path):
        assert find(tmp_path) is None


def test_a_server_that_is_still_allocating_its_memory_is_running(tmp_path):
    (tmp_path / "postmaster.pid").write_text(f"{os.getpid()}\n{tmp_path}\n0\n5432\n\n")
    with working_in(tmp_path):
        assert find(tmp_path) == Postmaster(os.getpid(), 5432, "", "")


@pytest.mark.needs("mounts")
def test_a_server_without_its_pid_file_is_seen_in_another_ipc_namespace(tmp_path):
    (tmp_path / "global").mkdir()
    with running(tmp_path, None, "unshare", "--ipc") as server:
        with pytest.raises(OSError, match="but the server runs"):
            find(tmp_path)
        server.first.kill()
        server.first.wait()
        assert find(tmp_path) is None
