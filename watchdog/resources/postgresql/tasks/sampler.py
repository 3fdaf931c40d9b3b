"""Samples the local server for `status`, on a connection of its own so that no decision waits.

An open connection proves nothing about the next one, so it is replaced regularly and after every
reload. The settings are read only then, which keeps the other polls cheap.
"""

import asyncio
import contextlib
import json
from pathlib import Path
from typing import Any, Final

from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.client.protocol import PgProtocolError
from watchdog.resources.postgresql.client.session import PgRefusedError, PgSession
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.rules import readiness, stats, synchronous
from watchdog.resources.postgresql.rules.readiness import ServerSettings
from watchdog.resources.postgresql.tasks import start_check
from watchdog.resources.postgresql.tasks.cluster_state import ReadinessProblem

TIMEOUT_S: Final = 5.0
LOGIN_EVERY_MS: Final = 10_000
SHUTDOWN_OR_STARTUP: Final = "57P0"
"""The SQLSTATE prefix of a server that is starting or shutting down."""


class ServerSampler:
    """Queries the local server for statistics. The public attributes describe the last sample."""

    def __init__(self, data: Path, user: str) -> None:
        self._data = data
        self._user = user
        self._session: PgSession | None = None
        self._login_due_ms = 0
        self._loaded_at: str | None = None
        self.server: Postmaster | None = None
        self.failure: ReadinessProblem | None = None
        self.settings = ServerSettings()
        """Kept while the server is down, because they may be the cause."""

    async def sample(self, now_ms: int) -> dict[str, Any]:
        """Return the result of `stats.QUERY`; {} if the server does not answer."""
        self.failure = self._find()
        found: dict[str, Any] = {}
        if self.server is None or self.failure is not None:
            self.close()
            return found
        try:
            async with asyncio.timeout(TIMEOUT_S):
                loaded_at = self._loaded_at
                with contextlib.suppress(ConnectionError, PgRefusedError):  # it may have restarted
                    found = await self._query()
                if not found or self._loaded_at != loaded_at or now_ms >= self._login_due_ms:
                    self._login_due_ms = now_ms
                    await self._log_in(self.server)
                    found = await self._query()
                    self._login_due_ms = now_ms + LOGIN_EVERY_MS
        except PgRefusedError as refused:
            self.failure = readiness.login_refused(refused.code, str(refused))
            if refused.code.startswith(SHUTDOWN_OR_STARTUP):
                self.failure = readiness.NOT_ACCEPTING
        except (OSError, PgProtocolError, ValueError):
            self.failure = readiness.UNRESPONSIVE
        return found

    def _find(self) -> ReadinessProblem | None:
        try:
            self.server = postmaster.find(self._data)
        except OSError as error:
            self.server = None
            cause = f"cannot read {self._data}: {error.strerror}"
            return ReadinessProblem(
                "data_unreadable", cause, "mount or restore it, then restart quorumdog"
            )
        if self.server is None:
            return readiness.DOWN
        if self.server.is_warm_standby:
            self.settings = ServerSettings({"hot_standby": "off"})
        # A smart shutdown waits until all clients have left.
        if self.server.is_stopping or self.server.is_warm_standby:
            return readiness.NOT_ACCEPTING
        return None

    async def _query(self) -> dict[str, Any]:
        if self._session is None:
            return {}
        with contextlib.ExitStack() as undo:
            undo.callback(self.close)
            text, self._loaded_at = await self._session.ask(stats.QUERY)
            undo.pop_all()
        found: dict[str, Any] = json.loads(text or "")
        synchronous.read(found["synchronous"])  # raises ValueError here rather than in the rules
        return found

    async def _log_in(self, server: Postmaster) -> None:
        """Keep the old session if this fails, so that `status` still has its figures."""
        session = await PgSession.log_in(server, self._user)
        with contextlib.ExitStack() as undo:
            undo.callback(session.close)
            running, superuser = await session.ask(readiness.RUNNING_SETTINGS)
            found = ServerSettings(json.loads(running or "{}"), is_superuser=superuser == "on")
            if found.is_superuser:
                (text,) = await session.ask(readiness.FILE_SETTINGS)
                in_files = json.loads(text or "{}")
                problems = await start_check.problems(session, self._data, found.running, in_files)
                found = found._replace(in_files=in_files, start_problems=problems)
            self.settings = found
            undo.pop_all()
        self.close()
        self._session = session

    def close(self) -> None:
        if self._session is not None:
            self._session.close()
            self._session = None
