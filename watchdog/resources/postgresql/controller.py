"""Executes actions such as promote, follow and shut down on the local server, with time limits.

A clean shutdown interrupts clients as briefly as possible. The checkpoint and the wait for open
write transactions come first, while clients keep working. Only then is a fast shutdown requested,
which completes when the standbys have received all WAL.

On a standby, the actions stop the WAL receiver, wait for WAL, or promote the server. PostgreSQL
reports none of these changes as an event, so each is polled. The time limits grow if the disk is
slow, and are then measured in *syncs*: the time that one fsync has recently taken.

Recovery also reads the WAL archive, which may have died with the primary. `ArchiveProbe` regularly
times `restore_command`, suspends it in a failover, and enables it again if it responds. The server
runs the command, so it has the environment that it would have in a failover. Skipping the archive
can lose WAL, so only a call that does not return justifies it. A probe that cannot make its call
proves nothing, because any client can cause that, for example by using up the connections.
"""

import asyncio
import contextlib
import os
import shlex
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

from watchdog.log.writer import LogWriter
from watchdog.resources.postgresql import files, markers, postmaster
from watchdog.resources.postgresql.monitor import IS_CONFLICT, ServerMonitor, in_thread, query_state
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.registration import AdminRequests, PostmasterRegistration
from watchdog.resources.postgresql.replication import Replication
from watchdog.resources.postgresql.rules import actions, synchronous, wal
from watchdog.resources.postgresql.rules.actions import Action, DetachResult
from watchdog.resources.postgresql.rules.conninfo import literal
from watchdog.resources.postgresql.rules.server import ReplayState, ServerRole, ServerState
from watchdog.resources.postgresql.rules.wal import SHUT_DOWN, ControlData
from watchdog.resources.postgresql.session import (
    PG_ERRORS,
    PgRefusedError,
    PgSession,
    rewrite_auto_conf,
)
from watchdog.system import procfs

RECOVERY_POLL_S: Final = 0.005
ARCHIVE_EVERY_S: Final = 1.0
HANGS_IN_ARCHIVE: Final = "it hangs in restore_command, and is restarted without the archive"
TERMINATE_EVERY_S: Final = 0.05
"""How often a promotion looks for sessions that hold it up. Searching more often would compete with
the promotion for CPU time."""
REPLAY_S: Final = 1.0
"""How long to wait for a restarted standby to find the end of its WAL before a failover."""
STALL_S: Final = 3.0
"""How long a transfer between two standbys may make no progress."""
STALL_SYNCS: Final = 8
"""On a slow disk, STALL_S is raised to this many syncs. A new WAL segment takes several."""
RECEIVER: Final = "SELECT pid FROM pg_stat_wal_receiver"
IN_RECOVERY: Final = "SELECT pg_is_in_recovery()"
STARTUP: Final = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'"
OWN_BACKEND: Final = "SELECT pg_backend_pid(), current_setting('restart_after_crash')"
TERMINATE_SLOT_SYNC: Final = """
SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
WHERE backend_type = 'slotsync worker'
   OR (backend_type = 'client backend' AND lower(wait_event) LIKE 'libpqwalreceiver%')
"""
"""SQL: terminates the slot synchronization worker, and sessions in `pg_sync_replication_slots()`. A
promotion waits for them. While they wait for a dead primary, they ignore a reload, and in some
releases also the promotion."""
TERMINATE_CONFLICTS: Final = f"""
SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
WHERE backend_type = 'client backend' AND (xact_start IS NOT NULL OR backend_xmin IS NOT NULL)
  AND NOT (application_name LIKE 'quorumdog%' AND usename = session_user)
  AND EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'startup' AND {IS_CONFLICT})
"""  # noqa: S608 only a constant is inserted
"""SQL: terminates all open transactions if a query blocks replay. PostgreSQL does not show which
one conflicts, and a cancel request would not end one that is idle."""


