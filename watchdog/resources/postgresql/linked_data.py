"""Finds standbys that were copied without data that is behind a symbolic link on the primary.

`pg_basebackup` skips such a link with a warning, and replay recreates the files that change. It
never recreates a database's `PG_VERSION`, so the standby's own catalog reveals a skipped database.
A skipped table leaves no such trace. So the primary publishes its linked tables, and a standby
without these links gets a mark, which a new copy removes. An operator overrules it by emptying it.

All functions raise OSError.
"""

import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.conditions import postgresql as conditions
from watchdog.conditions.model import Report
from watchdog.resources.postgresql import files, postmaster, volumes
from watchdog.resources.postgresql.admin import durable

KEY: Final = "linked_table"
MARK: Final = f"global/{volumes.PREFIX}linked"
DATABASES: Final = "SELECT datname, dattablespace, oid FROM pg_database WHERE datconnlimit <> -2"
"""SQL: the databases that must have files. CREATE DATABASE commits after it has written them, and
DROP DATABASE sets this limit before it removes them."""
DEFAULT_TABLESPACE: Final = "1663"


def _homes(data: Path, pid: int, tablespace: str) -> list[Path]:
    """Return the directories that hold a tablespace's databases, as the server sees them."""
    if tablespace == DEFAULT_TABLESPACE:
        return [volumes.as_seen_by(pid, data / "base")]
    directory = volumes.as_seen_by(pid, data / "pg_tblspc" / tablespace)
    return volumes.version_directories(directory, postmaster.major_version(data))


def problem(data: Path, pid: int, databases: Iterable[Sequence[str]]) -> Report | None:
    """Return what a running standby lacks. `databases` are rows of DATABASES."""
    if table := durable.read(data / MARK):
        return conditions.TABLE_NOT_COPIED.report(path=table, file=str(data / MARK))
    for name, tablespace, oid in databases:
        # `volumes` reports a tablespace that is missing altogether.
        found = [home / oid for home in _homes(data, pid, tablespace)]
        if found and not any(x.is_symlink() or (x / "PG_VERSION").exists() for x in found):
            return conditions.DATABASE_NOT_COPIED.report(database=name)
    return None


def linked_tables(data: Path) -> Iterator[str]:
    """Yield the table files that are links, relative to `data`."""
    spaces = data.glob(f"pg_tblspc/*/PG_{postmaster.major_version(data)}_*/[0-9]*")
    for database in (data / "global", *files.entries(data / "base", "[0-9]*"), *spaces):
        with suppress(FileNotFoundError, NotADirectoryError), os.scandir(database) as found:
            links = (file for file in found if file.is_symlink() and file.name[0].isdecimal())
            yield from (str(Path(link).relative_to(data)) for link in links)


def note_linked_table(data: Path, pid: int, table: str) -> None:
    """Mark the running standby, unless it was copied with the primary's link `table`."""
    if not (data / table).is_symlink() and not (data / MARK).exists():
        durable.write(volumes.as_seen_by(pid, data) / MARK, table)
