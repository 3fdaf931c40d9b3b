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
from watchdog.resources.postgresql.rules.server import ReplayState, ServerRole, ServerState

POLL_S: Final = 0.005
REPLAY_S: Final = 1.0
"""How long to wait for a restarted standby to find the end of its WAL before a failover."""
STALL_S: Final = 3.0
"""How long a transfer between two standbys may make no progress."""
STALL_SYNCS: Final = 8
"""The same limit on a slow disk, in syncs. Creating a WAL segment takes several."""
RECEIVER: Final = "SELECT pid FROM pg_stat_wal_receiver"
IN_RECOVERY: Final = "SELECT pg_is_in_recovery()"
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


async def promote(session: PgSession) -> None:
    """Promote the standby and wait for it. A promotion overrides paused or delayed replay."""
    if await session.ask(IN_RECOVERY) == ("t",):
        await session.ask("SELECT pg_promote(false)")
    while await session.ask(IN_RECOVERY) == ("t",):
        await session.ask(TERMINATE_CONFLICTS)
        await asyncio.sleep(POLL_S)
    # Until there is a checkpoint, `pg_rewind` does not see the new timeline here.
    await session.begin("CHECKPOINT")
