"""Lets a standby follow a promotion that has discarded its last, incomplete WAL record.

If that record continues in the next segment, PostgreSQL asks the new primary for that segment,
which does not exist yet. With synchronous commits it never will, as they wait for this standby.

The remedy is what a promotion does: the next timeline gets a copy of the segment up to the fork.
Replay prefers that file to any of the previous timeline, and so streams from the fork's segment.
"""

from watchdog.resources.postgresql import wal_files
from watchdog.resources.postgresql.admin import durable
from watchdog.resources.postgresql.admin.local_wal import LocalWal
from watchdog.resources.postgresql.rules.timelines import Lineage, TimelineSpan, segment_name
from watchdog.system import bounded


def blocked_timeline(wal: LocalWal, lineage: Lineage) -> TimelineSpan | None:
    """Return the primary's timeline that such a record hides. The WAL must not have diverged."""
    span = next((span for span in lineage if span.timeline > wal.timeline), None)
    if span is None:
        return None
    name = wal.name_of(span.begin // wal.size)
    is_full = name in wal.segments and wal_files.is_full(wal.directory / name)
    # A copy that ends before the fork would make every start fail.
    return span if is_full and wal.reaches(span.begin) else None


def write_first_segment(wal: LocalWal, span: TimelineSpan) -> None:
    """Write the first segment of `span`. The server must be stopped, and have its history file."""
    number, offset = divmod(span.begin, wal.size)
    shared = bounded.read_bytes(wal.directory / wal.name_of(number), bounded.DATA_SIZE_MAX)[:offset]
    file = wal.directory / segment_name(span.timeline, number, wal.size)
    durable.write(file, shared.ljust(wal.size, b"\0"))
