"""Controls recovery on the running local standby: its WAL receiver, its replay, its promotion.

PostgreSQL reports none of these changes as an event, so each is polled. The caller limits the wait.
"""

import asyncio
import contextlib
import os
import signal
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql.client.session import PgSession
from watchdog.resources.postgresql.monitor import IS_CONFLICT, query_state
from watchdog.resources.postgresql.rules import archive
from watchdog.resources.postgresql.rules.server import ReplayState, ServerRole, ServerState
from watchdog.system import procfs

POLL_S: Final = 0.005
TERMINATE_EVERY_S: Final = 0.05
"""The search for sessions that hold up a promotion competes with it for CPU time."""
REPLAY_S: Final = 1.0
"""How long to wait for a restarted standby to find the end of its WAL before a failover."""
STALL_S: Final = 3.0
"""How long a transfer between two standbys may make no progress."""
STALL_SYNCS: Final = 8
"""The same limit on a slow disk, in syncs. Creating a WAL segment takes several."""
RECEIVER: Final = "SELECT pid FROM pg_stat_wal_receiver"
IN_RECOVERY: Final = "SELECT pg_is_in_recovery()"
STARTUP: Final = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'"
OWN_BACKEND: Final = "SELECT pg_backend_pid(), current_setting('restart_after_crash')"
TERMINATE_SLOT_SYNC: Final = """
SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
WHERE backend_type = 'slotsync worker'
   OR (backend_type = 'client backend' AND lower(wait_event) LIKE 'libpqwalreceiver%')
"""
"""A promotion waits for the worker, and for a session in `pg_sync_replication_slots()`. While they
wait for a dead primary, they ignore a reload, and in some releases also the promotion."""
TERMINATE_CONFLICTS: Final = f"""
SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
WHERE backend_type = 'client backend' AND (xact_start IS NOT NULL OR backend_xmin IS NOT NULL)
  AND NOT (application_name = 'quorumdog' AND usename = session_user)
  AND EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'startup' AND {IS_CONFLICT})
"""  # noqa: S608 only a constant is inserted
"""PostgreSQL does not show which transaction conflicts, so all open ones are terminated. A cancel
request would not end one that is idle."""


async def stop_receiver(session: PgSession) -> None:
    """Terminate the WAL receiver, which flushes what it has written.

    A reload is not enough: the startup process restarts the receiver only when it needs more WAL.
    """
    while row := await session.ask(RECEIVER):
        with contextlib.suppress(ProcessLookupError):
            for number in (signal.SIGTERM, signal.SIGCONT):
                os.kill(int(row[0] or ""), number)
        await asyncio.sleep(POLL_S)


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
        await asyncio.sleep(POLL_S)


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
        await asyncio.sleep(POLL_S)


async def restore_calls(session: PgSession) -> set[int]:
    """Return the pids of the calls of the real `restore_command` that replay is waiting for."""
    startup = [int(pid or 0) for pid in await session.ask(STARTUP)]
    children = (pid for pid in procfs.pids() if (one := procfs.stat(pid)) and one.parent in startup)
    return {
        pid
        for pid in children
        # Until its exec, a child has the title of the startup process.
        if (command := procfs.command(pid)) and not command.startswith(b"postgres: ")
        if archive.SUSPENDED.encode() not in command
    }


async def wait_for_reload(session: PgSession, data: Path) -> None:
    """Wait until the startup process cannot end recovery with the suspended `restore_command`.

    It reloads its settings after each wait and each record, and asks the archive once more before
    it obeys a promotion.
    """
    first = server = await query_state(session, data)
    while server.replay is ReplayState.RUNNING and not await restore_calls(session):
        if server.position - server.backlog > first.position - first.backlog:
            return
        await asyncio.sleep(POLL_S)
        server = await query_state(session, data)


async def restart_replay(session: PgSession) -> None:
    """Make the postmaster restart its children, which ends `session` and a hung `restore_command`.

    Killing only the command would shut the server down. All WAL on disk is replayed afterwards.
    """
    pid, restarts = await session.ask(OWN_BACKEND)
    if restarts == "on":
        os.kill(int(pid or ""), signal.SIGQUIT)
        await session.ended()


async def promote(session: PgSession) -> None:
    """Promote the standby and wait for it. A promotion overrides paused or delayed replay."""
    if await session.ask(IN_RECOVERY) == ("t",):
        await session.ask("SELECT pg_promote(false)")
    loop, due = asyncio.get_running_loop(), 0.0
    while await session.ask(IN_RECOVERY) == ("t",):
        if loop.time() >= due:
            await session.ask(TERMINATE_CONFLICTS)
            await session.ask(TERMINATE_SLOT_SYNC)
            due = loop.time() + TERMINATE_EVERY_S
        await asyncio.sleep(POLL_S)
    # Until there is a checkpoint, `pg_rewind` does not see the new timeline here.
    await session.begin("CHECKPOINT")
