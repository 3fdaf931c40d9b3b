"""Asks a running server about the files that its next start would read.

The server does this because the keeper's sandbox may hide them. The functions need a superuser's
session, write nothing, and raise PG_ERRORS.
"""

import shlex
from collections.abc import AsyncIterator, Mapping
from typing import Final, NamedTuple

from watchdog.conditions import postgresql_latent as latent
from watchdog.conditions.model import Report
from watchdog.resources.postgresql import next_start
from watchdog.resources.postgresql.rules import forecast, requirements
from watchdog.resources.postgresql.rules.conninfo import literal
from watchdog.resources.postgresql.session import PgRefusedError, PgSession

NAMES: Final = (
    *requirements.TLS_PATHS,
    "ssl",
    "ssl_passphrase_command",
    "config_file",
    "huge_pages",
    "shared_preload_libraries",
    "dynamic_library_path",
    "logging_collector",
    "log_directory",
    "log_filename",
    "hba_file",
    "listen_addresses",
    "unix_socket_group",
    "unix_socket_directories",
    "archive_mode",
    "archive_command",
    "archive_library",
    "recovery_end_command",
    "recovery_min_apply_delay",
    *forecast.CAPACITIES,
)
IN_FILES: Final = "SELECT lower(name), setting, error FROM pg_file_settings ORDER BY seqno"
SETTINGS: Final = f"""
SELECT {next_start.COLUMNS} FROM pg_settings WHERE name = ANY ('{{{",".join(NAMES)}}}')
"""  # noqa: S608 constants only
SETTING_ERROR: Final = """
SELECT concat_ws(': ', name, error) FROM pg_file_settings f
WHERE error NOT LIKE '%without restarting%'
  AND lower(coalesce(name, '')) NOT IN (
    'default_tablespace', 'default_table_access_method', 'default_text_search_config')
  AND NOT coalesce((SELECT pending_restart FROM pg_settings s
                    WHERE lower(s.name) = lower(f.name)), name LIKE '%.%', false)
LIMIT 1
"""
"""SQL: the first error in the configuration files.

A valid value that needs a restart has the same error as an invalid one. An earlier read of
pg_file_settings in the session has set `pending_restart` for it. The three excluded settings name
objects that need not exist in this database. An unknown setting of an extension is only a warning.
"""
STORED_OBJECTS: Final = """
SELECT count(*), count(plugin),
       (SELECT count(*) FROM pg_prepared_xact() WHERE NOT pg_is_in_recovery()),
       (SELECT count(*) FROM pg_show_replication_origin_status())
FROM pg_get_replication_slots() WHERE NOT temporary
"""
"""SQL: `StoredObjects`. A standby is started with its primary's `max_prepared_transactions`."""
RULES: Final = """
SELECT line_number, CASE WHEN error NOT LIKE '%cannot match%' THEN error END,
       (SELECT substr(one, 5) FROM unnest(options) one WHERE one LIKE 'map=%' LIMIT 1),
       (type, database, user_name, address, netmask, auth_method, options)
FROM pg_hba_file_rules
"""
HBA_LOADED: Final = """
SELECT path, extract(epoch FROM pg_conf_load_time()),
       extract(epoch FROM (pg_stat_file(path)).modification)
FROM current_setting('hba_file') path
"""
MAPPINGS: Final = "SELECT line_number, error, map_name FROM pg_ident_file_mappings"
MAPPINGS_SINCE: Final = 15
LIBDIR: Final = "SELECT setting FROM pg_config() WHERE name = 'PKGLIBDIR'"
FILE_STATE: Final = """
SELECT size, change FROM pg_stat_file({0}) WHERE NOT isdir AND pg_read_binary_file({0}, 0, 0) = ''
"""
PROGRAM_FAILED: Final = "38000"


class Configuration(NamedTuple):
    running: Mapping[str, str]
    coming: Mapping[str, str]
    """The values that the next start would use."""
    in_files: Mapping[str, str]
    problems: list[Report]
    fingerprint: int
    """It changes with any setting in the files, and with the libraries and TLS files."""


async def read_configuration(session: PgSession) -> Configuration:
    rows, known = await session.rows(IN_FILES), await session.rows(SETTINGS)
    in_files = {name: value for name, value, _ in rows}
    running = {row[0]: row[1] for row in known}
    coming = await next_start.values(session, known, in_files)
    errors = await session.rows(SETTING_ERROR) if any(row[2] for row in rows) else []
    found = [latent.CONFIGURATION_INVALID.report(error=error) for (error,) in errors]
    if not found:  # after a syntax error, some settings are unknown
        stored = forecast.StoredObjects(*map(int, (await session.rows(STORED_OBJECTS))[0]))
        found += forecast.capacity_problems(running, coming, stored)
        async for paths, problem in _needed_files(session, coming):
            states = [row for path in paths for row in await _file_state(session, path)]
            rows += states
            found += [] if states else [problem]
    return Configuration(running, coming, in_files, found, hash(tuple(rows)))


