"""Tending: keeps the settings that every server needs. Nothing here needs a restart.

- A server that is down becomes a standby at its next start, and only quorumdog starts it.
- It keeps old WAL for the others, up to a limit.
- A standby has the `synchronous_standby_names` that it will need as a primary.
- A primary knows with which user it would receive as a standby.
"""

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from watchdog.keeper import postmaster, upstream
from watchdog.keeper.errands import Errands
from watchdog.keeper.postmaster import Postmaster
from watchdog.keeper.protocol import ProtocolError
from watchdog.keeper.rules import conninfo, synchronous
from watchdog.keeper.session import RefusedError, Session
from watchdog.log.writer import LogWriter

LOOK_S: Final = 0.25
AGAIN_S: Final = 5.0
"""Pause after a failure."""
SETTINGS_S: Final = 10.0
"""Time between two looks at the settings."""
LIMIT_S: Final = 10.0
KEPT: Final = "SELECT setting FROM pg_settings WHERE name = 'wal_keep_size'"
SLOTS: Final = """
SELECT current_setting('max_slot_wal_keep_size') = '-1'
       AND EXISTS (SELECT FROM pg_replication_slots)
       AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'logical')
"""
"""True if a slot of a lost standby would keep WAL without a limit. Slots of other programs stay."""
USER: Final = """
SELECT usename FROM pg_stat_replication
WHERE current_setting('primary_conninfo') = '' AND NOT pg_is_in_recovery() LIMIT 1
"""
UPSTREAM: Final = """
SELECT current_setting('primary_conninfo'), current_setting('synchronous_standby_names')
FROM pg_stat_wal_receiver WHERE status = 'streaming'
"""


class Tending:
    """Runs beside everything else."""

    def __init__(
        self,
        data: str,
        user: str,
        node: str,
        servers: Mapping[str, str],
        wal_keep_mib: int,
        errands: Errands,
        log: LogWriter,
    ) -> None:
        """`servers`: name and address of each node with a server."""
        self._data = Path(data)
        self._user = user
        self._node = node
        self._servers = servers
        self._wal_keep_mib = wal_keep_mib
        self._errands = errands
        self._log = log
        self._failure = ""
        self.is_paused: Callable[[], bool] = bool
        """True while an operator may restart the server, which must come back as it was."""

    async def run(self) -> None:
        """Work until cancelled."""
        adopted: int | None = None
        """The last server that was adopted; 0: it was down."""
        loop = asyncio.get_running_loop()
        due = loop.time()
        while True:
            pause_s = LOOK_S
            try:
                found = postmaster.find(self._data)
                pid = 0 if found is None else found.pid
                if pid != adopted and (pid or not self.is_paused()):
                    await self._errands.run("adopt")
                    adopted, due = pid, loop.time()
                if found is not None and loop.time() >= due:
                    due = loop.time() + SETTINGS_S
                    await self._set(found)
                self._failure = ""
            except (OSError, RefusedError, ProtocolError, ValueError) as error:
                pause_s = AGAIN_S
                if str(error) != self._failure:
                    self._log.warning("server_not_tended", why=str(error))
                self._failure = str(error)
            await asyncio.sleep(pause_s)

    async def _set(self, server: Postmaster) -> None:
        async with asyncio.timeout(LIMIT_S):
            session = await Session.log_in(server, self._user)
            try:
                await self._keep_wal(session)
                await self._copy_names(session, server)
                found = await session.ask(USER)
                if found and found[0]:
                    place = {"host": conninfo.STOPPED, "user": found[0]}
                    place["application_name"] = self._node
                    await change(session, "primary_conninfo", conninfo.write(place))
            finally:
                session.close()

    async def _keep_wal(self, session: Session) -> None:
        """A larger value of the operator stays."""
        if not self._wal_keep_mib:
            return
        value = f"{self._wal_keep_mib}MB"
        (kept,) = await session.ask(KEPT)
        if int(kept or 0) < self._wal_keep_mib:
            await change(session, "wal_keep_size", value)
        if await session.ask(SLOTS) == ("t",):
            await change(session, "max_slot_wal_keep_size", value)

    async def _copy_names(self, session: Session, server: Postmaster) -> None:
        """Take over what the operator has set on the primary, also if that is nothing."""
        found = await session.ask(UPSTREAM)
        if not found:
            return
        place, present = found[0] or "", found[1] or ""
        host = conninfo.read(place).get("host", "")
        primary = next((name for name, at in self._servers.items() if at == host), None)
        if primary is None:
            return
        names = await upstream.setting(server, place, "synchronous_standby_names")
        wanted = synchronous.turned(names, primary, self._node)
        if wanted != present:
            await change(session, "synchronous_standby_names", wanted)


async def change(session: Session, name: str, value: str) -> None:
    """Change a setting that needs no restart."""
    await session.ask(f"ALTER SYSTEM SET {name} = {conninfo.literal(value)}")
    await session.ask("SELECT pg_reload_conf()")
