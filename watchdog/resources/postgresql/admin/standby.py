"""Prepares the files of a server that is down, so that no start makes it a primary."""

import os
import signal
import stat
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import files, postmaster, standby_signal, start_lock
from watchdog.resources.postgresql.admin import durable
from watchdog.resources.postgresql.admin.installation import CHANGED, Installation
from watchdog.resources.postgresql.admin.owner import AdminError
from watchdog.resources.postgresql.rules import archive, conninfo, settings
from watchdog.resources.postgresql.rules.control import SHUT_DOWN

SIGNAL: Final = standby_signal.FILE
BLOCKED: Final = stat.S_IWOTH
"""PostgreSQL refuses to start on a data directory with this mode bit, which grants no access."""
ONE_START: Final = "  # quorumdog: for one start\n"


def mark(data: Path) -> None:
    """Write `standby.signal` if the server is down. Raises AdminError, OSError."""
    if postmaster.find(data) is not None:
        return
    start_lock.unlock_as_standby(data)
    directory = os.open(data, os.O_PATH | os.O_DIRECTORY)
    try:
        if standby_signal.create(directory) and not standby_signal.confirm(data, directory):
            raise AdminError("the server was started as a primary concurrently")
    finally:
        os.close(directory)


def unmark(data: Path) -> None:
    """Remove `standby.signal`. Raises AdminError unless the server shut down cleanly as primary."""
    if files.control_of(data).state != SHUT_DOWN:
        raise AdminError("it was not shut down cleanly as a primary")
    (data / SIGNAL).unlink(missing_ok=True)


def block_starts(data: Path) -> None:
    """Keep the server from starting: give PGDATA a mode that it rejects and `pg_rewind` keeps."""
    data.chmod(data.stat().st_mode | BLOCKED)
    durable.sync(data)
    if postmaster.find(data) is not None:
        allow_starts(data)
        raise AdminError("the server was started during its rejoin; leave that to quorumdog")


def allow_starts(data: Path) -> None:
    """Make a blocked data directory startable again, as a standby."""
    if data.stat().st_mode & BLOCKED:
        mark(data)
        data.chmod(data.stat().st_mode & ~BLOCKED)


def change(instance: Installation, values: Mapping[str, str | None]) -> None:
    """Change settings as `ALTER SYSTEM` would; a password goes to its file. Raises OSError."""
    public, passfile = conninfo.split_password(
        values.get("primary_conninfo") or "", str(instance.data)
    )
    if passfile:
        durable.write(instance.data / conninfo.PASSFILE, passfile, 0o600)
        values = {**values, "primary_conninfo": public}
    file = instance.data / CHANGED
    durable.write(file, settings.changed(durable.read(file), values))


def override(instance: Installation, values: Mapping[str, str]) -> None:
    """Write temporary settings for the next start to `postgresql.auto.conf`; drop earlier ones."""
    file = instance.data / CHANGED
    lines = [f"{line}\n" for line in durable.read(file).splitlines()]
    kept = [line for line in lines if not line.endswith(ONE_START)]
    if values or kept != lines:
        added = [f"{name} = '{value}'{ONE_START}" for name, value in values.items()]
        durable.write(file, "".join(kept + added))


def set_archive_suspended(data: Path, *, is_suspended: bool) -> None:
    """Suspend `restore_command`, or undo that. Raises OSError."""
    file = data / CHANGED
    before = durable.read(file)
    if is_suspended or archive.SUSPENDED in before:
        durable.write(file, archive.with_suspension(before, is_suspended=is_suspended))
        if server := postmaster.find(data):
            os.kill(server.pid, signal.SIGHUP)
