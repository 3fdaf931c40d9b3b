"""Executes actions such as promote, follow and shut down on the local server, with time limits."""

import asyncio
import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import postmaster, recovery, shutdown
from watchdog.resources.postgresql.admin_requests import AdminRequests
from watchdog.resources.postgresql.client.session import PgRefusedError, PgSession
from watchdog.resources.postgresql.monitor import ServerMonitor, in_thread
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.registration import PostmasterRegistration
from watchdog.resources.postgresql.replication import Replication
from watchdog.resources.postgresql.rules import actions, synchronous
from watchdog.resources.postgresql.rules.actions import Action, DetachResult
from watchdog.resources.postgresql.rules.server import ServerState
from watchdog.resources.postgresql.shutdown import while_wanted
from watchdog.resources.postgresql.tasks.archive_probe import ArchiveProbe

SQL_ACTION_S: Final = 10.0
PROMOTE_S: Final = 25.0
"""The time limit of a promotion. It is shorter than the election's own limit."""
LEASE_POLL_MAX_S: Final = 0.05
RESTART_POLL_S: Final = 0.05
SQL_ACTION_SYNCS: Final = 25
PROMOTE_SYNCS: Final = 80
"""On a slow disk, the time limits are raised to allow for this many syncs. PostgreSQL needs five
for each ALTER SYSTEM, and more for each replication slot and for the new timeline."""