async def stop_receiver(session: PgSession) -> None:
    """Terminate the WAL receiver, which flushes what it has written.

    A reload is not enough: the startup process restarts the receiver only when it needs more WAL.
    """
    while row := await session.ask(RECEIVER):
        with contextlib.suppress(ProcessLookupError):
            for number in (signal.SIGTERM, signal.SIGCONT):
                os.kill(int(row[0] or ""), number)
        await asyncio.sleep(RECOVERY_POLL_S)


async def final_position(session: PgSession, data: Path) -> ServerState:
    """Stop the WAL receiver, and return the standby's state with its last WAL position.

    `primary_conninfo` must already point to an unreachable host.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + REPLAY_S
    while True:
        await stop_receiver(session)
        server = await query_state(session, data)
        if server.role is not ServerRole.STANDBY:
            raise ValueError("the server is not a standby")
        is_replaying = server.replay in (ReplayState.IDLE, ReplayState.RUNNING)
        is_held_up = not is_replaying or loop.time() > deadline
        if not server.is_streaming and (server.is_end_known or is_held_up):
            return server
        await asyncio.sleep(RECOVERY_POLL_S)


async def wait_for_wal(session: PgSession, data: Path, position: int, sync_s: float = 0) -> None:
    """Wait until the standby has flushed `position`. Raises TimeoutError if it stalls.

    `sync_s` is the time that a slow disk needs for a sync.
    """
    stall_s = max(STALL_S, STALL_SYNCS * sync_s)
    loop = asyncio.get_running_loop()
    reached, deadline = 0, 0.0
    while reached < position:
        server = await query_state(session, data)
        if server.position > reached:
            reached, deadline = server.position, loop.time() + stall_s
        elif loop.time() > deadline:
            raise TimeoutError(f"no WAL arrived for {stall_s:g} s")
        await asyncio.sleep(RECOVERY_POLL_S)


async def restore_calls(session: PgSession) -> set[int]:
    """Return the pids of the calls of the real `restore_command` that replay is waiting for."""
    startup = [int(pid or 0) for pid in await session.ask(STARTUP)]
    children = (pid for pid in procfs.pids() if (one := procfs.stat(pid)) and one.parent in startup)
    return {
        pid
        for pid in children
        # Until its exec, a child has the title of the startup process.
        if (command := procfs.command(pid)) and not command.startswith(b"postgres: ")
        if wal.SUSPENDED_RESTORE.encode() not in command
    }


async def wait_for_reload(session: PgSession, data: Path) -> None:
    """Wait until the startup process is sure to use the re-enabled `restore_command`.

    A promotion could otherwise skip WAL that only the archive has. The startup process reloads its
    settings after each wait and each WAL record, and asks the archive once more before it promotes.
    """
    first = server = await query_state(session, data)
    while server.replay is ReplayState.RUNNING and not await restore_calls(session):
        if server.position - server.backlog > first.position - first.backlog:
            return
        await asyncio.sleep(RECOVERY_POLL_S)
        server = await query_state(session, data)


async def restart_replay(session: PgSession) -> None:
    """Make the postmaster restart its children, which ends `session` and a hung `restore_command`.

    Killing only the command would shut the server down. All WAL on disk is replayed afterwards.
    """
    pid, restarts = await session.ask(OWN_BACKEND)
    if restarts == "on":
        os.kill(int(pid or ""), signal.SIGQUIT)
        await session.ended()


async def promote(session: PgSession, archive: "ArchiveProbe") -> None:
    """Promote the standby and wait for it. A promotion overrides paused or delayed replay.

    Raises OSError if it hangs in the archive. A TimeoutError would suggest a slow disk, and so
    extend the time limit of the next standby's promotion.
    """
    if await session.ask(IN_RECOVERY) == ("t",):
        await session.ask("SELECT pg_promote(false)")
    loop, due = asyncio.get_running_loop(), 0.0
    archive_due = loop.time() + ARCHIVE_EVERY_S
    while await session.ask(IN_RECOVERY) == ("t",):
        if loop.time() >= archive_due:
            if await archive.blocks_replay(session):
                raise OSError(HANGS_IN_ARCHIVE)
            archive_due = loop.time() + ARCHIVE_EVERY_S
        if loop.time() >= due:
            await session.ask(TERMINATE_CONFLICTS)
            await session.ask(TERMINATE_SLOT_SYNC)
            due = loop.time() + TERMINATE_EVERY_S
        await asyncio.sleep(RECOVERY_POLL_S)
    # Until there is a checkpoint, `pg_rewind` does not see the new timeline here.
    await session.begin("CHECKPOINT")


# --- the WAL archive

PROBE_POLL_S: Final = 2.0
PROBE_INTERVAL_S: Final = 60.0
PROBE_LIMIT_S: Final = 30.0
PROBE_LIMIT_SYNCS: Final = 10
FAILURES_MIN: Final = 2
TARGET: Final = "pgsql_tmp.quorumdog-probe"
"""The probe's output file in the data directory. Backups skip names with this prefix."""
PROBE_NAME: Final = "quorumdog archive probe"
"""The `application_name` of a probe's session while it calls the command."""
COMMAND: Final = f"""
SELECT coalesce(
         nullif(current_setting('restore_command'), '{wal.SUSPENDED_RESTORE}'),
         (SELECT setting FROM pg_file_settings
          WHERE lower(name) = 'restore_command' AND setting <> '{wal.SUSPENDED_RESTORE}'
          ORDER BY seqno DESC LIMIT 1)),
       current_setting('restore_command') = '{wal.SUSPENDED_RESTORE}',
       NOT EXISTS (SELECT FROM pg_stat_activity
                   WHERE application_name = '{PROBE_NAME}' AND usename = session_user)
"""  # noqa: S608 only constants are inserted
"""SQL: the configured `restore_command`, whether it is suspended, and whether no other probe is
running. Probes that cannot be killed would otherwise use up the server's connections. Any role can
take a name or an advisory lock, so only the sessions of the keeper's own role count."""
SETTING: Final = "SHOW restore_command"
RELOADS_SINCE: Final = 14
"""The first PostgreSQL version in which a reload changes `restore_command`."""
URGENT_POLL_S: Final = 0.02
CALLS_PER_SYNC: Final = 0.25
"""The fraction of the WAL archive's response time that is added to the measured fsync time. A slow
archive thereby extends the time limits of a failover, as a slow disk does."""


