"""Finds out why a server cannot follow the primary, from the WAL of both. It changes nothing."""

from typing import NamedTuple

from watchdog.resources.postgresql.admin.local_wal import LocalWal
from watchdog.resources.postgresql.admin.owner import AdminError
from watchdog.resources.postgresql.admin.source import SourceServer
from watchdog.resources.postgresql.rules import timelines
from watchdog.resources.postgresql.rules.server import text_of
from watchdog.resources.postgresql.rules.timelines import TimelineSpan, history_name


class RebuildCause(NamedTuple):
    """Why the data must be rewound or re-cloned."""

    text: str
    diverged_at: int | None = None
    """The WAL position from which the local WAL may exist nowhere else; None if there is no such
    WAL."""
    is_rewindable: bool = False


def divergence(wal: LocalWal, source: SourceServer) -> RebuildCause | None:
    """Return why the local WAL has diverged from the primary's, by timeline history; or None.

    WAL past the branch point counts even if it is not replayed yet: a standby that lacks the new
    timeline's first segment continues to read the old timeline.
    """
    shared = timelines.last_shared(wal.lineage, source.lineage)
    _, position = timelines.replayed(wal.control)
    if shared.end is None:
        if position <= source.position:
            return None
        return _same_number(shared.timeline, shared.begin or source.position)
    is_ancestor = shared.timeline == wal.timeline
    if is_ancestor and position <= shared.end and not wal.has_record_from(shared.end):
        return None
    if wal.timeline == source.timeline:
        return _same_number(wal.timeline, shared.end)
    text = f"its WAL diverged from the primary's at {text_of(shared.end)}"
    return RebuildCause(text, shared.end, is_rewindable=True)


def hidden_fork(wal: LocalWal, source: SourceServer, *, was_promoted: bool) -> RebuildCause | None:
    """Compare the last WAL that both servers should share, to detect a hidden divergence.

    Two standbys that are promoted at the same position write identical timeline histories. Neither
    PostgreSQL nor `pg_rewind` notices that they have diverged, so following would corrupt the data.
    A server that may have been promoted therefore needs proof that its timeline is the primary's.
    """
    shared = timelines.last_shared(wal.lineage, source.lineage)
    is_same = _is_same_wal(wal, source, shared)
    needs_proof = was_promoted and shared.timeline == wal.timeline > 1
    if is_same is False or (is_same is None and needs_proof):
        return _same_number(shared.timeline, shared.begin)
    return None


def _is_same_wal(wal: LocalWal, source: SourceServer, shared: TimelineSpan) -> bool | None:
    """Compare the last shared WAL segment; None if one of the servers no longer has it."""
    limit = source.position if shared.end is None else shared.end
    end = limit if wal.has_record_from(limit) else min(limit, timelines.replayed(wal.control)[1])
    number = (end - 1) // wal.size
    if end <= shared.begin or wal.name_of(number) not in wal.segments:
        return None
    theirs = source.read_wal(end, wal.size)
    if theirs is None:
        return None
    ours = (wal.directory / wal.name_of(number)).read_bytes()
    begin = max(0, shared.begin - number * wal.size)
    return ours[begin : len(theirs)] == theirs[begin:]


def _same_number(timeline: int, position: int) -> RebuildCause:
    text = f"both servers have begun timeline {timeline} independently, which pg_rewind cannot undo"
    return RebuildCause(text, position)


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
    if timelines.lineage(source.timeline, text) != source.lineage:
        raise AdminError(
            f"{name} in the WAL archive is not the primary's; remove the files of that timeline "
            "from the archive"
        )
