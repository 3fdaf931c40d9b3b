"""Maintains the settings that every server needs. None of them requires a restart.

- A stopped server starts as a standby, and only quorumdog starts it.
- The server keeps old WAL and replication slots for the other members, up to a limit.
- A primary has the replication user that it would need as a standby, and no recovery target.
"""

import asyncio
import contextlib
import os
from functools import partial
from pathlib import Path
from typing import Final

from watchdog.log.writer import LogWriter
from watchdog.resources.postgresql import (
    alter_system,
    files,
    postmaster,
    standby_signal,
    start_lock,
)
from watchdog.resources.postgresql.admin_requests import AdminRequests
from watchdog.resources.postgresql.client.session import PG_ERRORS, PgSession
from watchdog.resources.postgresql.monitor import in_thread
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.replication import Replication
from watchdog.resources.postgresql.rules import conninfo, requirements, settings
from watchdog.resources.postgresql.rules.local_state import SHARED_FILES, LocalState
from watchdog.resources.postgresql.tasks.cluster_state import ReadinessProblem
from watchdog.resources.postgresql.tasks.member_admission import MemberAdmission
from watchdog.resources.postgresql.tasks.slot_maintainer import SlotMaintainer

POLL_S: Final = 0.25
RETRY_S: Final = 5.0
SETTINGS_S: Final = 5.0
"""The time between two passes over settings and slots, if nothing changes in the cluster."""
UNSETTLED_S: Final = 1.0
"""The time between passes while the server is starting or a standby is not streaming."""
LIMIT_S: Final = 10.0
LIMIT_SYNCS: Final = 15
KEPT: Final = "SELECT setting FROM pg_settings WHERE name = 'wal_keep_size'"
USER: Final = "SELECT usename FROM pg_stat_replication WHERE state = 'streaming' LIMIT 1"