class ArchiveProbe:
    def __init__(self, data: str, user: str, replication: Replication, log: LogWriter) -> None:
        self._log = log
        self._data = Path(data)
        self._user = user
        self._replication = replication
        self._state = replication.state
        self._failures = 0
        self._usual_s: dict[str | None, float] = {}
        """Maps the `restore_command` that last responded to its response time in seconds."""
        self._command: str | None = None
        """The `restore_command` that was last probed or suspended."""
        self._suspended_at: float | None = None
        """When a failover suspended `restore_command`; None once the archive has responded."""
        self._called_at: float | None = None
        """Since when the probes have made or found calls, none of which has responded or failed."""
        self._error = "no reply"
        """Why the last probe failed."""
        self._skipped: tuple[float, float] | None = None
        """The `_suspended_at` and the time limit of the last wait that gave up on the archive."""
        self.was_suspended = False
        """A failover has suspended the command, so a promotion must call `await_response` first."""
        self._hung_calls: set[int] = set()
        """The pids of replay's calls that were running when the last probe began, if it hung."""
        self._is_due = asyncio.Event()

    async def run(self) -> None:
        """Test the WAL archive regularly, in a failover, and after a restart or a new command."""
        loop, state = asyncio.get_running_loop(), self._state
        probed, due = None, 0.0
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PROBE_POLL_S):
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
                    probed, due = subject, loop.time() + PROBE_INTERVAL_S

    async def probe(self, server: Postmaster) -> None:
        """Time `restore_command` once, and re-enable it if it responds.

        Raises OSError, PgRefusedError, PgProtocolError, ValueError.
        """
        try:
            await self._probe(server)
        except PG_ERRORS as error:
            if not isinstance(error, TimeoutError):  # then its call may still hang
                self._called_at, self._error = None, str(error)
            raise

    async def _probe(self, server: Postmaster) -> None:
        async with asyncio.timeout(PROBE_LIMIT_S + PROBE_LIMIT_SYNCS * self._state.sync_s):
            with contextlib.closing(await PgSession.log_in(server, self._user)) as session:
                command, suspended, is_alone = await session.ask(COMMAND)
                self._command, suspended_at = command, self._suspended_at
                calls = await restore_calls(session) if command and is_alone == "t" else set()
                fetched = await in_thread(_fetched_size, self._data)
                took_s = await self._call(session, command, is_alone=is_alone == "t")
                # The probe may only have been queued behind a call that makes progress.
                is_stalled = fetched == await in_thread(_fetched_size, self._data)
                self._hung_calls = calls if is_stalled and took_s >= wal.ARCHIVE_HUNG_S else set()
                # A call that began before a failover proves nothing about the archive since then.
                if took_s >= wal.ARCHIVE_HUNG_S or (suspended_at is None and self._suspended_at):
                    return
                self._usual_s, self._suspended_at = {command: took_s}, None
                self._state.archive_sync_ms = int(1000 * CALLS_PER_SYNC * took_s)
                if suspended == "t":
                    await self._set(session, is_suspended=False)

    async def _call(self, session: PgSession, command: str | None, *, is_alone: bool) -> float:
        """Return the archive's response time in seconds."""
        self._called_at = self._called_at or asyncio.get_running_loop().time()
        try:
            took_s = await _time_command(session, command) if is_alone else wal.ARCHIVE_HUNG_S
        except PgRefusedError:
            self._count(has_failed=True)
            raise
        self._count(has_failed=took_s > wal.ARCHIVE_SLOW_S)
        if took_s < wal.ARCHIVE_HUNG_S:
            self._called_at = None
        return took_s

    def _count(self, *, has_failed: bool) -> None:
        self._failures = self._failures + 1 if has_failed else 0
        problems = [wal.ARCHIVE_UNRESPONSIVE] * (self._failures >= FAILURES_MIN)
        self._state.set_problems("archive", problems)

    async def suspend(self, session: PgSession, server: Postmaster) -> None:
        """Keep the standby from calling the archive until a probe has shown that it responds."""
        (command,) = await session.ask(SETTING)
        if not command or server.version < RELOADS_SINCE:
            return
        if command != wal.SUSPENDED_RESTORE:
            self._command = command
            await self._set(session, is_suspended=True)
        now = asyncio.get_running_loop().time()
        if self._suspended_at is None or now - self._suspended_at > wal.ARCHIVE_HUNG_S:
            self._suspended_at = now
        self.was_suspended = True
        self._is_due.set()

    async def await_response(self, session: PgSession, *, is_promoting: bool) -> bool:
        """Wait until the WAL archive answers the probe, or the wait times out.

        Return True if replay is stuck in a call of `restore_command`. If the archive responds and
        `is_promoting` is set, the command is re-enabled, so that the promotion replays all archived
        WAL. Raises OSError if the probe cannot call the command.
        """
        calls = await restore_calls(session)
        if not (calls or is_promoting):
            return False
        is_stuck = False
        if not await self._responds():
            is_stuck = bool(calls & await restore_calls(session))
        elif is_promoting:
            await self._set(session, is_suspended=False)
            await wait_for_reload(session, self._data)
        return is_stuck

    async def blocks_replay(self, session: PgSession) -> bool:
        """Return True if replay waits for a call of `restore_command` that outlasted a hung probe.

        A long call alone proves nothing, because it may be fetching a segment over a slow link.
        """
        calls = await restore_calls(session)
        if not calls or not await in_thread(Path.exists, self._data / markers.STANDBY_SIGNAL):
            return False  # once that file is gone, the child is `recovery_end_command`
        if calls - self._hung_calls:
            self._is_due.set()
        return bool(calls & self._hung_calls)

    async def _responds(self) -> bool:
        state, loop = self._state, asyncio.get_running_loop()
        may_lack_wal = not 0 < state.reached <= state.flushed
        limit_s = wal.response_timeout_s(
            self._usual_s.get(self._command), may_lack_wal=may_lack_wal
        )
        call_due = loop.time() + wal.ARCHIVE_HUNG_S
        while self._suspended_at is not None:
            if self._skipped == (self._suspended_at, limit_s):
                return False  # `restart_replay` has since interrupted the probe, too
            if self._called_at is None:
                if loop.time() > call_due:
                    raise OSError(f"cannot test restore_command: {self._error}")
            elif loop.time() > max(self._suspended_at, self._called_at) + limit_s:
                why = f"restore_command did not respond within {limit_s:.1f} s"
                self._log.warning("archive_skipped", why=why)
                self._skipped = self._suspended_at, limit_s
                return False
            await asyncio.sleep(URGENT_POLL_S)
        return True

    async def _set(self, session: PgSession, *, is_suspended: bool) -> None:
        edit = partial(wal.with_suspension, is_suspended=is_suspended)
        async with self._replication.locked(session):
            await rewrite_auto_conf(session, edit, always_reloads=True)


