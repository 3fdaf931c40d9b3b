"""Checks both servers for missing volumes before a start, a rewind or a clone.

The primary may run an older version of quorumdog, or none, so its files are examined from here. A
file that replay has recreated has a blank first page, although the local data had that page before
the primary's last checkpoint. So has a table that VACUUM has emptied and that grows again, but none
of its pages is older than that checkpoint. A file that replay has not touched is missing, and only
the catalog of its database tells that from a dropped table.

All functions raise AdminError, OSError and ValueError.
"""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.observation import Unknown
from watchdog.resources.postgresql import files, markers, postmaster, volumes
from watchdog.resources.postgresql.admin import lifecycle
from watchdog.resources.postgresql.admin.commands import AdminError, ExitStatusError, as_root
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.source import SourceServer
from watchdog.resources.postgresql.rules.conninfo import literal
from watchdog.resources.postgresql.rules.server import position_of
from watchdog.resources.postgresql.volumes import BLANK, DAMAGE, PAGE_SIZE, RECORD, STAMP
from watchdog.system import libc

INCOMPLETE: Final = f"""
SELECT pg_tablespace_location(oid)
FROM pg_tablespace, concat('pg_tblspc/', oid) directory,
     replace('{RECORD}', '{{}}', oid::text) record_file,
     convert_from(pg_read_binary_file(record_file, 0, 65536, true), 'SQL_ASCII') record,
     convert_from(pg_read_binary_file(directory || '/{STAMP}', 0, 99, true), 'SQL_ASCII') stamp
WHERE spcname NOT IN ('pg_default', 'pg_global') AND (
  NOT EXISTS (SELECT FROM pg_ls_dir(directory, true, false) name
              WHERE starts_with(name, 'PG_' || current_setting('server_version_num')::int / 10000))
  OR (pg_stat_file(replace('{DAMAGE}', '{{}}', oid::text), true)).size IS NOT NULL
  OR (record::json->>0 = pg_tablespace_location(oid)
      AND (record::json->>1)::numeric > coalesce(stamp, '0')::numeric))
"""  # noqa: S608 only constants are inserted
"""SQL: the tablespaces for which `volumes.Tablespace.fault` would report a fault."""
TAIL_SIZE: Final = 256 * PAGE_SIZE
TAILS: Final = f"""
WITH blank AS MATERIALIZED (
  SELECT file FROM unnest(ARRAY[{{}}]::text[]) file
  WHERE pg_read_binary_file(file, 0, {len(BLANK)}, true) = decode('{BLANK.hex()}', 'hex'))
SELECT DISTINCT pg_tablespace_location(split_part(file, '/', 2)::oid),
       encode(pg_read_binary_file(file, page, {len(BLANK)}, true), 'hex')
FROM blank, pg_stat_file(file, true),
     generate_series(greatest(0, size - {TAIL_SIZE}), size - 1, {PAGE_SIZE}) page
LIMIT 10000
"""  # noqa: S608 only constants are inserted
"""SQL: the tablespace and the last page headers of each file whose first page is blank."""
MISSING: Final = """
SELECT file FROM unnest(ARRAY[{}]::text[]) file WHERE (pg_stat_file(file, true)).size IS NULL
"""
DATABASE: Final = "SELECT datname FROM pg_database WHERE oid = {} AND datallowconn"
IN_CATALOG: Final = """
SELECT file FROM pg_catalog.unnest(ARRAY[{}]::pg_catalog.oid[]) file
WHERE pg_catalog.pg_filenode_relation({}, file) IS NOT NULL
"""
WITHOUT_FILES: Final = """
SELECT path FROM pg_database, concat('base/', oid) path
WHERE dattablespace = 1663 AND datconnlimit <> -2
  AND (pg_stat_file(path || '/PG_VERSION', true)).size IS NULL
"""
REDO: Final = "SELECT redo_lsn FROM pg_control_checkpoint()"
LACKS: Final = (
    "the primary lacks data in its tablespace {}, so the data here is kept; check that volume there"
)
_data_path: Final = re.compile(
    r"(?:\./(?:base|global|pg_(?:xact|multixact|twophase|commit_ts))|PG_\d+_\d+)"
    r"(?:/(?:\d[\w.]*|members|offsets))*(?![\w./-])(?![^\r\n]*\b8192\b)"
)


def local_damage(instance: Installation) -> str:
    """Return why the local data needs a re-clone; "" if it is complete. Raise if it needs a mount.

    A standby that lacks tables is stopped, because its answers would be wrong.
    """
    data = instance.data
    server = postmaster.find(data)
    note_damage(instance)
    fault = volumes.fault_of(data, server.pid if server else None)
    if fault is None:
        return ""
    if isinstance(fault, Unknown):
        raise AdminError(f"{fault}; check its mount, owner and mode")
    if server and fault.affects_tables and (data / markers.STANDBY_SIGNAL).exists():
        lifecycle.stop(data)
    if not fault.is_repairable or postmaster.find(data):
        raise AdminError(str(fault))
    return fault.problem.cause