class SettingsReconciler:
    """A background task that controls how the server starts, and maintains settings and slots."""

    def __init__(
        self,
        data: str,
        user: str,
        replication: Replication,
        wal_keep_mib: int,
        admin: AdminRequests,
        log: LogWriter,
        members: MemberAdmission | None = None,
    ) -> None:
        self._members = members
        self._data = Path(data)
        self._user = user
        self._replication = replication
        self._state = replication.state
        self._slots = SlotMaintainer(replication, is_bounded=wal_keep_mib > 0)
        self._wal_keep_mib = wal_keep_mib
        self._admin = admin
        self._log = log
        self._failures: dict[str, str] = {}

    async def run(self) -> None:
        """Control the server's starts and maintain its slots, concurrently, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._adopt())
            group.create_task(self._maintain())

    def _failed(self, task: str, error: Exception) -> None:
        if str(error) != self._failures.get(task):
            self._log.warning("server_not_tended", why=str(error))
        self._failures[task] = str(error)

    async def _adopt(self) -> None:
        adopted: tuple[int, str] | None = None
        """The last postmaster that was adopted, or 0, and the label of its exclusive backup."""
        streamed = 0
        """The last postmaster that was seen streaming."""
        was_primary = True  # the previous keeper process may have unlocked it for a restart
        while True:
            pause_s = POLL_S
            try:
                found = await in_thread(postmaster.find, self._data)
                pid = 0 if found is None else found.pid
                present = (
                    pid,
                    await in_thread(files.backup_label_id, self._data) if pid else "",
                )
                if pid != streamed and self._replication.info.is_streaming:
                    streamed = pid
                    if await in_thread(files.unarchived_wal, self._data):
                        adopted = None  # the "adopt" job archives a streaming standby's WAL
                if pid:
                    was_primary = not (self._data / standby_signal.FILE).exists()
                # An operator may be working on a stopped server during a pause.
                is_exempt = self._state.restart_epoch or (
                    self._state.is_paused and not (was_primary or start_lock.is_locked(self._data))
                )
                is_due = present != adopted and not self._state.is_unprepared
                if is_due and (pid or not (is_exempt or self._state.is_held)):
                    await self._admin.run("adopt")
                    adopted = present
                self._failures.pop("adopt", None)
            except PG_ERRORS as error:
                pause_s = RETRY_S
                self._failed("adopt", error)
            await asyncio.sleep(pause_s)

    async def _maintain(self) -> None:
        loop, replication = asyncio.get_running_loop(), self._replication
        seen: object = None
        due = 0.0
        while True:
            found = None
            with contextlib.suppress(OSError):  # `_adopt` logs the error
                found = await in_thread(postmaster.find, self._data)
            inputs = found, self._state.primary, replication.peers, dict(replication.servers)
            if found is None or found.is_stopping or self._state.is_unprepared:
                down = replication.info._replace(is_up=False, is_streaming=False, free_slots=())
                replication.publish(down)
                self._state.set_problems("slots", ())
            elif inputs != seen or loop.time() >= due:
                await self.tend(found)
                is_settled = replication.info.is_streaming or inputs[1] == replication.node
                is_settled &= self._members is None or self._members.is_settled
                seen, due = inputs, loop.time() + (SETTINGS_S if is_settled else UNSETTLED_S)
            await asyncio.sleep(POLL_S)

    async def tend(self, server: Postmaster) -> None:
        session = None
        try:
            async with asyncio.timeout(max(LIMIT_S, LIMIT_SYNCS * self._state.sync_s)):
                session = await PgSession.log_in(server, self._user)
                with contextlib.closing(session):
                    async with self._replication.locked(session) as local:
                        await alter_system.restore_log_level(session)
                        await self._keep_wal(session, local)
                        await self._inherit_login(session, local)
                        await self._forget_recovery_target(session, local)
                    await self._slots.maintain(session)
                    if self._members is not None:
                        await self._members.maintain(session)
            self._failures.pop("settings", None)
        except PG_ERRORS as error:
            if session is None:
                return  # the server is starting, or its refusal is reported already
            if "settings" in self._failures:
                cause = f"cannot maintain replication settings and slots: {str(error) or 'timeout'}"
                problem = ReadinessProblem("settings_not_stored", cause, "see the server log")
                self._state.set_problems("slots", [problem])
            self._failed("settings", error)

    async def _keep_wal(self, session: PgSession, local: LocalState) -> None:
        """Raise the server's `wal_keep_size` to at least quorumdog's `wal_keep_mib` option."""
        value = f"{self._wal_keep_mib}MB"
        if not local.stored.is_limit_checked:
            # Version 0.2.0 wrote this pair. The limit also invalidates the slots of other programs.
            present = await alter_system.stored_values(session)
            if present.get("wal_keep_size") == present.get("max_slot_wal_keep_size") == value:
                await alter_system.apply(session, {"max_slot_wal_keep_size": None})
            wanted = local.storing(local.stored._replace(is_limit_checked=True))
            await self._replication.change(session, local, wanted)
        (kept,) = await session.ask(KEPT)
        if int(kept or 0) < self._wal_keep_mib:
            await alter_system.apply(session, {"wal_keep_size": value})

    async def _forget_recovery_target(self, session: PgSession, local: LocalState) -> None:
        """Remove the target of a finished recovery, which clones of this primary would inherit."""
        if not local.is_standby and self._state.primary == local.node:
            present = await alter_system.stored_values(session)
            if left := dict.fromkeys(present.keys() & requirements.RECOVERY_SETTINGS):
                await alter_system.rewrite(session, partial(settings.changed, values=left))

    async def _inherit_login(self, session: PgSession, local: LocalState) -> None:
        """Give a primary the `primary_conninfo` user and TLS options of a standby, if unset."""
        present = conninfo.read(local.conninfo) or {"host": conninfo.STOPPED}
        is_ours = present.get("host") == conninfo.STOPPED
        if local.is_standby or not is_ours or present.keys() - {"host", "user", "application_name"}:
            return
        standbys = (info for info in self._replication.peers.values() if info.is_streaming)
        options = {
            key: value
            for key, value in next(standbys, self._replication.info).options.items()
            if key not in SHARED_FILES
            or value == "system"
            or os.access(self._data / value, os.F_OK)
        }
        if not options and "user" not in present and (row := await session.ask(USER)):
            options = {"user": row[0] or ""}
        if present | options != present:
            wanted = conninfo.write(present | options)
            await alter_system.apply(session, {"primary_conninfo": wanted})