def _fetched_size(data: Path) -> int:
    """Return how much of a WAL segment `restore_command` has written for replay."""
    try:
        return (data / "pg_wal/RECOVERYXLOG").stat().st_size
    except FileNotFoundError:
        return 0


async def _time_command(session: PgSession, command: str | None) -> float:
    if not command:
        return 0.0
    call = shlex.quote(wal.expand_command(command, {"f": wal.ABSENT_FILE, "p": TARGET}))
    # A status above 125 stops the server, so it counts as a hang: the program then waits for the
    # `sleep`. It must not fail instead, because a failing COPY would log `call`.
    limit = f"{wal.ARCHIVE_HUNG_S:g}"
    program = (
        f"(PATH=$PATH:/usr/bin:/bin; sleep {limit} & timeout -s KILL {limit} sh -c {call}; "
        f"[ $? -gt 125 ] || kill -s KILL $!; wait; rm -f {TARGET}) >/dev/null 2>&1"
    )
    loop = asyncio.get_running_loop()
    start = loop.time()
    await session.ask(
        f"SET LOCAL application_name = '{PROBE_NAME}'; "
        f"COPY (SELECT 1 WHERE false) TO PROGRAM {literal(program)}"
    )
    return loop.time() - start


# --- stopping the server

WRITERS: Final = """
SELECT count(*), coalesce(max(extract(epoch FROM clock_timestamp() - xact_start)) * 1000, 0)::bigint
FROM pg_stat_activity
WHERE backend_xid IS NOT NULL AND backend_type = 'client backend' AND pid <> pg_backend_pid()
"""
"""SQL: the number of open write transactions, and the age of the oldest in milliseconds."""
LOGICAL_SENDERS: Final = """
SELECT string_agg(pid::text, ' ')
FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid WHERE slot_type = 'logical'
"""
LOGICAL_S: Final = 1.0
"""How long logical replication may hold up the shutdown checkpoint, which waits for its clients."""
SHORT_S: Final = 0.1
"""How long a shutdown waits for a moment without any write transaction. A busy server never has
such a moment, so after this time only transactions that were open at the beginning are awaited."""
POLL_S: Final = 0.01
LATE_CHECKPOINT_S: Final = 5.0
"""If open transactions delay the shutdown for longer than this, a second checkpoint is run."""
LINGER_S: Final = 10.0
"""How long the server waits for standbys and its archive after the shutdown checkpoint. A standby
that was cut off would hold it for a minute (`wal_sender_timeout`)."""
STOP_S: Final = 300.0
"""The time limit of a clean shutdown, after which the server is stopped in immediate mode."""
IMMEDIATE_S: Final = 7.0
"""How long an immediate shutdown may take before SIGKILL follows. The postmaster itself kills its
remaining children after 5 s."""


