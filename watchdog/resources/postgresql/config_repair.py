"""Repairs configuration files that block a failover or a fallback; see `rules.config_repair`.

The server reads and writes the files, because the keeper's sandbox may forbid both. The functions
need a superuser's session, and raise PG_ERRORS.
"""

import contextlib
import posixpath
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple, Self

from watchdog.conditions import postgresql_latent as latent
from watchdog.conditions.model import Report
from watchdog.log.writer import LogWriter
from watchdog.resources.postgresql import postmaster, server_files
from watchdog.resources.postgresql.monitor import in_thread
from watchdog.resources.postgresql.next_start import FILE_ERRORS
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.rules import archive, settings
from watchdog.resources.postgresql.rules import config_repair as rules
from watchdog.resources.postgresql.rules.config_repair import Line, Setting
from watchdog.resources.postgresql.rules.conninfo import literal
from watchdog.resources.postgresql.session import (
    PRIVATE,
    PgRefusedError,
    PgSession,
    is_reload_blocked,
    write_server_file,
)

DEPTH_MAX: Final = 10
"""PostgreSQL's limit for nested includes."""
PATHS: Final = "SELECT current_setting('config_file'), current_setting('data_directory')"
CHUNKS: Final = """
SELECT encode(substr(content, at, 16384), 'hex')
FROM pg_stat_file({0}, true), pg_read_binary_file({0}, 0, size) content,
     generate_series(1, length(content) + 1, 16384) at ORDER BY at
"""
"""SQL: one row for an empty file. A missing one has none, and leaves no error in the log."""
ENTRIES: Final = """
SELECT encode(textsend(entry), 'hex')
FROM pg_ls_dir({0}) entry WHERE CASE WHEN entry ~ '^[^.].*[.]conf$'
  THEN (pg_stat_file({0} || '/' || entry, true)).isdir IS NOT TRUE END ORDER BY entry COLLATE "C"
"""
RUNNING: Final = """
BEGIN ISOLATION LEVEL READ COMMITTED;
SELECT name, pg_catalog.encode(pg_catalog.textsend(reset_val), 'hex'),
       source, sourcefile, vartype, unit
FROM pg_catalog.pg_settings
"""
"""SQL, for a session with any `search_path`. `setting` would hide an unused `archive_command`."""
UNLISTED: Final = """
SELECT name, pg_catalog.encode(pg_catalog.textsend(value), 'hex')
FROM pg_catalog.unnest(ARRAY[{}]::pg_catalog.text[]) name,
     pg_catalog.current_setting(name, true) value
WHERE value IS NOT NULL
"""
"""SQL: settings that `pg_settings` omits, such as former names and those of applications."""
IS_REPLACEABLE: Final = (
    'PATH=$PATH:/usr/bin:/bin; f=$(readlink -f {}) && test -w "${{f%/*}}" && {{ test ! -e "$f" || '
    '{{ test -O "$f" && test -w "$f" && test $(stat -c %h "$f") = 1 && '
    'id -G | grep -qw $(stat -c %g "$f") && ! grep -qF " $f " /proc/self/mountinfo; }}; }}'
)
"""A shell test: a rename can replace the file, and keep its owner, group and links."""


class ConfigFiles:
    """The files that a reload would read, and their lines in that order."""

    def __init__(self, session: PgSession, main: str, auto: str) -> None:
        self._session = session
        self.main, self.auto = main, auto
        self.texts: dict[str, str] = {}
        self.lines: list[Line] = []

    @classmethod
    async def read(cls, session: PgSession) -> Self:
        main, data = await session.ask(PATHS)
        files = cls(session, main or "", f"{data}/{settings.AUTO_CONF}")
        for file in (files.main, files.auto):
            files.lines += await files._lines_of(file, ()) or ()
        return files

    async def _lines_of(self, file: str, parents: Sequence[str]) -> list[Line] | None:
        """Return None if the server cannot open the file."""
        if not (chunks := await self._column(CHUNKS, file)):
            return None
        self.texts[file] = _decoded("".join(chunks))
        found = []
        for line in rules.parse(file, self.texts[file]):
            if line.name in rules.INCLUDES:
                included = await self._included(line, (*parents, file))
                found += [line._replace(value=None)] if included is None else included
            else:
                found.append(line)
        return found

    async def _included(self, line: Line, parents: Sequence[str]) -> list[Line] | None:
        if not (line.value and line.value.strip()):
            return None
        paths = [posixpath.normpath(posixpath.join(posixpath.dirname(line.file), line.value))]
        if line.name == "include_dir":
            if (entries := await self._column(ENTRIES, paths[0])) is None:
                return None
            paths = [f"{paths[0]}/{_decoded(entry)}" for entry in entries]
        if {*paths} & {*parents} or (paths and len(parents) > DEPTH_MAX):
            return None
        found = [await self._lines_of(path, parents) for path in paths]
        if None in found and line.name != "include_if_exists":
            return None
        return [one for lines in found for one in lines or ()]

    async def _column(self, query: str, path: str) -> list[str] | None:
        try:
            return [row[0] for row in await self._session.rows(query.format(literal(path)))]
        except PgRefusedError as refused:
            if refused.code not in FILE_ERRORS:
                raise
            return None


