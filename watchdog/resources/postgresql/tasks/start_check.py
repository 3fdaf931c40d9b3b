"""Finds what would keep the running server from starting again.

After a failover the old primary must restart, and synchronous commits may depend on it. The server
reads the files itself, because the keeper's sandbox may hide them.
"""

import contextlib
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql.client.session import PgRefusedError, PgSession
from watchdog.resources.postgresql.rules import requirements
from watchdog.resources.postgresql.rules.conninfo import literal
from watchdog.resources.postgresql.tasks.cluster_state import ReadinessProblem

ERRORS: Final = """
SELECT (SELECT concat_ws(': ', name, error) FROM pg_file_settings f
        WHERE error NOT LIKE '%without restarting%'
          AND lower(coalesce(name, '')) NOT IN (
            'default_tablespace', 'default_table_access_method', 'default_text_search_config')
          AND NOT coalesce((SELECT pending_restart FROM pg_settings s
                            WHERE lower(s.name) = lower(f.name)), name LIKE '%.%', false)
        LIMIT 1),
       (SELECT format('line %s: %s', line_number, error) FROM pg_hba_file_rules
        WHERE error NOT LIKE '%cannot match%' LIMIT 1),
       (SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR')
"""
"""A valid value that needs a restart has the same error as an invalid one. An earlier read of
pg_file_settings in the session has set `pending_restart` for it. The three excluded settings name
objects that need not exist in this database. An unknown setting of an extension and a rule that
cannot match are only warnings."""
IS_READABLE: Final = "SELECT pg_read_binary_file({}, 0, 0, true) IS NOT NULL"


async def problems(
    session: PgSession, data: Path, running: Mapping[str, str], in_files: Mapping[str, str]
) -> tuple[ReadinessProblem, ...]:
    """Return what would prevent a restart. Needs a superuser session; raises as its `ask` does."""
    setting, rule, libraries = await session.ask(ERRORS)
    found = []
    if setting:
        remedy = "fix what `SELECT * FROM pg_file_settings WHERE error IS NOT NULL` shows"
        found.append(_invalid(f"a configuration file has an error ({setting})", remedy))
    if rule:
        found.append(_invalid(f"pg_hba.conf has an error ({rule})", "fix that line"))
    for name, paths in requirements.preloaded_libraries(in_files, libraries or "").items():
        if not any([await _is_readable(session, path) for path in paths]):
            cause = f"{name} in shared_preload_libraries is not installed"
            found.append(_invalid(cause, "install it, or remove it from the setting"))
    found += [one async for one in _tls_problems(session, data, {**running, **in_files})]
    return tuple(found)


async def _tls_problems(
    session: PgSession, data: Path, settings: Mapping[str, str]
) -> AsyncIterator[ReadinessProblem]:
    for name, path in requirements.tls_files(settings).items():
        if not await _is_readable(session, path):
            remedy = "restore the file, and let the owner of the data directory read it"
            yield _invalid(f"{name} {path} cannot be read", remedy)
        elif name == requirements.TLS_KEY and _is_exposed(data / path):
            remedy = "set its mode to 0600, or to 0640 if it belongs to root"
            yield _invalid(f"{name} {path} has group or world access", remedy)


async def _is_readable(session: PgSession, path: str) -> bool:
    try:
        return await session.ask(IS_READABLE.format(literal(path))) == ("t",)
    except PgRefusedError:
        return False


def _is_exposed(key: Path) -> bool:
    with contextlib.suppress(OSError):
        status = key.stat()
        return bool(status.st_mode & (0o037 if status.st_uid == 0 else 0o077))
    return False


def _invalid(cause: str, remedy: str) -> ReadinessProblem:
    return ReadinessProblem(
        "configuration_invalid", f"the server could not restart: {cause}", remedy
    )