WANTED_POLL_S: Final = 0.02
Result = TypeVar("Result")


async def shut_down(
    data: Path,
    user: str,
    drain_s: float,
    on_progress: Callable[[str], None],
    is_wanted: Callable[[], bool],
) -> ControlData:
    """Shut the primary down and return its final control data.

    Raises OSError, ValueError, PgRefusedError, PgProtocolError.
    """
    files.control_of(data)  # fail on an unreadable pg_control before stopping anything
    running = await in_thread(postmaster.find, data)
    if running is not None:
        senders: list[int] = []
        if not running.is_stopping:
            senders = await while_wanted(_prepare(running, user, drain_s, on_progress), is_wanted)
        await _stop(running, data, senders, on_progress)
    found = files.control_of(data)
    if found.state != SHUT_DOWN:
        raise OSError("the server exited without writing its shutdown checkpoint")
    return found


async def _prepare(
    server: Postmaster, user: str, drain_s: float, on_progress: Callable[[str], None]
) -> list[int]:
    """Run CHECKPOINT and wait for open write transactions. Return the logical WAL senders' pids."""
    with contextlib.closing(await PgSession.log_in(server, user)) as session:
        on_progress("it writes a checkpoint")
        await session.ask("CHECKPOINT")
        on_progress("it waits for open write transactions")
        if await _drain(session, drain_s) > LATE_CHECKPOINT_S:
            await session.ask("CHECKPOINT")
        (pids,) = await session.ask(LOGICAL_SENDERS)
        return [int(pid) for pid in (pids or "").split()]


