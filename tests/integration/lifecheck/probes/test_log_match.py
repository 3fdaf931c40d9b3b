"""The probe `log_match`, with real logs."""

import asyncio
import os
from pathlib import Path

import pytest

from lifecheck.probes import Probe, ProbeOutcome
from lifecheck.probes.limits import BoundedPattern
from lifecheck.probes.log_match import BEHIND_MAX, CHUNK, JUMP_TO, LogFollower, LogMatchProbe
from tests.integration.probing import descriptors, look, probe, until


def _match(path: Path, pattern: str, hold_ms: int = 60_000) -> Probe:
    return probe("log_match", path=str(path), pattern=pattern, hold_ms=hold_ms)


def _add(path: Path, text: str) -> None:
    with path.open("a") as writer:
        writer.write(text)


def test_a_line_that_matches_fails_the_probe_for_a_while(tmp_path: Path) -> None:
    """The time counts from the last match. Earlier lines do not count."""
    log = tmp_path / "log"
    log.write_text("PANIC: yesterday\n")

    async def story() -> list[ProbeOutcome]:
        subject, found = _match(log, "^PANIC", hold_ms=100), []
        found.append(await look(subject))
        _add(log, "fine\nPANIC: today\nfine\n")
        found += [await look(subject), await look(subject)]
        await asyncio.sleep(0.11)
        found.append(await look(subject))
        subject.close()
        return found

    found = asyncio.run(story())
    assert [outcome.ok for outcome in found] == [True, False, False, True]
    assert found[0].detail == f"{log}: 0 new lines, no match"
    assert found[1].detail == f"{log} said 0.0 s ago: PANIC: today"


def test_a_match_is_seen_through_a_rotation(tmp_path: Path) -> None:
    """In the last lines of the old file, and in the first lines of the new one."""
    log = tmp_path / "log"
    log.write_text("")

    async def story() -> None:
        for old, new in (("PANIC\n", ""), ("", "PANIC\n")):
            subject = _match(log, "PANIC")
            assert (await look(subject)).ok
            _add(log, old)
            log.rename(tmp_path / "log.1")
            log.write_text(new)
            assert not (await look(subject)).ok
            subject.close()
            log.write_text("")

    asyncio.run(story())


def test_a_temporarily_missing_log_is_not_a_failure(tmp_path: Path) -> None:
    """As after a rotation without `create`. The text says that it is missing."""
    log = tmp_path / "log"
    log.write_text("")

    async def story() -> None:
        subject = _match(log, "PANIC")
        await look(subject)
        log.unlink()
        expected = f"{log} (does not exist now): 0 new lines, no match"
        assert await look(subject) == (True, expected)
        subject.close()

    asyncio.run(story())


def test_a_slow_pattern_fails_the_probe_and_reading_continues(tmp_path: Path) -> None:
    """Matching has a time limit, and the next run resumes after the offending line."""
    log = tmp_path / "log"
    log.write_text("")

    async def story() -> None:
        subject = _match(log, "(a+)+$", hold_ms=1)
        await look(subject)
        _add(log, "a" * 60 + "b\n")
        assert "takes longer" in (await look(subject)).detail
        _add(log, "b\n")
        assert (await look(subject)).ok
        subject.close()

    asyncio.run(story())


def test_a_closed_reader_keeps_no_descriptor(tmp_path: Path) -> None:
    """`check reset` and a new plan create new probes."""
    log = tmp_path / "log"
    log.write_text("")

    async def story() -> None:
        before = len(descriptors())
        subject = _match(log, "x")
        await look(subject)
        assert len(descriptors()) == before + 1
        subject.close()
        await until(lambda: len(descriptors()) == before)

    asyncio.run(story())


def test_searching_megabytes_of_log_does_not_block_the_event_loop(tmp_path: Path) -> None:
    """Other checks run after every few lines."""
    log = tmp_path / "log"
    log.write_text("")
    lines_by_turn = [0]

    class CountingPattern(BoundedPattern):
        def first_of(self, texts):
            lines_by_turn[-1] += len(texts)
            return super().first_of(texts)

    async def story() -> None:
        subject = LogMatchProbe(str(log), CountingPattern(".*PANIC.*"), 60_000)
        await look(subject)
        _add(log, ("an ordinary line of some log, of the usual length\n" * 20_000) + "PANIC\n")
        async with asyncio.TaskGroup() as group:
            run = group.create_task(subject.run())
            while not run.done():
                await asyncio.sleep(0)
                lines_by_turn.append(0)
        assert not run.result().ok
        subject.close()

    asyncio.run(story())
    assert sum(lines_by_turn) == 20_001
    assert max(lines_by_turn) <= 64


def test_long_lines_do_not_make_an_ordinary_pattern_too_slow(tmp_path: Path) -> None:
    """A leading `.*` is common, and takes time quadratic in the line length."""
    log = tmp_path / "log"
    log.write_text("")

    async def story() -> None:
        subject = _match(log, ".*PANIC.*")
        await look(subject)
        _add(log, ("x" * 20_000 + "\n") * 20)
        assert (await look(subject)).detail == f"{log}: 20 new lines, no match"
        subject.close()

    asyncio.run(story())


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
