"""The work of `quorumdog postgresql copy-config`: gives a running standby the primary's files.

postgresql.auto.conf is changed only with `ALTER SYSTEM`. A failover may begin at any moment, and
replacing that file could undo the `primary_conninfo` with which the daemon has detached the server.

Call everything as the data's owner. Errors are raised as AdminError or one of PG_ERRORS.
"""

import json
import os
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.resources.postgresql.admin import clone, destination, durable
from watchdog.resources.postgresql.admin.commands import AdminError
from watchdog.resources.postgresql.admin.destination import StandbyConfiguration, Writes
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.preparing import PENDING, in_session
from watchdog.resources.postgresql.rules import node_specific, preparation, requirements, settings
from watchdog.resources.postgresql.rules.conninfo import literal
from watchdog.resources.postgresql.session import PgRefusedError, PgSession, reload_settings

INVALID_MAP: Final = """
SELECT concat('line ', line_number, ': ', error) FROM pg_ident_file_mappings
WHERE map_name IS NULL LIMIT 1
"""
MAPS_SINCE: Final = 15


class Changes(NamedTuple):
    writes: Writes
    modes: Mapping[Path, int]
    previous: Mapping[Path, str]
    """The contents of the files that `writes` replace."""
    altered: Mapping[str, tuple[str | None, str | None]]
    """The old and new values in postgresql.auto.conf."""
    warnings: tuple[str, ...]


def plan(
    instance: Installation, configuration: StandbyConfiguration, overrides: Mapping[str, str]
) -> Changes:
    auto = instance.data / settings.AUTO_CONF
    writes, wanted = configuration.updates(overrides)
    present = settings.read(durable.read(auto))
    return Changes(
        writes,
        configuration.modes,
        {path: durable.read(path) for path in writes if path.is_file()},
        {name: (present.get(name), value) for name, value in wanted.items()},
        tuple(configuration.warnings),
    )


def back_up(instance: Installation, changes: Changes) -> Path | None:
    return destination.back_up(instance, [*changes.writes, instance.data / settings.AUTO_CONF])


def apply(instance: Installation, changes: Changes) -> list[str]:
    """Write, validate and reload; undo it on failure. Return the settings that need a restart."""

    async def change(session: PgSession) -> list[str]:
        await session.ask("SET track_activities = off")
        if await session.ask("SELECT pg_is_in_recovery()") != ("t",):
            raise AdminError("this server has been promoted meanwhile")
        async with AsyncExitStack() as undo:
            undo.push_async_callback(reload_settings, session, {})
            # New files go first, so that no `include` is left dangling by a crash.
            for path in sorted(changes.writes, key=changes.previous.__contains__):
                if (text := changes.writes[path]) is not None:
                    link = path.readlink() if path.is_symlink() else None
                    status = path.stat() if path.exists() else None
                    undo.callback(_restore, path, link or changes.previous.get(path), status)
                clone.write_file(path, text, changes.modes.get(path, clone.ANY_MODE))
            await _require_valid_rules(session, int(instance.version))
            for name, (old, new) in changes.altered.items():
                await _alter(session, name, new)
                undo.push_async_callback(_alter, session, name, old)
            instance.setting("port")  # parses all files
            await reload_settings(session, {})
            if not instance.query("SELECT true"):
                raise AdminError(
                    f"the primary's rules would lock out {instance.owner.name}, as whom quorumdog "
                    f"logs in\nmark the local rule for that user with `# {node_specific.MARK}`"
                )
            (pending,) = await session.ask(PENDING)
            undo.pop_all()
        return sorted({*json.loads(pending or "{}")} - {*requirements.RECOVERY_SETTINGS})

    return in_session(instance, change)


def _restore(path: Path, previous: Path | str | None, status: os.stat_result | None) -> None:
    if isinstance(previous, str):
        durable.write(path, previous)
        if status is not None:
            durable.set_access(path, status)
        return
    path.unlink(missing_ok=True)
    if previous is not None:
        path.symlink_to(previous)


async def _alter(session: PgSession, name: str, value: str | None) -> None:
    if "." in name:  # before version 17, the session must have seen a custom setting
        with suppress(PgRefusedError):
            await session.ask(f"SELECT set_config({literal(name)}, '', true)")
    await session.ask(node_specific.alter_statement(name, value))


async def _require_valid_rules(session: PgSession, major: int) -> None:
    queries = {"pg_hba.conf": f"SELECT {preparation.INVALID_RULE}"}
    if major >= MAPS_SINCE:
        queries["pg_ident.conf"] = INVALID_MAP
    for file, query in queries.items():
        for error in filter(None, await session.ask(query)):
            raise AdminError(f"the new {file} is invalid: {error}\ncorrect it on the primary")