async def _drain(session: PgSession, limit_s: float) -> float:
    """Wait until the transactions that are open now have ended. Return the time in seconds."""
    loop = asyncio.get_running_loop()
    start = loop.time()
    while True:
        count, age_ms = await session.ask(WRITERS)
        passed = loop.time() - start
        is_young = passed > SHORT_S and int(age_ms or 0) < passed * 1000
        if count == "0" or is_young or passed >= limit_s:
            return passed
        await asyncio.sleep(POLL_S)


async def _stop(
    server: Postmaster, data: Path, senders: list[int], on_progress: Callable[[str], None]
) -> None:
    """Request a fast shutdown and wait for the postmaster to exit. Raises TimeoutError."""
    with suppress(ProcessLookupError):
        os.kill(server.pid, signal.SIGINT)
    loop = asyncio.get_running_loop()
    start, written = loop.time(), 0.0
    while await in_thread(postmaster.find, data) is not None:
        passed = loop.time() - start
        on_progress(f"it has been shutting down for {passed:.0f} s")
        while senders and passed > LOGICAL_S:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(senders.pop(), signal.SIGTERM)
        if not written and files.control_of(data).state == SHUT_DOWN:
            written = loop.time()
        if written and loop.time() - written > LINGER_S:
            # The shutdown checkpoint is written, so an immediate shutdown loses nothing.
            with suppress(ProcessLookupError):
                os.kill(server.pid, signal.SIGQUIT)
        if passed > STOP_S:
            await stop_immediately(data)
            raise TimeoutError(f"the server has not stopped within {STOP_S:.0f} s")
        await asyncio.sleep(POLL_S)


async def stop_immediately(data: Path) -> None:
    """Stop the server without a checkpoint, and wait for its exit. Raises OSError."""
    loop = asyncio.get_running_loop()
    for number in (signal.SIGQUIT, signal.SIGKILL):
        deadline = loop.time() + IMMEDIATE_S
        while loop.time() < deadline:
            running = await in_thread(postmaster.find, data)
            if running is None:
                return
            with suppress(ProcessLookupError):
                os.kill(running.pid, number)
                os.kill(running.pid, signal.SIGCONT)
            await asyncio.sleep(POLL_S)
    raise TimeoutError("the postmaster does not exit after SIGKILL")


