"""Reads the traces of a restore in a data directory. `rules.provenance` interprets them."""

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import diverged_wal, files, postmaster, standby_signal
from watchdog.resources.postgresql.rules import control, timelines
from watchdog.resources.postgresql.rules.server import (
    DataOrigin,
    ServerRole,
    ServerState,
    WalExtent,
    position_of,
)

RECOVERY_SIGNAL: Final = "recovery.signal"
_base_backup: Final = re.compile(
    r"START WAL LOCATION: ([0-9A-F]{1,8}/[0-9A-F]{1,8}) .*\nBACKUP METHOD: streamed\n", re.DOTALL
)
"""`pg_rewind`, and an exclusive backup of a running primary, write labels with other methods."""


def origin_of(data: Path, server: ServerState) -> DataOrigin:
    """Return what the files add to the poll `server`; nothing if they cannot be read."""
    with suppress(OSError):
        wal, was_primary = WalExtent(), False
        if server.role is ServerRole.ABSENT:
            wal, was_primary = _stopped(data)
        timeline = wal.timeline or server.timeline
        history = _text(data / "pg_wal" / timelines.history_name(timeline))
        spans = timelines.lineage(timeline, history)[1:]
        # PostgreSQL renames the label when recovery begins.
        label = _backup_start(data / files.BACKUP_LABEL)
        backup = label or _backup_start(data / f"{files.BACKUP_LABEL}.old")
        has_signal = server.role is not ServerRole.PRIMARY and (data / RECOVERY_SIGNAL).exists()
        needs_recovery = has_signal or (label > 0 and not server.is_known)
        is_unmarked = (needs_recovery or was_primary) and not _is_standby(data)
        return DataOrigin(
            backup,
            needs_recovery,
            is_restoring=needs_recovery and is_unmarked,
            starts_as_primary=was_primary and is_unmarked,
            is_incomplete=server.role is ServerRole.ABSENT and not (data / control.FILE).exists(),
            wal=wal._replace(branches=tuple((span.timeline, span.begin) for span in spans)),
        )
    return DataOrigin()


def is_being_restored(data: Path) -> bool:
    """Return True if `standby.signal` would change the outcome of a restore. Raises OSError.

    Backup tools write `pg_control` last.
    """
    is_complete = (data / control.FILE).exists()
    return not is_complete or origin_of(data, ServerState(ServerRole.STARTING)).is_restoring


def remove_unused_signal(data: Path) -> None:
    """Remove a `recovery.signal` that the running server ignores. Raises OSError, ValueError.

    `standby.signal` takes precedence, and a promotion may leave the other file behind. That primary
    would look like an unfinished restore whenever it is down.
    """
    file = data / RECOVERY_SIGNAL
    if file.exists():
        is_primary = (
            postmaster.is_up(data) and files.control_of(data).state == control.IN_PRODUCTION
        )
        if is_primary or (data / standby_signal.FILE).exists():
            file.unlink(missing_ok=True)


def _stopped(data: Path) -> tuple[WalExtent, bool]:
    """Return the WAL of a server that is down, and whether it was last a primary."""
    try:
        found = files.control_of(data)
    except (OSError, ValueError):
        return WalExtent(), False
    was_primary = found.state in (control.SHUT_DOWN, control.IN_PRODUCTION)
    return WalExtent(found.system, *timelines.replayed(found)), was_primary


def _is_standby(data: Path) -> bool:
    """A rewind removes `standby.signal` for a while, and may begin or end during this check."""
    rewind = diverged_wal.workspace(data) / diverged_wal.NODE_FILES
    return rewind.exists() or (data / standby_signal.FILE).exists() or rewind.exists()


def _backup_start(label: Path) -> int:
    found = _base_backup.match(_text(label))
    return position_of(found[1]) if found else 0


def _text(file: Path) -> str:
    try:
        return file.read_bytes().decode(errors="replace")
    except OSError:
        return ""
