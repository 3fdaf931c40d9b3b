"""Predicts the settings with which a running server would start again.

`pg_settings` cannot tell, because quorumdog does not repeat every option of the last start.
`settings.next_options` decides that, both here and for the real start. The server reads the files,
which the keeper's sandbox may hide. The functions raise PG_ERRORS.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from watchdog.resources.postgresql.postmaster import LAST_START
from watchdog.resources.postgresql.rules import settings
from watchdog.resources.postgresql.rules.conninfo import literal
from watchdog.resources.postgresql.session import PgRefusedError, PgSession

COLUMNS: Final = "name, setting, boot_val, source"
FILE_ERRORS: Final = ("58P01", "42501", "42809")
"""The SQLSTATEs of a file that is missing, forbidden or of the wrong type."""
LINES: Final = r"SELECT unnest(string_to_array(encode(pg_read_binary_file({}), 'escape'), E'\n'))"


async def values(
    session: PgSession, rows: Sequence[Sequence[str]], in_files: Mapping[str, str]
) -> dict[str, str]:
    """Return the next value of each setting in `rows`, which has the COLUMNS of `pg_settings`."""
    dropped = await dropped_options(session, {name: source for name, _, _, source in rows})
    found = {}
    for name, value, default, source in rows:
        follows_files = name in dropped or source in ("default", "configuration file")
        found[name] = in_files.get(name, default) if follows_files else value
    return found


async def dropped_options(session: PgSession, sources: Mapping[str, str]) -> set[str]:
    """Return those of the settings in `sources` that only the present command line sets."""
    names = [name for name, source in sources.items() if source == "command line"]
    if not names:
        return set()
    last, coming = await _command_lines(session)
    return {name for name in names if _sets(last, name) and not _sets(coming, name)}


async def has_option(session: PgSession, name: str) -> bool:
    """Return whether the next command line overrides the setting `name` in the files."""
    return _sets((await _command_lines(session))[1], name)


async def _command_lines(session: PgSession) -> tuple[Sequence[str], Sequence[str]]:
    """Return the arguments of the last start, and those of the next."""
    last = settings.split_command_line(await _text(session, literal(LAST_START)))[1:]
    config = await _text(session, "current_setting('config_file')")
    return last, settings.next_options(last, config)


def _sets(arguments: Sequence[str], name: str) -> bool:
    return settings.options_of(arguments).others != settings.options_of(arguments, [name]).others


async def _text(session: PgSession, path_sql: str) -> str:
    try:
        return "\n".join(line for (line,) in await session.rows(LINES.format(path_sql)))
    except PgRefusedError as refused:
        if refused.code not in FILE_ERRORS:
            raise
        return ""  # the caller must go on to report the unreadable configuration
