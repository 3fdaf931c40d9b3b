"""Compares this node's WAL with the primary's, and rescues what a rejoin would discard.

The WAL is in `pg_wal`, and in the archive that `restore_command` reads. The comparison changes
nothing, and yields the reason why a server cannot follow (`RebuildCause`).

Diverged WAL is saved, because it may be the only copy of some commits. The WAL that a former
primary had not archived yet is archived.

No other server archives that WAL: a standby marks what it has streamed as archived, and runs no
archiver itself. A point-in-time recovery from an earlier base backup could not get past the gap.
"""

import errno
import os
import re
import shutil
import stat
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from watchdog.resources.postgresql import files
from watchdog.resources.postgresql.admin import durable
from watchdog.resources.postgresql.admin.commands import (
    OUTPUT_MAX,
    AdminError,
    ExitStatusError,
    ProgressCallback,
)
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.source import SourceServer
from watchdog.resources.postgresql.files import BACKUP_LABEL
from watchdog.resources.postgresql.rules import archive, timelines
from watchdog.resources.postgresql.rules.actions import RejoinStep
from watchdog.resources.postgresql.rules.archive import expand_command
from watchdog.resources.postgresql.rules.server import IS_STREAMING, position_of, text_of
from watchdog.resources.postgresql.rules.timelines import (
    Lineage,
    TimelineSpan,
    history_name,
    last_shared,
    parse_lineage,
    replayed_up_to,
    segment_number,
)
from watchdog.system import bounded

