"""The writer of the history: full and hanging disks lose entries but affect nothing else."""

import threading
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.integration.history_stage import Stage, started, stored
from watchdog.history.file import HistoryFile
from watchdog.history.page import HistoryPage, HistoryQuery
from watchdog.history.writer import LOCK_BUSY
from watchdog.shell.handlers.history import BUSY


def test_entries_of_all_processes_are_written_and_read(tmp_path: Path) -> None:
    """The first one says which version writes, and what outage the configuration allows."""
    with started(HistoryFile(tmp_path)) as stage:
        stage.outlet.put("info", "node_exited", {"why": "code -9"})
        found = stage.found()
        assert [(entry.part, entry.event) for entry in found] == [
            ("node", "history_opened"),
            ("guardian", "node_exited"),
        ]
        assert found[0].fields.keys() == {"version", "outage_ms"}


def test_queued_entries_are_written_at_shutdown(tmp_path: Path) -> None:
    """The last lines of a daemon explain why it exited."""
    with started(HistoryFile(tmp_path)) as stage:
        stage.outlet.put("info", "guardian_ended", {"code": 0})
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

    with started(disk) as stage:
        stage.found()
        disk.before = refuse
        stage.outlet.put("info", "lost", {})
        stage.found()
        assert stage.ask()[1] == "No space left on device"
        disk.before = lambda: None
        stage.outlet.put("info", "kept", {})
        found = stage.found()
        assert [entry.event for entry in found] == ["history_opened", "history_lost", "kept"]
        assert found[1].fields == {"count": 1, "why": "No space left on device"}
        assert stage.ask()[1] == ""


def test_a_hanging_disk_delays_nothing_else(tmp_path: Path) -> None:
    """Senders continue, a request is answered while the disk hangs, and later all is written."""
    disk, is_back, hangs = Disk(tmp_path), threading.Event(), threading.Event()

    def hang() -> None:
        hangs.set()
        assert is_back.wait(20)

    with started(disk) as stage:
        stage.found()
        disk.before = hang
        stage.outlet.put("info", "first", {})
        assert hangs.wait(5)
        for number in range(50):
            stage.outlet.put("info", f"more{number}", {})
        assert stage.ask()[0] == BUSY
        disk.before = lambda: None
        is_back.set()
    assert stored(tmp_path)[-1] == "more49"


def test_an_unreadable_history_is_reported(tmp_path: Path) -> None:
    """The reader learns the reason, and the node keeps running."""
    (tmp_path / "history").symlink_to(tmp_path / "elsewhere")
    with started(HistoryFile(tmp_path)) as stage:
        assert "cannot be read" in str(stage.ask()[0])


def test_the_next_daemon_waits_for_the_last_entries_of_the_one_before(tmp_path: Path) -> None:
    """Two processes that write to one file would use the same numbers."""
    before = Stage(HistoryFile(tmp_path))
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
    stage = Stage(HistoryFile(tmp_path))
    stage.found()
    stage.questions.close()
    stage.thread.join(10)
    assert not stage.thread.is_alive()
    stage.end()


def test_bigger_pages_are_for_readers_on_this_machine(tmp_path: Path) -> None:
    """They travel in one packet."""
    with started(HistoryFile(tmp_path)) as stage:
        for number in range(150):
            stage.outlet.put("info", f"event{number}", {"why": f"{number}" * 200})
        page, _ = stage.ask(HistoryQuery(512 * 1024))
        assert isinstance(page, HistoryPage)
        assert page.before == 0
