"""The WAL of this node: in `pg_wal`, and in the archive that its `restore_command` reads."""

import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cached_property
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from watchdog.resources.postgresql import files
from watchdog.resources.postgresql.admin import durable
from watchdog.resources.postgresql.admin.commands import ExitStatusError
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.owner import AdminError
from watchdog.resources.postgresql.files import BACKUP_LABEL
from watchdog.resources.postgresql.rules import archive, timelines
from watchdog.resources.postgresql.rules.server import position_of, text_of
from watchdog.resources.postgresql.rules.timelines import Lineage, history_name

SEGMENT_S: Final = 120.0
OPEN_MAX: Final = 512
"""Well below the usual limit of open files."""
NOT_FOUND: Final = range(1, 126)
"""The exit statuses of a `restore_command` that PostgreSQL interprets as a missing file."""
_segment: Final = re.compile(r"[0-9A-F]{24}")
_backup_start: Final = re.compile(r"START WAL LOCATION: (\S+)")


class LocalWal:
    """A snapshot of the local WAL files. Create a new one after the server has run."""

    def __init__(self, instance: Installation) -> None:
        self._instance = instance
        self.directory = instance.data / "pg_wal"
        self.control = files.control_of(instance.data)
        self.size = self.control.segment_size
        self.segments = set(filter(_segment.fullmatch, (x.name for x in self.directory.iterdir())))
        on_disk = map(self.lineage_of, {int(name[:8], 16) for name in self.segments})
        self.timeline = timelines.newest_reachable(self.control, on_disk)
        self.lineage = self.lineage_of(self.timeline)

    def lineage_of(self, timeline: int) -> Lineage:
        """Return the ancestry of `timeline` according to its history file in `pg_wal`."""
        return timelines.lineage(timeline, durable.read(self.directory / history_name(timeline)))

    def name_of(self, number: int) -> str:
        """Return the name of the file that replay reads for segment `number`."""
        timeline = timelines.timeline_of_segment(self.lineage, number, self.size)
        return timelines.segment_name(timeline, number, self.size)

    def has_record_from(self, position: int) -> bool:
        """True if a valid record begins at or after `position`. A recycled segment has none."""
        number = position // self.size
        first = last = self.name_of(number)
        if first not in self.segments:
            return False
        timeline = int(first[:8], 16)
        while (name := timelines.segment_name(timeline, number + 1, self.size)) in self.segments:
            last, number = name, number + 1
        where = "-p", str(self.directory), "-s", text_of(position), "-n", "1", first, last
        try:
            return "rmgr:" in self._instance.run("pg_waldump", *where)
        except ExitStatusError:
            return False

    def replay_start(self) -> int:
        """Return the position at which the next start begins replay."""
        label = _backup_start.search(durable.read(self._instance.data / BACKUP_LABEL))
        return position_of(label[1]) if label else self.control.redo

    def first_missing(self, position: int) -> int:
        """Return the number of the first WAL segment from `position` on that `pg_wal` lacks."""
        number = position // self.size
        while self.has_record_from(number * self.size):
            number += 1
        return number

    @contextmanager
    def preserving(self, fork: int) -> Iterator[None]:
        """Wrap a `pg_rewind` run, and afterwards restore deleted WAL that replay still needs.

        `fork` is the position of the divergence; only earlier segments are restored. `pg_rewind`
        deletes all segments that the source lacks in version 13, and in releases before November
        2024.
        """
        end = fork // self.size
        names = {number: self.name_of(number) for number in range(max(0, end - OPEN_MAX), end)}
        with ExitStack() as stack:
            opened = {
                number: stack.enter_context((self.directory / name).open("rb"))
                for number, name in names.items()
                if name in self.segments
            }
            yield
            start = self.replay_start() // self.size
            for number, file in opened.items():
                if number >= start and not (self.directory / names[number]).exists():
                    durable.write(self.directory / names[number], file.read())

    def latest_timeline(self) -> int | None:
        """Return what `recovery_target_timeline = latest` selects; None if the archive fails."""
        timeline, _ = timelines.replayed(self.control)
        try:
            while True:
                name = history_name(timeline + 1)
                if not (self.directory / name).exists() and self.archived(name) is None:
                    return timeline
                timeline += 1
        except AdminError:
            return None

    @cached_property
    def restore_command(self) -> str:
        return self._instance.setting("restore_command")

    def has_responsive_archive(self, limit_s: float) -> bool:
        """Return False if `restore_command` exceeds `limit_s` or fails fatally."""
        try:
            self.archived(archive.ABSENT_FILE, limit_s)
        except AdminError:
            return False
        return True

    def archived(self, name: str, history_s: float = archive.HUNG_S) -> bytes | None:
        """Fetch a file from the WAL archive; None if absent. Raises AdminError on a failure."""
        if not self.restore_command:
            return None
        with TemporaryDirectory(prefix="quorumdog-") as scratch:
            file = Path(scratch) / name
            command = archive.expand_command(self.restore_command, {"f": name, "p": str(file)})
            limit_s = SEGMENT_S if _segment.fullmatch(name) else history_s
            try:
                self._instance.run("/bin/sh", "-c", command, limit_s=limit_s)
            except AdminError as error:
                if isinstance(error, ExitStatusError) and error.status in NOT_FOUND:
                    return None
                raise AdminError(f"restore_command failed for {name}: {error}") from None
            return file.read_bytes() if file.exists() else None