class Repair(NamedTuple):
    rejected: Sequence[Line]
    pinned: Mapping[str, str]
    edits: Mapping[str, str]
    are_pins_private: bool


async def unblock_reload(data: Path, user: str, log: LogWriter, session: PgSession) -> None:
    """Repair the files if that is necessary and possible. The caller reloads them."""
    if not await is_reload_blocked(session):
        return
    if (server := await in_thread(postmaster.find, data)) is None:
        return
    await session.ask(PRIVATE)
    files = await ConfigFiles.read(session)
    if isinstance(repair := await _plan(session, server, user, files), Repair):
        for file, text in repair.edits.items():
            old = files.texts.get(file)
            is_private = old is None and repair.are_pins_private
            await write_server_file(session, file, text, replaces=old, is_private=is_private)
            lines = ",".join(str(x.number) for x in repair.rejected if x.file == file)
            pinned = ",".join(repair.pinned if file == files.main + rules.PINS_SUFFIX else ())
            log.warning("configuration_repaired", file=file, lines=lines, pinned=pinned)


async def problems(
    session: PgSession, server: Postmaster, user: str, *, needs_reload: bool
) -> list[Report]:
    """Return the traces of earlier repairs, and why a repair would be impossible now."""
    is_blocked = needs_reload and await is_reload_blocked(session)
    try:
        files = await ConfigFiles.read(session)
    except UnicodeEncodeError:  # a query cannot name this file
        return [latent.RELOAD_BLOCKED.report(path="a path that is not UTF-8")] * is_blocked
    marked = (file for file, text in files.texts.items() if rules.MARK in text)
    found = [latent.CONFIGURATION_REPAIRED.report(path=file) for file in marked]
    if is_blocked:
        repair = await _plan(session, server, user, files)
        found += [] if isinstance(repair, Repair) else [repair]
    return found


async def _plan(
    session: PgSession, server: Postmaster, user: str, files: ConfigFiles
) -> Repair | Report:
    # `files.lines` lacks a whole directory if one of its files is unreadable.
    readable = [line for file, text in files.texts.items() for line in rules.parse(file, text)]
    running = await _running(server, user, readable)
    lines = [
        x if x.name in running or "." in x.name else x._replace(value=None) for x in files.lines
    ]
    rejected = [x for x in lines if x.value is None]
    for file in (files.auto, files.main + rules.PINS_SUFFIX):
        if any(x.file == file for x in rejected):
            return latent.RELOAD_BLOCKED.report(path=file)
    if not rejected:
        return latent.RELOAD_BLOCKED.report(path=files.main)
    stored = settings.read(files.texts.get(files.auto, ""))
    suspended = [
        x
        for x, value in stored.items()
        if value in (settings.SUSPENDED_DELAY, archive.SUSPENDED_RESTORE)
    ]
    suspended += [settings.STANDBY_NAMES] * settings.overrides_other_file(stored)
    pinned = rules.pins(lines, running, files.main)
    unwritable = [name for name, value in pinned.items() if "\n" in value]
    if names := rules.endangered(lines, running, suspended) + unwritable:
        return latent.REPAIR_UNSAFE.report(path=rejected[0].place, setting=names[0])
    edits = rules.edits(files.texts, files.main, rejected, pinned)
    for file in edits:
        if not await server_files.succeeds(session, IS_REPLACEABLE.format(shlex.quote(file))):
            return latent.RELOAD_BLOCKED.report(path=file)
    return Repair(rejected, pinned, edits, rules.are_pins_private(pinned, running, files.main))


async def _running(server: Postmaster, user: str, lines: Sequence[Line]) -> dict[str, Setting]:
    with contextlib.closing(await PgSession.log_in_with_defaults(server, user)) as session:
        rows = await session.rows(RUNNING)
        found = {name.lower(): Setting(_decoded(value), *more) for name, value, *more in rows}
        others = {x.name for x in lines if x.name.isascii()} - found.keys()
        rows = await session.rows(UNLISTED.format(", ".join(map(literal, sorted(others)))))
    return found | {name: Setting(_decoded(value)) for name, value in rows}


def _decoded(hexadecimal: str) -> str:
    return bytes.fromhex(hexadecimal).decode(errors="surrogateescape")
