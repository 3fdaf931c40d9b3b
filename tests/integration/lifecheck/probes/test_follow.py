"""Following a log that is renamed, deleted, emptied or replaced."""

import os
from pathlib import Path

import pytest

from lifecheck.probes.follow import BEHIND_MAX, CHUNK, JUMP_TO, LogFollower


def _new(follower: LogFollower) -> list[bytes]:
    """All new text, read as the probe reads it."""
    found = []
    for _ in range(100):
        follower.read()
        batch = follower.take()
        found += batch.lines
        if not batch.more:
            return found
    raise AssertionError("there is always more")


def _add(file: Path, text: str) -> None:
    with file.open("a") as writer:
        writer.write(text)


@pytest.fixture
def log(tmp_path: Path) -> Path:
    """A log with an old line."""
    file = tmp_path / "log"
    file.write_text("old\n")
    return file


def test_only_new_lines_are_read(log: Path) -> None:
    """Old errors do not count."""
    follower = LogFollower(str(log))
    assert _new(follower) == []
    _add(log, "a\nb\nc")
    assert _new(follower) == [b"a", b"b"]
    _add(log, "d\n")
    assert _new(follower) == [b"cd"]
    follower.close()


def test_a_renamed_log_is_read_to_its_end_and_then_the_new_one(log: Path) -> None:
    """Lines may be written between the last poll and the rotation."""
    follower = LogFollower(str(log))
    _new(follower)
    _add(log, "last\ncut")
    log.rename(log.with_suffix(".1"))
    _add(log.with_suffix(".1"), "?\nlate\n")
    log.write_text("first\n")
    assert _new(follower) == [b"last", b"cut?", b"late", b"first"]
    follower.close()


def test_a_log_that_is_deleted_and_recreated_is_read_from_its_beginning(log: Path) -> None:
    """Some programs create it only with the next line."""
    follower = LogFollower(str(log))
    _new(follower)
    log.unlink()
    assert _new(follower) == []
    assert _new(follower) == []
    log.write_text("new\n")
    assert _new(follower) == [b"new"]
    follower.close()


def test_a_truncated_log_is_read_from_its_beginning(log: Path) -> None:
    """As with logrotate's copytruncate."""
    follower = LogFollower(str(log))
    _new(follower)
    _add(log, "a long line\ncut")
    _new(follower)
    os.truncate(log, 0)
    assert _new(follower) == [b"cut"]
    _add(log, "b\n")
    assert _new(follower) == [b"b"]
    follower.close()


def test_a_log_that_appears_later_is_read_completely(tmp_path: Path) -> None:
    """All its lines are new. Until then the probe reports that it is missing."""
    log = tmp_path / "log"
    follower = LogFollower(str(log))
    with pytest.raises(FileNotFoundError):
        follower.read()
    log.write_text("a\n")
    assert _new(follower) == [b"a"]
    follower.close()


def test_lines_of_a_cancelled_run_are_neither_lost_nor_read_twice(log: Path) -> None:
    """A run may be cancelled between reading and matching."""
    follower = LogFollower(str(log))
    _new(follower)
    _add(log, "a\n")
    follower.read()
    _add(log, "b\n")
    follower.read()
    assert follower.take().lines == [b"a"]
    assert _new(follower) == [b"b"]
    follower.close()


def test_a_large_backlog_is_read_in_chunks(log: Path) -> None:
    """This lets other tasks of the event loop run."""
    follower = LogFollower(str(log))
    _new(follower)
    _add(log, "0123456\n" * (CHUNK // 4))
    follower.read()
    batch = follower.take()
    assert batch.more
    assert len(batch.lines) == CHUNK // 8
    assert len(_new(follower)) == CHUNK // 8
    follower.close()


def test_an_excessive_backlog_is_skipped(log: Path) -> None:
    """The newest lines matter most. The probe reports the gap."""
    follower = LogFollower(str(log))
    _new(follower)
    with log.open("r+b") as writer:
        writer.truncate(BEHIND_MAX + 100)  # a sparse file, which needs no disk space
        writer.seek(0, os.SEEK_END)
        writer.write(b"\nnow\n")
    follower.read()
    assert "grows too fast" in follower.take().note
    assert _new(follower)[-1:] == [b"now"]
    assert follower._position - (log.stat().st_size - JUMP_TO) == JUMP_TO
    follower.close()


@pytest.mark.parametrize("make", [Path.mkdir, os.mkfifo], ids=["folder", "fifo"])
def test_everything_but_a_regular_file_is_refused_without_opening_it(
    tmp_path: Path, make: object
) -> None:
    """Opening a fifo blocks, and opening a device may have effects."""
    assert callable(make)
    make(tmp_path / "log")
    with pytest.raises(ValueError, match="not a regular file"):
        LogFollower(str(tmp_path / "log")).read()


def test_a_log_that_becomes_a_directory_is_refused_too(log: Path) -> None:
    follower = LogFollower(str(log))
    _new(follower)
    log.unlink()
    log.mkdir()
    with pytest.raises(ValueError, match="not a regular file"):
        follower.read()
    follower.close()
