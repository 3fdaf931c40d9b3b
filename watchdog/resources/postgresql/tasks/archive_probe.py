"""Regularly times `restore_command`, and re-enables it if it was suspended and responds again.

The server runs the command, so it has the environment that it would have in a failover.
"""

import asyncio
import contextlib
import shlex
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import alter_system, postmaster
from watchdog.resources.postgresql.client.session import PG_ERRORS, PgSession
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.replication import Replication
from watchdog.resources.postgresql.rules import archive
from watchdog.resources.postgresql.rules.conninfo import literal

POLL_S: Final = 2.0
INTERVAL_S: Final = 60.0
LIMIT_S: Final = 30.0
FAILURES_MIN: Final = 2
TARGET: Final = "pgsql_tmp.quorumdog-probe"
"""The probe's output file in the data directory. Backups skip names with this prefix."""
COMMAND: Final = f"""
SELECT coalesce(
         nullif(current_setting('restore_command'), '{archive.SUSPENDED}'),
         (SELECT setting FROM pg_file_settings
          WHERE lower(name) = 'restore_command' AND setting <> '{archive.SUSPENDED}'
          ORDER BY seqno DESC LIMIT 1)),
       current_setting('restore_command') = '{archive.SUSPENDED}',
       pg_try_advisory_lock(hashtextextended('quorumdog archive probe', 0))
"""  # noqa: S608 only a constant is inserted
"""The lock keeps calls that cannot be killed from using up the server's connections."""


class ArchiveProbe:
    def __init__(self, data: str, user: str, replication: Replication) -> None:
        self._data = Path(data)
        self._user = user
        self._replication = replication
        self._failures = 0

    async def run(self) -> None:
        """Probe at intervals and after each start of the server, until cancelled."""
        loop, state = asyncio.get_running_loop(), self._replication.state
        probed, due = None, 0.0
        while True:
            await asyncio.sleep(POLL_S)
            # Other tasks report an unreachable server.
            with contextlib.suppress(*PG_ERRORS):
                server = postmaster.find(self._data)
                is_due = server != probed or self._failures or loop.time() >= due
                if server and not server.is_stopping and state.primary and is_due:
                    await self.probe(server)
                    probed, due = server, loop.time() + INTERVAL_S

    async def probe(self, server: Postmaster) -> None:
        """Time `restore_command` once, and re-enable it if it responds.

        Raises OSError, PgRefusedError, PgProtocolError, ValueError.
        """
        async with asyncio.timeout(LIMIT_S):
            with contextlib.closing(await PgSession.log_in(server, self._user)) as session:
                command, suspended, is_alone = await session.ask(COMMAND)
                took_s = await _time(session, command) if is_alone == "t" else archive.HUNG_S
                self._failures = self._failures + 1 if took_s > archive.SLOW_S else 0
                problems = [archive.UNRESPONSIVE] * (self._failures >= FAILURES_MIN)
                self._replication.state.set_problems("archive", problems)
                if suspended == "t" and took_s < archive.HUNG_S:
                    async with self._replication.locked(session):
                        await alter_system.rewrite(
                            session, lambda text: archive.with_suspension(text, is_suspended=False)
                        )


async def _time(session: PgSession, command: str | None) -> float:
    if not command:
        return 0.0
    call = shlex.quote(archive.expand_command(command, {"f": archive.ABSENT_FILE, "p": TARGET}))
    # A status above 125 stops the server, so it counts as a hang. A failing COPY would log `call`.
    program = (
        f"(PATH=$PATH:/usr/bin:/bin; timeout -s KILL {archive.HUNG_S:g} sh -c {call}; "
        f"[ $? -le 125 ] || sleep {archive.HUNG_S:g}; rm -f {TARGET}) >/dev/null 2>&1"
    )
    loop = asyncio.get_running_loop()
    start = loop.time()
    await session.ask(f"COPY (SELECT 1 WHERE false) TO PROGRAM {literal(program)}")
    return loop.time() - start