async def while_wanted(work: Awaitable[Result], is_wanted: Callable[[], bool]) -> Result:
    """Await `work`, or cancel it and raise InterruptedError once `is_wanted` is false.

    What the server was already asked to do may still complete.
    """
    loop = asyncio.get_running_loop()
    timer: asyncio.Handle

    def check() -> None:
        nonlocal timer
        if is_wanted():
            timer = loop.call_later(WANTED_POLL_S, check)
        else:
            limit.reschedule(0)

    limit, timer = asyncio.timeout(None), loop.call_soon(check)
    try:
        async with limit:
            return await work
    except TimeoutError:
        if limit.expired():
            raise InterruptedError("the switchover or failover was cancelled") from None
        raise
    finally:
        timer.cancel()


# --- executing actions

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
    """Executes actions on the local server by SQL, by signals, or through a root helper program."""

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
                    await shut_down(
                        self._data, self._user, drain_ms / 1000, self._set_progress, is_wanted
                    )
                finally:
                    self._progress = ""
            case actions.StopServer():
                await stop_immediately(self._data)
            case actions.RestartPrimary():
                await self._admin.run("start")
            case actions.StartPrimary(epoch):
                await self._admin.run("declare")
                await self.poll()  # registers and locks the server
                if epoch and not is_wanted():
                    await stop_immediately(self._data)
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
                await while_wanted(self._by_sql(action, STOP_S), is_wanted)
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
        """Wait until the privileged guardian process allows the promotion.

        The polling interval grows, because the guardian kills a child that floods it with requests.
        """
        pause_s = RECOVERY_POLL_S
        while not await self._registration.may_promote(epoch):
            await asyncio.sleep(pause_s)
            pause_s = min(1.25 * pause_s, LEASE_POLL_MAX_S)

    async def _by_sql(self, action: Action, limit_s: float, syncs: int = 0) -> DetachResult | None:
        """Perform `action` in a new SQL session, within `limit_s` seconds.

        If the disk is or becomes slow, the limit grows to the time that `syncs` fsync calls take.
        """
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
        """Wait for the probe of the WAL archive; restart replay if it hangs in the archive."""
        if not self._archive.was_suspended:
            return
        with contextlib.closing(
            await PgSession.log_in(await self._running(), self._user)
        ) as session:
            if not await self._archive.await_response(session, is_promoting=is_promoting):
                return
            await restart_replay(session)
        while True:
            await asyncio.sleep(RESTART_POLL_S)
            server = await self._running()
            with suppress(PgRefusedError, ConnectionError):
                (await PgSession.log_in(server, self._user)).close()
                return

    async def _perform(
        self, session: PgSession, server: Postmaster, action: Action
    ) -> DetachResult | None:
        match action:
            case actions.Detach():
                await self._archive.suspend(session, server)
                await self._replication.disconnect(session, server)
                await session.ask(TERMINATE_SLOT_SYNC)
                at = await final_position(session, self._data)
                names = synchronous.read(at.policy.names)
                return DetachResult(at.system, at.timeline, at.position, names, at.is_end_known)
            case actions.Follow(node):
                await self._replication.follow(session, server, node)
            case actions.Fetch(node, position):
                await self._replication.follow(session, server, node)
                await wait_for_wal(session, self._data, position, self.sync_s)
            case actions.TerminateQueries():
                await session.ask(TERMINATE_CONFLICTS)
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
        # The guardian has guaranteed to kill only the registered postmaster at lease expiry.
        if self._registered_pid not in (0, server.pid):
            raise ConnectionResetError("the server was restarted during the promotion")
        await self._registration.register(server.pid, is_primary=True)
        if names is not None and (names,) != await session.ask("SHOW synchronous_standby_names"):
            await self._replication.configure(session, {"synchronous_standby_names": names})
        await self._replication.prepare_promotion(session)
        await promote(session, self._archive)
