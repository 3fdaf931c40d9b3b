"""Archives the WAL that a former primary had not archived yet.

No other server archives that WAL: a standby marks what it has streamed as archived, and runs no
archiver itself. A point-in-time recovery from an earlier base backup could not get past the gap.
"""

import stat
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import diverged_wal, files
from watchdog.resources.postgresql.admin import durable, evidence
from watchdog.resources.postgresql.admin.commands import ExitStatusError
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.local_wal import LocalWal
from watchdog.resources.postgresql.admin.owner import AdminError, ProgressCallback
from watchdog.resources.postgresql.admin.source import SourceServer
from watchdog.resources.postgresql.rules import timelines
from watchdog.resources.postgresql.rules.archive import expand_command
from watchdog.resources.postgresql.rules.summary import RejoinStep

BUDGET_S: Final = 20.0
"""No further file is archived after this time, because commits may be waiting for this standby."""
FILE_S: Final = 60.0
"""The time limit for one file. It is generous because a killed command may leave a partial file."""
IS_STREAMING: Final = "SELECT true FROM pg_stat_wal_receiver WHERE status = 'streaming'"


def before_start(
    instance: Installation, source: SourceServer, fork: int | None, on_progress: ProgressCallback
) -> None:
    """Archive the pending WAL files that have not diverged from the primary's WAL.

    `fork` is the position of the divergence, if there is one. Raises AdminError, OSError.
    """
    ready = files.unarchived_wal(instance.data)
    if ready and instance.setting("archive_mode") != "off":
        shared = _shared_files(LocalWal(instance), source, fork)
        _archive(instance, ready & shared, on_progress)


def while_streaming(instance: Installation, on_progress: ProgressCallback) -> None:
    """Archive the WAL files still pending on a standby that was started without a primary."""
    ready = files.unarchived_wal(instance.data)
    if ready and instance.setting("archive_mode") == "on" and instance.query(IS_STREAMING):
        _archive(instance, ready, on_progress)


def forget_inherited(data: Path) -> None:
    """Remove the `.ready` files that `pg_rewind` copied: the primary archives that WAL itself."""
    for name in files.unarchived_wal(data):
        (data / f"pg_wal/archive_status/{name}.ready").unlink()


def _archive(instance: Installation, names: Collection[str], on_progress: ProgressCallback) -> None:
    """Run `archive_command` on each WAL file, and save a copy of those that stay unarchived."""
    status, kept = instance.data / "pg_wal/archive_status", diverged_wal.unarchived(instance.data)
    pending = sorted(name for name in names if not (kept / name).exists())
    command, end = instance.setting("archive_command"), time.monotonic() + BUDGET_S
    umask = "027" if instance.data.stat().st_mode & stat.S_IRGRP else "077"  # as the server's
    with suppress(AdminError):
        while pending and command and time.monotonic() < end:
            on_progress(RejoinStep.STOP.report(f"{len(pending)} WAL files are being archived"))
            name = pending[0]
            call = expand_command(command, {"f": name, "p": f"pg_wal/{name}"})
            try:
                instance.run("/bin/sh", "-c", f"umask {umask}; {call}", limit_s=FILE_S)
            except ExitStatusError:
                # A good command refuses to overwrite a file that was archived just before a crash.
                archived = LocalWal(instance).archived(name)
                if archived != (instance.data / "pg_wal" / name).read_bytes():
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
    last = timelines.last_shared(wal.lineage, source.lineage).timeline
    names = {timelines.history_name(span.timeline) for span in wal.lineage if span.timeline <= last}
    for name in wal.segments:
        number = timelines.segment_number(name, wal.size)
        is_before_fork = diverged_at is None or number < diverged_at // wal.size
        if is_before_fork and name == source.name_of(number, wal.size):
            names.add(name)
    return names


def _keep(instance: Installation, names: Sequence[str]) -> None:
    """Copy unarchived WAL files next to the data directory; only the oldest if space is short."""
    wal = LocalWal(instance)
    instance.make_workspace()
    target = diverged_wal.unarchived(instance.data)
    durable.make_directory(target)
    room = evidence.capacity(target, wal.size) - len(list(target.iterdir()))
    for name in names[: max(0, room)]:
        evidence.update_copy(wal.directory / name, target / name)