SEGMENT_S: Final = 120.0
SECTOR_SIZE: Final = 512
OPEN_MAX: Final = 512
"""The maximum number of WAL segments that are held open during `pg_rewind`, so that they can be
restored if it deletes them. This is well below the usual limit on open files."""
NOT_FOUND: Final = range(1, 126)
"""The exit statuses of a `restore_command` that PostgreSQL interprets as a missing file."""
UNREADABLE: Final = (errno.EACCES, errno.EIO, errno.ESTALE)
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
        return timelines.parse_lineage(
            timeline, durable.read(self.directory / history_name(timeline))
        )

    def name_of(self, number: int) -> str:
        """Return the name of the file that replay reads for segment `number`."""
        return timelines.segment_name_in(self.lineage, number, self.size)

    def segments_from(self, position: int) -> tuple[str, str]:
        """Return the file with `position`, and the last one that follows it without a gap."""
        number = position // self.size
        first = last = self.name_of(number)
        timeline = int(first[:8], 16)
        while (name := timelines.segment_name(timeline, number + 1, self.size)) in self.segments:
            last, number = name, number + 1
        return first, last

    def has_record_from(self, position: int) -> bool:
        """True if a valid record begins at or after `position`. A recycled segment has none."""
        first, last = self.segments_from(position)
        if first not in self.segments:
            return False
        where = "-p", str(self.directory), "-s", text_of(position), "-n", "1", first, last
        try:
            output = self._instance.run("pg_waldump", *where)
        except ExitStatusError as error:
            if error.status != 1 or any(os.strerror(code) in error.output for code in UNREADABLE):
                raise
            return False
        # Of a very long record, such as a logical message, only the end is kept.
        return "rmgr:" in output or len(output.encode()) >= OUTPUT_MAX

    def unfinished_segment(self) -> Path | None:
        """Return the first segment of a new timeline, if it was received only in part.

        A standby receives that segment from its start, although the previous timeline's file has
        the same WAL up to the fork. Replay prefers the new file, and fails where that ends. The
        file is returned only if the previous one has all of its content, and more.
        """
        *ancestors, newest = self.lineage
        if not ancestors or replayed_up_to(self.control)[0] == newest.timeline:
            return None
        number, offset = divmod(newest.begin, self.size)
        name = self.name_of(number)
        previous = timelines.segment_name_in(tuple(ancestors), number, self.size)
        on_timeline = {one for one in self.segments if int(one[:8], 16) == newest.timeline}
        if on_timeline != {name} or previous not in self.segments:
            return None
        received = bounded.read_bytes(self.directory / name, bounded.DATA_SIZE_MAX)
        shared = bounded.read_bytes(self.directory / previous, bounded.DATA_SIZE_MAX)[:offset]
        return self.directory / name if _is_partial_copy(received, shared) else None

    @property
    def scan_start(self) -> int:
        """The start of a recent record on this timeline, known without reading WAL."""
        return max(self.control.checkpoint, self.lineage[-1].begin)

    def reaches(self, position: int) -> bool:
        """True if valid records are shown to lead up to `position` without a gap.

        Segments are synced when they are full, so only the last one needs verifying. The scan must
        start at a record before it, because `pg_waldump` skips the rest of an earlier record.
        """
        boundary = (position - 1) // self.size * self.size
        recent = boundary - self.size
        can_skip = recent > self.scan_start and self._is_valid(recent, boundary, "-n", "1")
        return self._is_valid(recent if can_skip else self.scan_start, position)

    def _is_valid(self, start: int, end: int, *options: str) -> bool:
        span = "-s", text_of(start), "-e", text_of(end), *options
        names = self.name_of(start // self.size), self.name_of((end - 1) // self.size)
        try:
            self._instance.run("pg_waldump", "-q", "-p", str(self.directory), *span, *names)
        except AdminError:
            return False
        return True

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
                    content = bounded.read(file, bounded.DATA_SIZE_MAX)
                    durable.write(self.directory / names[number], content)

    def latest_timeline(self) -> int | None:
        """Return what `recovery_target_timeline = latest` selects; None if the archive fails."""
        timeline, _ = timelines.replayed_up_to(self.control)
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

    def archived(
        self, name: str, history_s: float = archive.ARCHIVE_HUNG_S, segment_s: float | None = None
    ) -> bytes | None:
        """Fetch a file from the WAL archive; None if absent. Raises AdminError on a failure."""
        if not self.restore_command:
            return None
        with TemporaryDirectory(prefix="quorumdog-") as scratch:
            file = Path(scratch) / name
            command = archive.expand_command(self.restore_command, {"f": name, "p": str(file)})
            limit_s = (segment_s or SEGMENT_S) if _segment.fullmatch(name) else history_s
            try:
                self._instance.run("/bin/sh", "-c", command, limit_s=limit_s)
            except AdminError as error:
                if isinstance(error, ExitStatusError) and error.status in NOT_FOUND:
                    return None
                raise AdminError(f"restore_command failed for {name}: {error}") from None
            return bounded.read_bytes(file, bounded.DATA_SIZE_MAX) if file.exists() else None


def _is_partial_copy(copy: bytes, original: bytes) -> bool:
    """True if `copy` is `original` with some parts still zero, as any sector may be."""
    copy, original = copy.rstrip(b"\0"), original.rstrip(b"\0")
    return copy != original and all(
        original.startswith(copy[at : at + SECTOR_SIZE].rstrip(b"\0"), at)
        for at in range(0, len(copy), SECTOR_SIZE)
    )


# --- why a server cannot follow the primary


class RebuildCause(NamedTuple):
    """Why the data must be rewound or re-cloned."""

    text: str
    diverged_at: int | None = None
    """The WAL position from which the local WAL may exist nowhere else; None if there is no such
    WAL."""
    is_rewindable: bool = False
    is_within_timeline: bool = False
    """The WAL differs in a range that both servers share according to their timeline histories."""


def divergence(wal: LocalWal, source: SourceServer) -> RebuildCause | None:
    """Return why the local WAL has diverged from the primary's, by timeline history; or None.

    WAL past the branch point counts even if it is not replayed yet: a standby that lacks the new
    timeline's first segment continues to read the old timeline.
    """
    shared = last_shared(wal.lineage, source.lineage)
    _, position = replayed_up_to(wal.control)
    if shared.end is None:
        if position <= source.position:
            return None
        return _same_number(shared.timeline, shared.begin or source.position)
    is_ancestor = shared.timeline == wal.timeline
    if is_ancestor and position <= shared.end and not wal.has_record_from(shared.end):
        return None
    if wal.timeline == source.timeline:
        return _same_number(wal.timeline, shared.end)._replace(is_within_timeline=False)
    text = f"its WAL diverged from the primary's at {text_of(shared.end)}"
    return RebuildCause(text, shared.end, is_rewindable=True)


def hidden_fork(wal: LocalWal, source: SourceServer, *, was_promoted: bool) -> RebuildCause | None:
    """Compare the last WAL that both servers should share, to detect a hidden divergence.

    Two standbys that are promoted at the same position write identical timeline histories. Neither
    PostgreSQL nor `pg_rewind` notices that they have diverged, so following would corrupt the data.
    A server that may have been promoted therefore needs proof that the last common timeline is the
    primary's. That holds even if it has left that timeline, as by a second promotion.
    """
    shared = last_shared(wal.lineage, source.lineage)
    is_same = _is_same_wal(wal, source, shared)
    needs_proof = was_promoted and shared.timeline > 1
    if is_same is False or (is_same is None and needs_proof):
        return _same_number(shared.timeline, shared.begin)
    return None


def _is_same_wal(wal: LocalWal, source: SourceServer, shared: TimelineSpan) -> bool | None:
    """Return whether both servers have the same bytes in the last segment that they should share.

    Return None if that cannot be checked, for example because one has removed the segment.
    """
    limit = source.position if shared.end is None else shared.end
    end = limit if wal.has_record_from(limit) else min(limit, replayed_up_to(wal.control)[1])
    number = (end - 1) // wal.size
    if end <= shared.begin or wal.name_of(number) not in wal.segments:
        return None
    if shared.timeline == source.timeline and end > source.position:
        return False  # the primary has not written that far, and a fetch would wait for it
    theirs = source.read_wal(end, wal.size)
    if theirs is None:
        return None
    ours = bounded.read_bytes(wal.directory / wal.name_of(number), bounded.DATA_SIZE_MAX)
    begin = max(0, shared.begin - number * wal.size)
    return ours[begin : len(theirs)] == theirs[begin:]


def _same_number(timeline: int, position: int) -> RebuildCause:
    text = f"both servers have begun timeline {timeline} independently, which pg_rewind cannot undo"
    return RebuildCause(text, position, is_within_timeline=True)


def missing_wal(wal: LocalWal, source: SourceServer, position: int | None) -> RebuildCause | None:
    """Return a reason to re-clone if the next WAL segment is gone from the primary and archive.

    `position` is the standby's WAL position, or None if it cannot be queried.
    """
    number = wal.first_missing(position or wal.replay_start())
    if position and number == position // wal.size + 1:
        number -= 1  # the standby has only a part of that segment
    if number >= source.position // wal.size:
        return None
    name = source.name_of(number, wal.size)
    if source.read_wal(number * wal.size + 1, wal.size) or wal.archived(name):
        return None
    return RebuildCause(f"it needs WAL segment {name}, which the primary has removed")


def require_matching_archive(wal: LocalWal, source: SourceServer) -> None:
    """Raise AdminError if the timeline history file in the WAL archive differs from the primary's.

    A standby prefers the archived file, so even a new clone would follow the wrong timeline.
    """
    name = history_name(source.timeline)
    try:
        archived = wal.archived(name) if source.timeline > 1 else None
    except AdminError:
        return
    text = source.history if archived is None else archived.decode(errors="replace")
    if parse_lineage(source.timeline, text) != source.lineage:
        raise AdminError(
            f"{name} in the WAL archive is not the primary's; remove the files of that timeline "
            "from the archive"
        )


# --- saving diverged WAL

SAVED_SIZE_MAX: Final = 1 << 30
"""The size limit of the WAL saved for one divergence, which also uses at most half of the free
space."""
SETS_MAX: Final = 3
README_TEXT: Final = """\
This server's WAL (timeline {timeline}) diverged from the primary's at or after {lsn}.
The first {kept} of {total} segments are kept here. To list their commits:

    {waldump} --rmgr=Transaction --path={path} --timeline={timeline} --start={start}

quorumdog does not need these files, and keeps only the newest {sets} directories.
"""


def diverged_directory(instance: Installation, wal: LocalWal, position: int) -> Path:
    """Return where to save WAL that diverged at `position`; the same directory on every retry."""
    name = f"timeline-{wal.timeline}-from-{text_of(position).replace('/', '-')}"
    return files.diverged_wal_directory(instance.data) / name


def save_diverged_wal(instance: Installation, wal: LocalWal, position: int) -> None:
    """Copy the diverged WAL from `position` on; only the oldest segments if space is short."""
    present = {segment_number(name, wal.size) for name in wal.segments}
    first = position // wal.size
    numbers = sorted(n for n in present if n >= first and wal.name_of(n) in wal.segments)
    total = len(numbers)
    while total and not wal.has_record_from(numbers[total - 1] * wal.size):
        total -= 1  # recycled for future use
    if not total:
        return
    instance.make_workspace()
    target = diverged_directory(instance, wal, position)
    durable.make_directory(target)
    older = [path for path in files.saved_diverged_wal(instance.data) if path != target]
    for path in older[::-1][SETS_MAX - 1 :]:
        durable.remove(path)
    kept = min(total, capacity(target, wal.size))
    if not kept:
        raise AdminError(f"no space to keep the diverged WAL; free some in {target.parent}")
    segments = [wal.directory / wal.name_of(number) for number in numbers[:kept]]
    for file in (*segments, *files.entries(wal.directory, "*.history")):
        update_copy(file, target / file.name)
    text = README_TEXT.format(
        timeline=wal.timeline,
        lsn=text_of(position),
        kept=kept,
        total=total,
        waldump=instance.program("pg_waldump"),
        path=target,
        start=text_of(max(position, numbers[0] * wal.size, wal.lineage[-1].begin)),
        sets=SETS_MAX,
    )
    durable.write(target / files.README, text)


def capacity(directory: Path, segment_size: int) -> int:
    """Return how many WAL segments may be saved in `directory`, including those already there."""
    used = sum(file.stat().st_size for file in directory.iterdir())
    return min(SAVED_SIZE_MAX, (shutil.disk_usage(directory).free + used) // 2) // segment_size


def update_copy(file: Path, copy: Path) -> None:
    """Copy `file` to `copy` atomically, unless `copy` exists with the same modification time."""
    if not copy.exists() or copy.stat().st_mtime_ns != file.stat().st_mtime_ns:
        unfinished = copy.with_name("unfinished")
        durable.remove(unfinished)
        durable.copy(file, unfinished)
        durable.rename(unfinished, copy)


# --- archiving the WAL of a former primary

BUDGET_S: Final = 20.0
"""The time after which a rejoin stops archiving the former primary's WAL and goes on, because
commits on the new primary may be waiting for this standby. It also limits each run of
`archive_command`. A late run gets the full time, because a killed one may leave a partial file."""


def archive_before_start(
    instance: Installation, source: SourceServer, fork: int | None, on_progress: ProgressCallback
) -> None:
    """Archive the pending WAL files that have not diverged from the primary's WAL.

    `fork` is the position of the divergence, if there is one. Raises AdminError, OSError.
    """
    ready = files.unarchived_wal(instance.data)
    if ready and instance.setting("archive_mode") != "off":
        shared = _shared_files(LocalWal(instance), source, fork)
        _archive(instance, ready & shared, on_progress)


def archive_while_streaming(instance: Installation, on_progress: ProgressCallback) -> None:
    """Archive the WAL files still pending on a standby that was started without a primary."""
    ready = files.unarchived_wal(instance.data)
    is_archiving = ready and instance.setting("archive_mode") == "on"
    if is_archiving and instance.query(f"SELECT {IS_STREAMING}") == "t":
        _archive(instance, ready, on_progress)


def forget_inherited_ready_files(data: Path) -> None:
    """Remove the `.ready` files that `pg_rewind` copied: the primary archives that WAL itself."""
    for name in files.unarchived_wal(data):
        (data / f"pg_wal/archive_status/{name}.ready").unlink()


def _archive(instance: Installation, names: Collection[str], on_progress: ProgressCallback) -> None:
    """Run `archive_command` on each WAL file, and save a copy of those that stay unarchived."""
    status, kept = (
        instance.data / "pg_wal/archive_status",
        files.unarchived_wal_directory(instance.data),
    )
    pending = sorted(name for name in names if not (kept / name).exists())
    command, end = instance.setting("archive_command"), time.monotonic() + BUDGET_S
    umask = "027" if instance.data.stat().st_mode & stat.S_IRGRP else "077"  # as the server's
    with suppress(AdminError):
        while pending and command and time.monotonic() < end:
            on_progress(RejoinStep.STOP.report(f"{len(pending)} WAL files are being archived"))
            name = pending[0]
            call = expand_command(command, {"f": name, "p": f"pg_wal/{name}"})
            try:
                instance.run("/bin/sh", "-c", f"umask {umask}; {call}", limit_s=BUDGET_S)
            except ExitStatusError:
                # A good command refuses to overwrite a file that was archived just before a crash.
                archived = LocalWal(instance).archived(name, segment_s=BUDGET_S)
                ours = bounded.read_bytes(instance.data / "pg_wal" / name, bounded.DATA_SIZE_MAX)
                if archived != ours:
                    raise
            durable.rename(status / f"{name}.ready", status / f"{name}.done")
            del pending[0]
    if pending:
        with suppress(AdminError, OSError):  # starting the standby matters more
            _keep(instance, pending)


def _shared_files(wal: LocalWal, source: SourceServer, diverged_at: int | None) -> set[str]:
    """Return the WAL files shared with the primary.

    Diverged WAL must stay out of the archive, because a recovery could replay it.
    """
    last = last_shared(wal.lineage, source.lineage).timeline
    names = {history_name(span.timeline) for span in wal.lineage if span.timeline <= last}
    for name in wal.segments:
        number = segment_number(name, wal.size)
        is_before_fork = diverged_at is None or number < diverged_at // wal.size
        if is_before_fork and name == source.name_of(number, wal.size):
            names.add(name)
    return names


def _keep(instance: Installation, names: Sequence[str]) -> None:
    """Copy unarchived WAL files next to the data directory; only the oldest if space is short."""
    wal = LocalWal(instance)
    instance.make_workspace()
    target = files.unarchived_wal_directory(instance.data)
    durable.make_directory(target)
    room = capacity(target, wal.size) - len(list(target.iterdir()))
    for name in names[: max(0, room)]:
        update_copy(wal.directory / name, target / name)
