"""The files of the history: bounded, usable after a torn write, a full disk or damage."""

import errno
import os
from pathlib import Path

import pytest

from watchdog.history.entry import pack, read
from watchdog.history.file import HistoryFile
from watchdog.history.page import HistoryQuery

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


def test_the_size_is_limited(tmp_path: Path) -> None:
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