def note_damage(instance: Installation) -> None:
    """Mark the tablespaces without which the server runs, or has run while nobody watched."""
    server = postmaster.find(instance.data)
    for one in volumes.tablespaces(instance.data):
        one.note_damage(is_running=server is not None)
        if one.record and _hidden_write_ns(one.directory, instance.version) > one.record.since_ns:
            one.mark_damaged()


def _hidden_write_ns(directory: Path, version: str) -> int:
    """Return when a server last wrote below the mount that now covers `directory`; else 0.

    Looking there needs CAP_SYS_ADMIN, so this evidence is not always available.
    """
    real = directory.resolve()
    for parent in real.parents:
        try:
            with as_root():
                tree = libc.open_without_submounts(bytes(parent))
        except OSError:
            continue
        try:
            below = Path(f"/proc/self/fd/{tree}") / real.relative_to(parent)
            with suppress(FileNotFoundError, PermissionError):  # no server can have written there
                # With a stamp, it is the original of a tablespace that has moved to a new volume.
                if not below.samefile(real) and not (below / STAMP).exists():
                    written = below.glob(f"PG_{version}_*/*/*")
                    return max((file.stat().st_mtime_ns for file in written), default=0)
        finally:
            os.close(tree)
    return 0


def require_complete_source(instance: Installation, source: SourceServer) -> bool:
    """Raise if the primary is incomplete. Return False if our login may not examine it."""
    try:
        source.require_privileges()
    except AdminError:
        return False
    for path in source.query(WITHOUT_FILES).splitlines():
        if (instance.data / path / "PG_VERSION").exists():
            raise AdminError(
                f"the primary lacks the database in {path}, so the data here is kept; make this "
                "server the primary, or drop that database"
            )
    found = source.query(INCOMPLETE).splitlines()
    for one in comparable(instance, source):
        redo = position_of(source.query(REDO).strip())
        names = ",".join(map(literal, one.files_begun_before(redo)))
        rows = (row.rpartition("|") for row in source.query(TAILS.format(names)).splitlines())
        found += [place for place, _, page in rows if _predates(bytes.fromhex(page), redo)]
        if _is_any_in_use(source, one.oid, source.query(MISSING.format(names)).splitlines()):
            found.append(str(source.tablespaces().get(one.oid, one.oid)))
    if found:
        raise AdminError(LACKS.format(found[0]))
    return True


def require_complete_copy(instance: Installation, copy: Path, source: SourceServer) -> None:
    """Raise if the base backup in `copy` is incomplete. This needs no privilege on the primary."""
    require_complete_source(instance, source)
    links = volumes.tablespace_links(copy)
    found = [x for x in links if not volumes.version_directories(links[x], instance.version)]
    for one in comparable(instance, source):
        names = one.files_begun_before(source.position)  # the backup's checkpoint came later
        found += [one.oid for name in names if _is_recreated(copy / name, source.position)]
        if _is_any_in_use(source, one.oid, [x for x in names if not (copy / x).exists()]):
            found.append(one.oid)
    if found:
        raise AdminError(LACKS.format(source.tablespaces().get(found[0], found[0])))


def require_nothing_skipped(output: str) -> None:
    """Raise if `pg_basebackup` has warned of a data file, as it does when it skips a link.

    The warning is in the primary's language, so only the path is recognized. One that also names
    the page size is about a partly extended file, which was copied.
    """
    if found := _data_path.search(output):
        raise AdminError(
            f"{found[0].removeprefix('./')} on the primary is a link or a damaged file, so the "
            "copy is incomplete; replace a link with a bind mount or a tablespace"
        )


def _is_any_in_use(source: SourceServer, tablespace: str, missing: list[str]) -> bool:
    """Return True if a catalog that our login may read still lists one of the `missing` files."""
    paths = list(map(Path, missing))
    for oid in {path.parent.name for path in paths}:
        numbers = ",".join(path.name for path in paths if path.parent.name == oid)
        with suppress(ExitStatusError):
            name = source.query(DATABASE.format(literal(oid))).removesuffix("\n")
            if name and source.query_in(name, IN_CATALOG.format(numbers, literal(tablespace))):
                return True
    return False


def _predates(header: bytes, position: int) -> bool:
    return 0 < volumes.lsn_of(header) <= position


def _is_recreated(file: Path, position: int) -> bool:
    size = file.stat().st_size if volumes.read_header(file) == BLANK else 0
    tail = range(max(0, size - TAIL_SIZE), size, PAGE_SIZE)
    return any(_predates(volumes.read_header(file, page), position) for page in tail)


def comparable(instance: Installation, source: SourceServer) -> list[volumes.Tablespace]:
    """Return the local tablespaces, if they belong to the primary's database cluster."""
    if volumes.tablespace_links(instance.data):
        with suppress(FileNotFoundError, ValueError):  # replacing such data needs --accept-loss
            if files.control_of(instance.data).system == source.system:
                return volumes.tablespaces(instance.data)
    return []
