"""Re-clones the data with `pg_basebackup`.

The clone is written to staging directories inside the data directory and inside `pg_wal`. Renames
then swap the old entries for the new ones. Both directories stay in place, so they may be symlinks
or mount points, and the node's configuration, keys and logs are never touched. A journal lists the
renames, so that the next run can finish an interrupted swap without the primary.
"""

import json
import os
import re
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import files
from watchdog.resources.postgresql.admin import durable, node_files, standby
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.owner import AdminError
from watchdog.resources.postgresql.admin.source import SourceServer
from watchdog.resources.postgresql.rules.summary import RejoinStep

STAGE: Final = "pgsql_tmp.quorumdog"
"""Base backups of this server skip names with this prefix."""
JOURNAL: Final = f"{STAGE}/renames"
VOLUMES: Final = (Path(), Path("pg_wal"))
UNTOUCHED: Final = frozenset(
    (STAGE, "pg_wal", "PG_VERSION", "pg_stat_tmp", "lost+found", standby.SIGNAL)
)
SPARE: Final = 1.1
"""A clone needs this multiple of the primary's data size, because the primary keeps writing."""
MIB: Final = 1 << 20
_progress: Final = re.compile(r"\d+/(\d+) kB \((\d+)%\)")


def require_possible(instance: Installation, source: SourceServer) -> None:
    """Raise AdminError if tablespaces, links or mount points prevent a re-clone."""
    if files.has_tablespaces(instance.data) or source.tablespaces():
        raise AdminError("it has tablespaces, which must be copied manually")
    for name in _entries(instance.data) - node_files.names(instance):
        if (instance.data / name).is_symlink() or (instance.data / name).is_mount():
            raise AdminError(
                f"{instance.data / name} is a link or a mount point; re-clone manually"
            )


def _entries(directory: Path) -> set[str]:
    return {entry.name for entry in directory.iterdir()} - UNTOUCHED


def fetch(instance: Installation, source: SourceServer, on_progress: Callable[[str], None]) -> None:
    """Run `pg_basebackup` into a staging directory, and record the renames that will install it.

    A failure leaves the existing data unchanged.
    """
    data = instance.data
    remove_stage(data)
    free = shutil.disk_usage(data).free

    def report(output: str) -> None:
        for size_kib, percent in _progress.findall(output)[-1:]:
            needed = int(int(size_kib) * 1024 * SPARE)
            if free < needed:
                raise AdminError(
                    f"no space for a copy beside the old data: {data} has {free // MIB} MiB free, "
                    f"and {needed // MIB} MiB are needed"
                )
            on_progress(
                RejoinStep.COPY.report(
                    f"pg_basebackup copies the data: {percent}% of {int(size_kib) // 1024} MiB"
                )
            )

    try:
        for volume in VOLUMES:
            durable.make_directory(data / volume / STAGE / "old")
        new, new_wal = (data / volume / STAGE / "new" for volume in VOLUMES)
        args = ["-D", str(new), f"--waldir={new_wal}", "-X", "stream", "-c", "fast", "-P", "-w"]
        source.transfer("pg_basebackup", *args, "-d", source.login.base_backup, on_output=report)
        for directory in (new, new_wal):
            durable.sync(directory.parent)
        standby.block_starts(data)  # the entries must not change once they are listed
        durable.write(data / JOURNAL, json.dumps(_renames(instance), default=str))
    except (AdminError, OSError):
        remove_stage(data)
        raise


def _renames(instance: Installation) -> list[tuple[Path, Path]]:
    new = instance.data / STAGE / "new"
    foreign = {entry.name for entry in new.iterdir() if node_files.is_node_file(entry)}
    skipped = node_files.names(instance) | foreign
    renames = []
    for volume in VOLUMES:
        for origin, target in ((volume, volume / STAGE / "old"), (volume / STAGE / "new", volume)):
            names = sorted(_entries(instance.data / origin) - skipped)
            renames += [(origin / name, target / name) for name in names]
    return renames


def is_staged(data: Path) -> bool:
    return (data / JOURNAL).exists()


def install(data: Path, on_installed: Callable[[], None]) -> None:
    """Swap the staged base backup with the old data, skipping renames that an earlier run did."""
    for origin, target in json.loads(durable.read(data / JOURNAL)):
        if not os.path.lexists(data / target):
            durable.rename(data / origin, data / target)
    on_installed()
    (data / JOURNAL).unlink()
    durable.sync(data / STAGE)


def remove_stage(data: Path) -> None:
    """Remove the staging directories, which hold an unfinished clone or the replaced data."""
    durable.remove(data / JOURNAL)
    for volume in reversed(VOLUMES):
        durable.remove(data / volume / STAGE)
