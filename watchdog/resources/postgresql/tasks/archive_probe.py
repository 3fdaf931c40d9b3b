"""Regularly times `restore_command`, suspends it in a failover, and re-enables it if it responds.

The server runs the command, so it has the environment that it would have in a failover.
"""

import asyncio
import contextlib
import shlex
from functools import partial
from pathlib import Path
from typing import Final

from watchdog.log.writer import LogWriter
from watchdog.resources.postgresql import alter_system, postmaster, recovery
from watchdog.resources.postgresql.client.session import PG_ERRORS, PgSession
from watchdog.resources.postgresql.monitor import in_thread
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.replication import Replication
from watchdog.resources.postgresql.rules import archive
from watchdog.resources.postgresql.rules.conninfo import literal

POLL_S: Final = 2.0
INTERVAL_S: Final = 60.0
LIMIT_S: Final = 30.0
LIMIT_SYNCS: Final = 10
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
UNLOCK: Final = "SELECT pg_advisory_unlock_all()"
SETTING: Final = "SHOW restore_command"
RELOADS_SINCE: Final = 14
"""Older versions read `restore_command` only at their start."""
URGENT_POLL_S: Final = 0.02
CALLS_PER_SYNC: Final = 0.25
"""Time limits are counted in syncs. This converts them into calls of a slow archive."""


class ArchiveProbe:
    def __init__(self, data: str, user: str, replication: Replication, log: LogWriter) -> None:
        self._log = log
        self._data = Path(data)
        self._user = user
        self._replication = replication
        self._state = replication.state
        self._failures = 0
        self._usual_s: dict[str | None, float] = {}
        """The command that has last responded, and how long it took."""
        self._command: str | None = None
        """The command that was last probed or suspended."""
        self._suspended_at: float | None = None
        """When a failover suspended the command; None once the archive has responded."""
        self.was_suspended = False
        """`await_response` is needed before a promotion."""
        self._is_due = asyncio.Event()

    async def run(self) -> None:
        """Probe at intervals, in a failover, and for each new server or command."""
        loop, state = asyncio.get_running_loop(), self._state
        probed, due = None, 0.0
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await self._is_due.wait()
            is_urgent = self._is_due.is_set() or self._suspended_at is not None
            self._is_due.clear()
            self.was_suspended &= is_urgent or state.primary is None
            # Other tasks report an unreachable server.
            with contextlib.suppress(*PG_ERRORS):
                server = await in_thread(postmaster.find, self._data)
                subject = server, state.restore_command
                is_due = subject != probed or self._failures or loop.time() >= due
                if server and not server.is_stopping and (is_urgent or (state.primary and is_due)):
                    probed = None
                    await self.probe(server)
                    probed, due = subject, loop.time() + INTERVAL_S

    async def probe(self, server: Postmaster) -> None:
        """Time `restore_command` once, and re-enable it if it responds.

        Raises OSError, PgRefusedError, PgProtocolError, ValueError.
        """
        async with asyncio.timeout(LIMIT_S + LIMIT_SYNCS * self._state.sync_s):
            with contextlib.closing(await PgSession.log_in(server, self._user)) as session:
                command, suspended, is_alone = await session.ask(COMMAND)
                self._command, suspended_at = command, self._suspended_at
                took_s = await _time(session, command) if is_alone == "t" else archive.HUNG_S
                await session.ask(UNLOCK)
                self._failures = self._failures + 1 if took_s > archive.SLOW_S else 0
                problems = [archive.UNRESPONSIVE] * (self._failures >= FAILURES_MIN)
                self._state.set_problems("archive", problems)
                # A call that began before a failover proves nothing about the archive since then.
                if took_s >= archive.HUNG_S or (suspended_at is None and self._suspended_at):
                    return
                self._usual_s, self._suspended_at = {command: took_s}, None
                self._state.archive_sync_ms = int(1000 * CALLS_PER_SYNC * took_s)
                if suspended == "t":
                    await self._set(session, is_suspended=False)

    async def suspend(self, session: PgSession, server: Postmaster) -> None:
        """Keep the standby from calling the archive until a probe has shown that it responds."""
        (command,) = await session.ask(SETTING)
        if not command or server.version < RELOADS_SINCE:
            return
        if command != archive.SUSPENDED:
            self._command = command
            await self._set(session, is_suspended=True)
        now = asyncio.get_running_loop().time()
        if self._suspended_at is None or now - self._suspended_at > archive.HUNG_S:
            self._suspended_at = now
        self.was_suspended = True
        self._is_due.set()

    async def await_response(self, session: PgSession, *, is_promoting: bool) -> bool:
        """Wait for the outcome of `suspend`. Return True if the server is stuck in an older call.

        If the archive responds, a promotion that follows replays all WAL that it has.
        """
        calls = await recovery.restore_calls(session)
        if not (calls or is_promoting):
            return False
        is_stuck = False
        if not await self._responds():
            is_stuck = bool(calls & await recovery.restore_calls(session))
        elif is_promoting:
            await self._set(session, is_suspended=False)
            await recovery.wait_for_reload(session, self._data)
        return is_stuck

    async def _responds(self) -> bool:
        state, loop = self._state, asyncio.get_running_loop()
        may_lack_wal = not 0 < state.reached <= state.flushed
        limit_s = archive.response_timeout_s(
            self._usual_s.get(self._command), may_lack_wal=may_lack_wal
        )
        while self._suspended_at is not None:
            if loop.time() > self._suspended_at + limit_s:
                why = f"restore_command did not respond within {limit_s:.1f} s"
                self._log.warning("archive_skipped", why=why)
                return False
            await asyncio.sleep(URGENT_POLL_S)
        return True

    async def _set(self, session: PgSession, *, is_suspended: bool) -> None:
        edit = partial(archive.with_suspension, is_suspended=is_suspended)
        async with self._replication.locked(session):
            await alter_system.rewrite(session, edit, always_reloads=True)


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
