"""Changes settings of the running server, without letting a secret appear in its log.

Under systemd the data directory is read-only for the keeper, so the server writes all files.
"""

import asyncio
import base64
import posixpath
import shlex
from collections.abc import Callable, Mapping
from typing import Final

from watchdog.resources.postgresql.client.session import PgSession
from watchdog.resources.postgresql.rules import conninfo, settings, topology
from watchdog.resources.postgresql.rules.conninfo import literal

AUTO_CONF: Final = "postgresql.auto.conf"
RELOAD_S: Final = 5.0
POLL_S: Final = 0.002
VERBATIM: Final = ("primary_conninfo", "primary_slot_name", "synchronous_standby_names")
"""Settings that the server shows as they were written."""
LOG_LEVEL: Final = "log_min_messages"
SAVED_LOG_LEVEL: Final = "quorumdog.log_min_messages"
PRIVATE: Final = f"""
SET track_activities = off;
SELECT current_setting('allow_alter_system', true), current_setting('data_directory'),
       set_config('{topology.SETTING}', '', true)
"""
"""Before version 17, ALTER SYSTEM accepts a custom setting only if the session has seen it."""


async def apply(session: PgSession, values: Mapping[str, str | None]) -> None:
    """Change server settings durably and wait until they are reloaded. None removes a setting.

    Raises OSError, PgRefusedError, PgProtocolError, ValueError.
    """
    is_allowed, data, _ = await session.ask(PRIVATE)
    values = dict(values)
    public, passfile = conninfo.split_password(values.get("primary_conninfo") or "", data or "")
    if passfile:
        await write_file(session, conninfo.PASSFILE, passfile)
        values["primary_conninfo"] = public
    options = conninfo.read(public)
    if any(options.get(key) for key in conninfo.SECRETS):
        await _apply_unlogged(session, values)
        return
    if is_allowed == "off":
        await _edit(session, values)
    else:
        for name, value in values.items():
            text = "DEFAULT" if value is None else literal(value)
            await session.ask(f"ALTER SYSTEM SET {name} = {text}")
    await reload(session, values)


async def _apply_unlogged(session: PgSession, values: Mapping[str, str | None]) -> None:
    """Apply settings that contain a secret, without the server logging their new values.

    This is needed for `sslpassword`, which cannot be moved to a password file. For one reload,
    `log_min_messages = fatal` is written ahead of the settings. The server applies the lines in
    order, so its "parameter changed" messages are suppressed.
    """
    present = await stored_values(session)
    saved = present.get(SAVED_LOG_LEVEL, present.get(LOG_LEVEL, ""))
    await _edit(session, {LOG_LEVEL: "fatal", SAVED_LOG_LEVEL: saved, **values})
    await reload(session, values)
    await restore_log_level(session)


async def restore_log_level(session: PgSession) -> None:
    """Restore `log_min_messages` if it was raised to hide a secret, even by an earlier process."""
    saved = (await stored_values(session)).get(SAVED_LOG_LEVEL)
    if saved is not None:
        await session.ask(PRIVATE)
        await _edit(session, {LOG_LEVEL: saved or None, SAVED_LOG_LEVEL: None})
        await reload(session, {})


async def rewrite(
    session: PgSession, edit: Callable[[str], str], *, always_reloads: bool = False
) -> None:
    """Edit `postgresql.auto.conf`, and reload the configuration if the text has changed."""
    await session.ask(PRIVATE)
    before = await _auto_conf(session)
    if edit(before) != before:
        await write_file(session, AUTO_CONF, edit(before))
    if edit(before) != before or always_reloads:
        await reload(session, {})


async def stored_values(session: PgSession) -> dict[str, str]:
    return settings.read(await _auto_conf(session))


async def _auto_conf(session: PgSession) -> str:
    contents = f"pg_read_binary_file('{AUTO_CONF}', 0, 1048576, true)"
    (encoded,) = await session.ask(f"SELECT encode({contents}, 'base64')")
    return base64.b64decode(encoded or "").decode(errors="surrogateescape")


async def _edit(session: PgSession, values: Mapping[str, str | None]) -> None:
    """Edit `postgresql.auto.conf` directly, which works even with `allow_alter_system = off`."""
    await write_file(session, AUTO_CONF, settings.changed(await _auto_conf(session), values))


async def write_file(session: PgSession, name: str, text: str) -> None:
    """Replace a file atomically and durably. A relative `name` is in the data directory."""
    contents = text.encode(errors="surrogateescape")
    file, new, parent = map(shlex.quote, (name, f"{name}.new", posixpath.dirname(name) or "."))
    model = file if posixpath.isabs(name) else "PG_VERSION"
    # A backup tool with group access must be able to read the configuration.
    mode = "600" if name == conninfo.PASSFILE else f"$(stat -c %a {model})"
    program = (
        f"PATH=$PATH:/usr/bin:/bin; umask 077; base64 -d >{new} && "
        f"[ $(wc -c <{new}) = {len(contents)} ] && chmod {mode} {new} && "
        f"sync {new} && mv {new} {file} && sync {parent}"
    ).replace("'", "''")
    await session.ask(
        f"COPY (SELECT '{base64.b64encode(contents).decode()}') TO PROGRAM '{program}'"
    )


async def reload(session: PgSession, values: Mapping[str, str | None]) -> None:
    loaded_at = "extract(epoch FROM pg_conf_load_time())::text"
    before, _ = await session.ask(f"SELECT {loaded_at}, pg_reload_conf()")
    conditions = [f"{loaded_at} <> '{before}'"] + [
        f"current_setting('{name}') = {literal(value)}"
        for name, value in values.items()
        if name in VERBATIM and value is not None
    ]
    loop = asyncio.get_running_loop()
    start = loop.time()
    while await session.ask(f"SELECT {' AND '.join(conditions)}") != ("t",):
        if loop.time() > start + RELOAD_S:
            raise ValueError(
                f"the server has not loaded {', '.join(values) or 'its configuration'}; look for "
                "errors in pg_file_settings, and for the setting on the server's command line"
            )
        await asyncio.sleep(max(POLL_S, (loop.time() - start) / 4))
