"""The files of the history: bounded, usable after a torn write, a full disk or damage.

The writer of the history: full and hanging disks lose entries but affect nothing else.
"""

import errno
import os
import threading
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from tests.integration.history_rig import HistoryRig, started, stored
from watchdog.log.history_format import HistoryPage, HistoryQuery, pack, read
from watchdog.log.history_writer import LOCK_BUSY, HistoryFile
from watchdog.shell.handlers.history import BUSY

ALL = HistoryQuery(1 << 30)


def packed(text: str, at_ms: int = 1000) -> bytes:
    """An entry with this text."""
    return pack("node", "info", "said", {"text": text}, at_ms, 1)


def texts(file: HistoryFile, query: HistoryQuery = ALL) -> list[str]:
    return [entry.text("text") for entry in read(file.page(query).lines).entries]


def test_entries_survive_a_restart(tmp_path: Path) -> None:
    """Sequence numbers continue after the restart, which preserves the order."""
    HistoryFile(tmp_path).append([packed("a"), packed("b")])
    file = HistoryFile(tmp_path)
    file.append([packed("c")])
    file.sync()
    found = read(file.page(ALL).lines).entries
    assert [(entry.no, entry.text("text")) for entry in found] == [(1, "a"), (2, "b"), (3, "c")]


def test_a_node_without_a_history_has_an_empty_page(tmp_path: Path) -> None:
    assert HistoryFile(tmp_path).page(ALL) == (b"", 0)


@pytest.mark.parametrize("torn", [b"1 0123", b"\0" * 100_000, b"1 00000000 7 []"])
def test_only_a_partial_last_line_is_dropped(tmp_path: Path, torn: bytes) -> None:
    """After a power cut the last line may be incomplete, or there are zeros."""
    HistoryFile(tmp_path).append([packed("a"), packed("b")])
    path = tmp_path / "history"
    path.write_bytes(path.read_bytes() + torn)
    file = HistoryFile(tmp_path)
    file.append([packed("c")])
    found = read(file.page(ALL).lines)
    assert [(entry.no, entry.text("text")) for entry in found.entries] == [
        (1, "a"),
        (2, "b"),
        (3, "c"),
    ]
    assert found.damaged == 0


def test_damage_in_the_middle_loses_only_the_affected_lines(tmp_path: Path) -> None:
    """A bad sector: what is before and after it is still read, and new numbers are higher."""
    file = HistoryFile(tmp_path)
    file.append([packed(str(number)) for number in range(1000)])
    path = tmp_path / "history"
    raw = bytearray(path.read_bytes())
    raw[20_000:24_096] = os.urandom(4096).replace(b"\n", b" ")
    path.write_bytes(raw)
    file = HistoryFile(tmp_path)
    file.append([packed("new")])
    found = read(file.page(ALL).lines)
    assert (found.entries[0].no, found.entries[-1].no) == (1, 1001)
    assert len(found.entries) > 900
    assert found.damaged > 0


def test_a_file_of_garbage_is_continued(tmp_path: Path) -> None:
    """New entries are read; the garbage is counted as damage."""
    (tmp_path / "history").write_bytes(b"\xff" * 200_000 + b"\n")
    file = HistoryFile(tmp_path)
    file.append([packed("a")])
    assert texts(file) == ["a"]
    assert texts(file, HistoryQuery(8192)) == ["a"]


def test_a_file_of_a_newer_version_is_continued(tmp_path: Path) -> None:
    """Nothing of it is lost, and after the next upgrade everything can be read."""
    (tmp_path / "history").write_bytes(b"2 what a later version writes\n" * 10)
    file = HistoryFile(tmp_path)
    file.append([packed("a")])
    found = read(file.page(ALL).lines)
    assert ([entry.text("text") for entry in found.entries], found.newer) == (["a"], 10)


