"""The run record counts only if its writer is dead and the guardian's user owns the file."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from watchdog.guardian.programs import orphans, processes, run_record
from watchdog.guardian.storage import locks

MARK = 2**40 + 7
LIVING = """
import os, sys
from watchdog.guardian.programs import marks, processes, run_record
mark = marks.set_new()
sentinel = os.fork()
if sentinel == 0:
    os.execv("/bin/sleep", ["sleep", "300"])
if sys.argv[3] == "earlier":
    start = processes.stat_of(sentinel).start
    with open(sys.argv[1] + "/sentinel", "w") as file:
        file.write(f"{sentinel} {start} {mark}\\n")
else:
    run_record.write(sys.argv[1], sys.argv[2], mark, sentinel)
print(sentinel, flush=True)
input()
"""
"""A script that writes a run record, like a guardian with a sentinel."""


@contextmanager
def living(run: Path, data: Path, version: str = "") -> Iterator[tuple[subprocess.Popen[str], int]]:
    """Return a process that has written a run record, and its sentinel."""
    words = [sys.executable, "-c", LIVING, str(run), str(data), version]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(words, **pipes) as guardian:
        assert guardian.stdout
        sentinel = int(guardian.stdout.readline())
        found = processes.stat_of(sentinel)
        assert found
        try:
            yield guardian, sentinel
        finally:
            guardian.kill()
            processes.kill(sentinel, found.start)


@pytest.mark.parametrize("version", ["", "earlier"])
def test_no_process_of_a_live_guardian_is_killed(tmp_path: Path, version: str) -> None:
    """Two daemons with one run directory must not kill each other."""
    with living(tmp_path, tmp_path, version) as (guardian, sentinel):
        assert run_record.read(str(tmp_path), str(tmp_path)) is None
        fd, killed = locks.take_node_lock(str(tmp_path), str(tmp_path))
        os.close(fd)
        assert killed == []
        found = processes.stat_of(sentinel)
        assert found
        assert found.parent == guardian.pid


@pytest.mark.parametrize("version", ["", "earlier"])
def test_processes_of_a_dead_guardian_are_killed(tmp_path: Path, version: str) -> None:
    """Also if the guardian is still a zombie, or if release 0.1.0 wrote the record."""
    with living(tmp_path, tmp_path, version) as (guardian, sentinel):
        guardian.kill()
        os.waitid(os.P_PID, guardian.pid, os.WEXITED | os.WNOWAIT)
        fd, killed = locks.take_node_lock(str(tmp_path), str(tmp_path))
        os.close(fd)
        assert killed == [sentinel]


def test_the_record_of_another_data_directory_is_not_read(tmp_path: Path) -> None:
    """Only the next guardian of that directory may kill these processes."""
    one, other = tmp_path / "one", tmp_path / "other"
    for folder in (one, other):
        folder.mkdir()
    with living(tmp_path, one) as (guardian, _):
        guardian.kill()
        guardian.wait()
        assert run_record.read(str(tmp_path), str(other)) is None
        assert run_record.read(str(tmp_path), str(one)) is not None


def test_a_guardian_of_version_0_1_0_keeps_its_run_directory(tmp_path: Path) -> None:
    """It takes no lock there, and would lose its control socket."""
    with living(tmp_path, tmp_path, "earlier") as (guardian, _):
        with pytest.raises(locks.LockedError, match=f"used by pid {guardian.pid}"):
            locks.take_run_lock(str(tmp_path), str(tmp_path), is_shared=False)
        guardian.kill()
        guardian.wait()
        os.close(locks.take_run_lock(str(tmp_path), str(tmp_path), is_shared=False))


@pytest.mark.parametrize("text", ["", "x y\n", "1\n", "1 2 3\n", "-1 2 3 4 5\n", "1 2 3 4 ²\n"])
def test_an_invalid_record_is_ignored(tmp_path: Path, text: str) -> None:
    """An orphan that stays is better than killing a wrong process."""
    Path(run_record.file_of(str(tmp_path), str(tmp_path))).write_text(text, encoding="utf-8")
    assert run_record.read(str(tmp_path), str(tmp_path)) is None


def test_a_record_written_by_another_user_is_ignored(tmp_path: Path) -> None:
    """The node process can write to this directory, but must not choose what is killed."""
    place = str(tmp_path)
    note = Path(run_record.file_of(place, place))
    assert run_record.read(place, place) is None
    (tmp_path / "true").write_text(f"{MARK} 0 0 0 0\n")
    note.symlink_to(tmp_path / "true")
    assert run_record.read(place, place) is None
    if os.geteuid() == 0:
        note.unlink()
        note.write_text(f"{MARK} 0 0 0 0\n")
        assert run_record.read(place, place) == (MARK, 0, 0, 0, 0)
        os.chown(note, 65534, 65534)
        assert run_record.read(place, place) is None


def test_a_process_that_has_reused_the_pid_is_spared(tmp_path: Path) -> None:
    place = str(tmp_path)
    with subprocess.Popen(["/bin/sleep", "300"]) as stranger:
        text = f"{MARK} 0 0 {stranger.pid} 1\n"
        Path(run_record.file_of(place, place)).write_text(text, encoding="ascii")
        fd, killed = locks.take_node_lock(place, place)
        os.close(fd)
        assert killed == []
        assert orphans.kill_marked(MARK) == []
        assert stranger.poll() is None
        stranger.kill()