async def _needed_files(
    session: PgSession, coming: Mapping[str, str]
) -> AsyncIterator[tuple[list[str], Report]]:
    """Yield the possible paths of each file, and the problem if none of them is readable."""
    if coming["shared_preload_libraries"]:
        (libdir,) = await session.ask(LIBDIR)
        for name, paths in requirements.preloaded_libraries(coming, libdir or "").items():
            yield paths, latent.PRELOAD_MISSING.report(library=name)
    for name, path in requirements.tls_files(coming).items():
        yield [path], latent.FILE_UNREADABLE.report(setting=name, path=path)


async def _file_state(session: PgSession, path: str) -> list[tuple[str, ...]]:
    return (await _read(session, FILE_STATE.format(literal(path))))[0]


async def _read(session: PgSession, query: str) -> tuple[list[tuple[str, ...]], str]:
    """Return the rows of a query that reads a file, or why the server cannot open that file."""
    try:
        return await session.rows(query), ""
    except PgRefusedError as refused:
        if refused.code not in next_start.FILE_ERRORS:
            raise
        return [], str(refused)


async def _parsed(session: PgSession, query: str) -> tuple[list[tuple[str, ...]], str]:
    rows, error = await _read(session, query)
    return rows, next((f"line {row[0]}: {row[1]}" for row in rows if row[1]), error)


class AccessFiles:
    """Tests pg_hba.conf and pg_ident.conf.

    A server shows the rules in its files, but not those in effect. So they are remembered after
    each reload: test logins prove nothing about a later edit.
    """

    def __init__(self) -> None:
        self._loaded: tuple[str | None, int] = None, 0
        self._last = 0

    async def problems(self, session: PgSession, version: int) -> list[Report]:
        rules, error = await _parsed(session, RULES)
        if error or not rules:
            return [latent.HBA_INVALID.report(error=error or "it has no rules")]
        found, digest = [], hash(tuple(row[3] for row in rules))
        ((path, loaded_at, modified_at),) = await session.rows(HBA_LOADED)
        is_known = self._loaded == (loaded_at, digest)
        if is_known or await _predates(session, path, modified_at, loaded_at):
            self._loaded = loaded_at, digest
        elif self._loaded[0] == loaded_at and self._loaded[1] != digest == self._last:
            found.append(latent.RELOAD_PENDING.report())
        self._last = digest
        if version >= MAPPINGS_SINCE and (used := {row[2] for row in rules} - {""}):
            mappings, error = await _parsed(session, MAPPINGS)
            if error:
                found.append(latent.IDENT_INVALID.report(error=error))
            elif missing := used - {row[2] for row in mappings}:
                found.append(latent.IDENT_MAP_MISSING.report(names=sorted(missing)))
        return found


async def _predates(session: PgSession, path: str, modified_at: str, at: str) -> bool:
    """Compare two Unix times. `pg_stat_file` has rounded that of the file down to a second.

    `find` is precise to a kernel tick. If it fails, assume the usual order: edit, then reload.
    """
    age_s = float(at) - float(modified_at)
    if 0 <= age_s < 1:
        return await _does_not_match(session, path, f"-newermt @{float(at)}")
    return age_s > 0


async def _does_not_match(session: PgSession, path: str, expression: str) -> bool:
    found = f"PATH=$PATH:/usr/bin:/bin find -L {shlex.quote(path)} {expression} 2>/dev/null"
    return await succeeds(session, f'test -z "$({found})"')


async def contents(session: PgSession, path: str) -> bytes:
    (encoded,) = await session.ask(f"SELECT encode(pg_read_binary_file({literal(path)}), 'hex')")
    return bytes.fromhex(encoded or "")


async def is_private(session: PgSession, key: str) -> bool:
    """Return False if others have access to a key. Only a key of root may be group-readable."""
    return await _does_not_match(session, key, "-perm /037 -o -perm /040 ! -user 0")


async def can_write(session: PgSession, directory: str) -> bool:
    return await succeeds(session, f"test -w {shlex.quote(directory)}/.")


async def can_execute(session: PgSession, program: str) -> bool:
    test = "test -x" if "/" in program else "command -v"
    return await succeeds(session, f"{test} {shlex.quote(program)}")


async def succeeds(session: PgSession, test: str) -> bool:
    """Let the server run a shell command in its data directory."""
    program = literal(f"{test} >/dev/null 2>&1")
    try:
        await session.ask(f"COPY (SELECT 1 WHERE false) TO PROGRAM {program}")
    except PgRefusedError as refused:
        if refused.code != PROGRAM_FAILED:
            raise
        return False
    return True