class ServerController:
    def __init__(
        self,
        data: str,
        user: str,
        replication: Replication,
        registration: PostmasterRegistration,
        admin: AdminRequests,
        archive: ArchiveProbe,
    ) -> None:
        self._archive = archive
        self._data = Path(data)
        self._user = user
        self._replication = replication
        self._registration = registration
        self._admin = admin
        self.sync_s = 0.0
        """How long the disk has recently needed for a sync; 0 if it is not slow."""
        self._progress = ""
        self._registered_pid = 0
        """The pid of the postmaster that the guardian process expects to be promoted."""

    async def poll(self) -> ServerState:
        """Poll the server after an action, without waiting for the next regular poll."""
        monitor = ServerMonitor(str(self._data), self._user, self._registration)
        found = await monitor.poll()
        monitor.close()
        return found

    @property
    def progress(self) -> str:
        """The progress of the current action, for operators; "" if there is none."""
        return self._progress or self._admin.progress

    async def allow_vips(self, epoch: int) -> None:
        """Let the guardian process add the VIPs, which it withholds during a promotion."""
        await self._registration.allow_vips(epoch)

    async def execute(self, action: Action, is_wanted: Callable[[], bool]) -> DetachResult | None:
        """Run `action` against the local server and wait for it to finish.

        `is_wanted` returns False once the action's epoch or switchover is over. Raises OSError,
        PgRefusedError, PgProtocolError, ValueError.
        """
        match action:
            case actions.ShutDown(_, drain_ms):
                try:
                    await shutdown.shut_down(
                        self._data, self._user, drain_ms / 1000, self._set_progress, is_wanted
                    )
                finally:
                    self._progress = ""
            case actions.StopServer():
                await shutdown.stop_immediately(self._data)
            case actions.RestartPrimary():
                await self._admin.run("start")
            case actions.StartPrimary(epoch):
                await self._admin.run("declare")
                await self.poll()  # registers and locks the server
                if epoch and not is_wanted():
                    await shutdown.stop_immediately(self._data)
                    raise InterruptedError("the lease ended during the start, so it was stopped")
            case actions.StartStandby(node):
                await self._admin.run("start", node)
            case actions.Rejoin(node):
                await self._admin.run("rejoin", node)
            case actions.ReleaseServer():
                await self._registration.leave((await self._running()).pid)
            case actions.RegisterPromotion(epoch):
                self._registered_pid = (await self._running()).pid
                await self._registration.register(self._registered_pid, is_primary=True)
                await self._registration.may_promote(epoch)
            case actions.AwaitLease(epoch):
                await while_wanted(self._await_lease(epoch), is_wanted)
            case actions.Promote():
                await while_wanted(self._by_sql(action, PROMOTE_S, PROMOTE_SYNCS), is_wanted)
            case actions.OverrideStandbys(is_awaited=True):
                await while_wanted(self._by_sql(action, shutdown.STOP_S), is_wanted)
            case _:
                return await self._by_sql(action, SQL_ACTION_S, SQL_ACTION_SYNCS)
        return None

    async def _running(self) -> Postmaster:
        running = await in_thread(postmaster.find, self._data)
        if running is None:
            raise ConnectionRefusedError("it does not run")
        return running

    def _set_progress(self, text: str) -> None:
        self._progress = text

    async def _await_lease(self, epoch: int) -> None:
        """Poll until the guardian allows the promotion; back off, or it kills us for flooding."""
        pause_s = recovery.POLL_S
        while not await self._registration.may_promote(epoch):
            await asyncio.sleep(pause_s)
            pause_s = min(1.25 * pause_s, LEASE_POLL_MAX_S)

    async def _by_sql(self, action: Action, limit_s: float, syncs: int = 0) -> DetachResult | None:
        """Perform `action` within `limit_s`, or `syncs` syncs if the disk is or becomes slow."""
        loop = asyncio.get_running_loop()
        start, limit_s = loop.time(), max(limit_s, syncs * self.sync_s)
        timer: asyncio.TimerHandle

        def extend_or_expire() -> None:
            nonlocal limit_s, timer
            if syncs * self.sync_s > limit_s:
                limit_s = syncs * self.sync_s
                timer = loop.call_at(start + limit_s, extend_or_expire)
            else:
                timeout.reschedule(0)

        timeout, timer = asyncio.timeout(None), loop.call_later(limit_s, extend_or_expire)
        try:
            async with timeout:
                if isinstance(action, actions.Promote | actions.Follow | actions.Fetch):
                    await self._await_archive(is_promoting=isinstance(action, actions.Promote))
                session = await PgSession.log_in(await self._running(), self._user)
                try:
                    # The postmaster is looked up after the login, so the session cannot belong to a
                    # newer postmaster.
                    return await self._perform(session, await self._running(), action)
                finally:
                    session.close()
        except TimeoutError as error:
            raise TimeoutError(str(error) or f"not done within {limit_s:g} s") from None
        finally:
            timer.cancel()

    async def _await_archive(self, *, is_promoting: bool) -> None:
        """Let replay use the archive if that responds, and otherwise free replay from it."""
        if not self._archive.was_suspended:
            return
        with contextlib.closing(
            await PgSession.log_in(await self._running(), self._user)
        ) as session:
            if not await self._archive.await_response(session, is_promoting=is_promoting):
                return
            await recovery.restart_replay(session)
        while True:
            await asyncio.sleep(RESTART_POLL_S)
            server = await self._running()
            with contextlib.suppress(PgRefusedError, ConnectionError):
                (await PgSession.log_in(server, self._user)).close()
                return

    async def _perform(
        self, session: PgSession, server: Postmaster, action: Action
    ) -> DetachResult | None:
        match action:
            case actions.Detach():
                await self._archive.suspend(session, server)
                await self._replication.disconnect(session, server)
                await session.ask(recovery.TERMINATE_SLOT_SYNC)
                at = await recovery.final_position(session, self._data)
                names = synchronous.read(at.policy.names)
                return DetachResult(at.system, at.timeline, at.position, names, at.is_end_known)
            case actions.Follow(node):
                await self._replication.follow(session, server, node)
            case actions.Fetch(node, position):
                await self._replication.follow(session, server, node)
                await recovery.wait_for_wal(session, self._data, position, self.sync_s)
            case actions.TerminateQueries():
                await session.ask(recovery.TERMINATE_CONFLICTS)
            case actions.ResumeReplay():
                await session.ask("SELECT pg_wal_replay_resume()")
            case actions.SetApplyDelay(value):
                await self._replication.set_apply_delay(session, value)
            case actions.OverrideStandbys(names, is_awaited):
                await self._replication.override_standbys(session, names)
                if is_awaited:
                    # Commits obey a flag in shared memory, which only the checkpointer updates.
                    await session.ask("CHECKPOINT")
            case actions.Promote(names=wanted):
                await self._promote(session, server, wanted)
        return None

    async def _promote(self, session: PgSession, server: Postmaster, names: str | None) -> None:
        if self._registered_pid not in (0, server.pid):
            raise ConnectionResetError("the server was restarted during the promotion")
        await self._registration.register(server.pid, is_primary=True)
        if names is not None and (names,) != await session.ask("SHOW synchronous_standby_names"):
            await self._replication.configure(session, {"synchronous_standby_names": names})
        await self._replication.prepare_promotion(session)
        await recovery.promote(session)