def test_the_oldest_entries_are_dropped_at_the_size_limit(tmp_path: Path) -> None:
    """The oldest entries go, the newest stay in order."""
    file = HistoryFile(tmp_path, 40_000)
    for number in range(2000):
        file.append([packed(str(number))])
    size = sum(path.stat().st_size for path in tmp_path.iterdir())
    assert size <= 40_000 + 200
    found = texts(file)
    assert len(found) > 200
    assert found == [str(number) for number in range(2000 - len(found), 2000)]


def test_pages_go_back_to_the_first_entry(tmp_path: Path) -> None:
    """Also across the two files, without a gap and without doubles."""
    file = HistoryFile(tmp_path, 60_000)
    for number in range(600):
        file.append([packed(str(number))])
    whole, found, before = texts(file), [], 0
    for _ in range(100):
        page = file.page(HistoryQuery(5000, before=before))
        found = [entry.text("text") for entry in read(page.lines).entries] + found
        before = page.before
        if not before:
            break
    assert found == whole


def test_a_page_can_end_at_a_time(tmp_path: Path) -> None:
    """`why --at 03:12` asks for what happened until then."""
    file = HistoryFile(tmp_path)
    file.append([packed(str(number), at_ms=number * 1000) for number in range(5000)])
    assert texts(file, HistoryQuery(1000, until_ms=2_000_500))[-1] == "2000"
    assert len(texts(file, HistoryQuery(1000, until_ms=2_000_500))) > 5
    assert texts(file, HistoryQuery(1000, until_ms=500)) == ["0"]


