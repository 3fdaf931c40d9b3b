"""Checks that the primary has all the WAL that a stopped standby will replay.

`pg_control` does not show how far a crashed standby has received, and streaming would overwrite the
evidence. Commits may be waiting for this standby, so each step has a short time limit.
"""

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import volumes, wal_files
from watchdog.resources.postgresql.admin.commands import AdminError, ExitStatusError
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.local_wal import LocalWal, RebuildCause
from watchdog.resources.postgresql.admin.source import SourceServer
from watchdog.resources.postgresql.files import BACKUP_LABEL
from watchdog.resources.postgresql.rules.server import position_of, text_of
from watchdog.resources.postgresql.rules.timelines import last_shared

LIMIT_S: Final = 5.0
RECORD_HEADER_SIZE: Final = 24
_last_valid: Final = re.compile(r"error in WAL record at ([0-9A-F]+/[0-9A-F]+):")


def ahead_mark(wal: LocalWal) -> Path:
    """Marks a standby with WAL that the primary has lost. The evidence is recycled with the WAL."""
    return wal.directory.parent / f"global/{volumes.PREFIX}ahead-on-timeline-{wal.timeline}"


def find(instance: Installation, wal: LocalWal) -> range | None:
    """Return the positions of the last valid WAL, within one segment; None if that is unknown.

    Records are followed from the last checkpoint, as in replay. So holes from a power loss end the
    range, and so do the records of an abandoned timeline that a recycled segment may still have.
    """
    # A backup may have WAL that its source has not flushed yet.
    if wal.control.was_primary or (instance.data / BACKUP_LABEL).exists():
        return None
    with suppress(AdminError):
        if (end := _valid_end(instance, wal)) > wal.scan_start:
            return _last_segment_part(wal, end)
    return None


def _last_segment_part(wal: LocalWal, end: int) -> range:
    return range(max(wal.scan_start, (end - 1) // wal.size * wal.size), end)


def _valid_end(instance: Installation, wal: LocalWal) -> int:
    """Return a position in or after the last valid record; 0 if there is none."""
    first, last = wal.segments_from(wal.scan_start)
    args = "-q", "-p", str(wal.directory), "-s", text_of(wal.scan_start), first, last
    try:
        instance.run("pg_waldump", *args, limit_s=LIMIT_S)
    except ExitStatusError as error:
        found = _last_valid.search(error.output)
        if found is None or (record := position_of(found[1])) < wal.scan_start:
            return 0
        return min(record + RECORD_HEADER_SIZE, (record // wal.size + 1) * wal.size)
    # The last file is complete, or ends in a WAL switch, whose padding may not have arrived.
    segment = wal_files.last_segment(wal.directory)
    return segment.last_page() + segment.page_size if segment and segment.file.name == last else 0


def loss(wal: LocalWal, source: SourceServer, last: range | None) -> RebuildCause | None:
    """Return a cause if the primary lacks the WAL in `last`.

    If that cannot be checked, the `ahead_mark` of an earlier comparison decides. The timeline
    histories must show no divergence, and `last` must be found before `source` is queried.
    """
    fork = last_shared(wal.lineage, source.lineage).end
    if last and fork is not None:  # a promotion discards an incomplete record
        last = _last_segment_part(wal, min(last.stop, fork))
    is_kept = _is_kept(wal, source, last) if last else None
    was_refused = ahead_mark(wal).exists() and not wal.control.was_primary
    if is_kept or (is_kept is None and not was_refused):
        return None
    text = f"the primary has lost WAL of timeline {wal.timeline}, which pg_rewind cannot undo"
    return RebuildCause(text, wal.scan_start, is_within_timeline=True)


def _is_kept(wal: LocalWal, source: SourceServer, last: range) -> bool | None:
    if last.stop > source.position:
        return False
    ours = wal_files.read(wal.directory, wal.timeline, last.start, len(last), wal.size)
    with suppress(AdminError, OSError):
        if ours and (theirs := source.read_wal(last.stop, wal.size, LIMIT_S)):
            return ours == theirs[last.start % wal.size :]
    return None
