"""Archives the WAL that a former primary had not archived yet.

No other server does: a standby marks what it has streamed as archived, and runs no archiver itself.
The gap would end every point-in-time recovery from an earlier base backup.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from watchdog.keeper import diverged_wal
from watchdog.keeper.outside import durable, evidence
from watchdog.keeper.outside.installation import Installation
from watchdog.keeper.outside.local_wal import LocalWal
from watchdog.keeper.outside.owner import FailedError
from watchdog.keeper.outside.source import Source
from watchdog.keeper.rules import timelines
from watchdog.keeper.rules.archive import expand_command

LIMIT_S: Final = 20.0
"""For all files together: commits may be waiting for this standby."""


def archive_backlog(
    site: Installation, source: Source, diverged_at: int | None, tell: Callable[[str], None]
) -> None:
    """Run `archive_command` on each file, and copy those for which that fails. Raises OSError."""
    status = site.data / "pg_wal/archive_status"
    ready = {marker.stem for marker in status.glob("*.ready")}
    if not ready or site.setting("archive_mode") == "off":
        return
    wal, kept = LocalWal(site), diverged_wal.unarchived(site.data)
    shared = ready & _shared_files(wal, source, diverged_at)
    pending = sorted(name for name in shared if not (kept / name).exists())
    command, end = site.setting("archive_command"), time.monotonic() + LIMIT_S
    with suppress(FailedError):
        while pending and command and (left_s := end - time.monotonic()) > 0:
            tell(f"archives {len(pending)} WAL files")
            name = pending[0]
            values = {"f": name, "p": f"pg_wal/{name}"}
            site.run("/bin/sh", "-c", expand_command(command, values), limit_s=left_s)
            durable.rename(status / f"{name}.ready", status / f"{name}.done")
            del pending[0]
    if pending:
        _keep(site, wal, pending)


def _shared_files(wal: LocalWal, source: Source, diverged_at: int | None) -> set[str]:
    """Diverged WAL must stay out of the archive: a recovery could replay it."""
    last = timelines.last_shared(wal.lineage, source.lineage).timeline
    names = {timelines.history_name(span.timeline) for span in wal.lineage if span.timeline <= last}
    for name in wal.segments:
        number = timelines.segment_number(name, wal.size)
        is_before_fork = diverged_at is None or number < diverged_at // wal.size
        if is_before_fork and name == source.name_of(number, wal.size):
            names.add(name)
    return names


def _keep(site: Installation, wal: LocalWal, names: Sequence[str]) -> None:
    """The oldest files come first. Without any space the rejoin goes on: it loses no commit."""
    site.make_workspace()
    target = diverged_wal.unarchived(site.data)
    durable.make_directory(target)
    room = evidence.capacity(target, wal.size) - len(list(target.iterdir()))
    for name in names[: max(0, room)]:
        evidence.update_copy(wal.directory / name, target / name)