def test_a_full_disk_leaves_whole_lines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The entry is lost, the file ends as before, and the next one is written again."""
    file = HistoryFile(tmp_path)
    file.append([packed("a")])
    write = os.write
    with monkeypatch.context() as patch:
        patch.setattr(os, "write", lambda fd, data: write(fd, data[:20]))
        with pytest.raises(OSError, match="No space left"):
            file.append([packed("lost")])

        def refuse(*_: object) -> int:
            raise OSError(errno.ENOSPC, "No space left on device")

        patch.setattr(os, "write", refuse)
        with pytest.raises(OSError, match="No space"):
            file.append([packed("lost")])
    file.append([packed("b")])
    assert texts(file) == ["a", "b"]
    assert read(file.page(ALL).lines).damaged == 0


def test_a_path_that_is_not_a_regular_file_is_refused(tmp_path: Path) -> None:
    """The directory belongs to the user of the node, who may have put anything there."""
    os.mkfifo(tmp_path / "history")
    with pytest.raises(OSError, match="regular file"):
        HistoryFile(tmp_path).append([packed("a")])
    (tmp_path / "history").unlink()
    (tmp_path / "history").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(OSError, match="symbolic links"):
        HistoryFile(tmp_path).append([packed("a")])
    assert not (tmp_path / "elsewhere").exists()


def test_a_page_of_100_000_entries_is_found_without_reading_them_all(tmp_path, monkeypatch) -> None:
    file = HistoryFile(tmp_path, 1 << 30)
    for start in range(0, 100_000, 10_000):
        file.append([packed(str(n), at_ms=n * 1000) for n in range(start, start + 10_000)])
    pread, sizes = os.pread, []
    monkeypatch.setattr(os, "pread", lambda fd, size, at: sizes.append(size) or pread(fd, size, at))
    assert texts(file, HistoryQuery(65_536))[-1] == "99999"
    assert sum(sizes) == 65_536
    assert texts(file, HistoryQuery(65_536, until_ms=5000))[-1] == "5"
    assert sum(sizes) < (tmp_path / "history").stat().st_size / 4


def test_entries_of_all_processes_are_written_and_read(tmp_path: Path) -> None:
    """The first one says which version writes, and what outage the configuration allows."""
    with started(HistoryFile(tmp_path)) as rig:
        rig.outlet.put("info", "node_exited", {"why": "code -9"})
        found = rig.found()
        assert [(entry.part, entry.event) for entry in found] == [
            ("node", "history_opened"),
            ("guardian", "node_exited"),
        ]
        assert found[0].fields.keys() == {"version", "outage_ms"}


def test_queued_entries_are_written_at_shutdown(tmp_path: Path) -> None:
    """The last lines of a daemon explain why it exited."""
    with started(HistoryFile(tmp_path)) as rig:
        rig.outlet.put("info", "guardian_ended", {"code": 0})
    assert stored(tmp_path) == ["history_opened", "guardian_ended"]


class Disk(HistoryFile):
    """A HistoryFile that fails or hangs when told to."""

    before: Callable[[], None] = staticmethod(lambda: None)

    def append(self, packed: Sequence[bytes]) -> None:
        self.before()
        super().append(packed)


def test_entries_lost_to_a_full_disk_are_counted(tmp_path: Path) -> None:
    """`status` warns, and the next entry that can be written is preceded by their number."""
    disk = Disk(tmp_path)

    def refuse() -> None:
        raise OSError(28, "No space left on device")

    with started(disk) as rig:
        rig.found()
        disk.before = refuse
        rig.outlet.put("info", "lost", {})
        rig.found()
        assert rig.ask()[1] == "No space left on device"
        disk.before = lambda: None
        rig.outlet.put("info", "kept", {})
        found = rig.found()
        assert [entry.event for entry in found] == ["history_opened", "history_lost", "kept"]
        assert found[1].fields == {"count": 1, "why": "No space left on device"}
        assert rig.ask()[1] == ""


def test_a_hanging_disk_delays_nothing_else(tmp_path: Path) -> None:
    """Senders continue, a request is answered while the disk hangs, and later all is written."""
    disk, is_back, hangs = Disk(tmp_path), threading.Event(), threading.Event()

    def hang() -> None:
        hangs.set()
        assert is_back.wait(20)

    with started(disk) as rig:
        rig.found()
        disk.before = hang
        rig.outlet.put("info", "first", {})
        assert hangs.wait(5)
        for number in range(50):
            rig.outlet.put("info", f"more{number}", {})
        assert rig.ask()[0] == BUSY
        disk.before = lambda: None
        is_back.set()
    assert stored(tmp_path)[-1] == "more49"


def test_an_unreadable_history_is_reported(tmp_path: Path) -> None:
    """The reader learns the reason, and the node keeps running."""
    (tmp_path / "history").symlink_to(tmp_path / "elsewhere")
    with started(HistoryFile(tmp_path)) as rig:
        assert "cannot be read" in str(rig.ask()[0])


def test_the_next_daemon_waits_for_the_last_entries_of_the_one_before(tmp_path: Path) -> None:
    """Two processes that write to one file would use the same numbers."""
    before = HistoryRig(HistoryFile(tmp_path))
    before.found()
    with started(HistoryFile(tmp_path)) as after:
        after.outlet.put("info", "guardian_started", {})
        assert after.ask() == (BUSY, LOCK_BUSY)
        before.outlet.put("info", "guardian_ended", {})
        before.end()
    expected = ["history_opened", "guardian_ended", "history_opened", "guardian_started"]
    assert stored(tmp_path) == expected


def test_a_process_that_outlives_its_daemon_does_not_keep_the_writer_alive(tmp_path: Path) -> None:
    """The next daemon could not write."""
    rig = HistoryRig(HistoryFile(tmp_path))
    rig.found()
    rig.questions.close()
    rig.thread.join(10)
    assert not rig.thread.is_alive()
    rig.end()


def test_a_local_reader_can_request_a_larger_page(tmp_path: Path) -> None:
    """They travel in one packet."""
    with started(HistoryFile(tmp_path)) as rig:
        for number in range(150):
            rig.outlet.put("info", f"event{number}", {"why": f"{number}" * 200})
        page, _ = rig.ask(HistoryQuery(512 * 1024))
        assert isinstance(page, HistoryPage)
        assert page.before == 0
