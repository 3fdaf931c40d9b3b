"""Shuts the primary down cleanly, interrupting clients as briefly as possible.

The checkpoint and the wait for open write transactions come first, while clients keep working. Only
then is a fast shutdown requested, which completes when the standbys have received all WAL.
"""

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeVar

from watchdog.resources.postgresql import files, postmaster
from watchdog.resources.postgresql.client.session import PgSession
from watchdog.resources.postgresql.monitor import in_thread
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.rules.control import SHUT_DOWN, ControlData

WRITERS: Final = """
SELECT count(*), coalesce(max(extract(epoch FROM clock_timestamp() - xact_start)) * 1000, 0)::bigint
FROM pg_stat_activity
WHERE backend_xid IS NOT NULL AND backend_type = 'client backend' AND pid <> pg_backend_pid()
"""
"""How many transactions have written, and the age of the oldest one in ms."""
LOGICAL_SENDERS: Final = """
SELECT string_agg(pid::text, ' ')
FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid WHERE slot_type = 'logical'
"""
LOGICAL_S: Final = 1.0
"""How long logical replication may hold up the shutdown checkpoint, which waits for its clients."""
SHORT_S: Final = 0.1
"""A busy server always has open transactions. After this time only long ones are waited for."""
POLL_S: Final = 0.01
LATE_CHECKPOINT_S: Final = 5.0
"""If open transactions delay the shutdown for longer than this, a second checkpoint is run."""
LINGER_S: Final = 10.0
"""How long the server waits for standbys and its archive after the shutdown checkpoint. A standby
that was cut off would hold it for a minute (`wal_sender_timeout`)."""
STOP_S: Final = 300.0
"""Time limit of the whole stop."""
IMMEDIATE_S: Final = 7.0
"""The postmaster itself kills children that have not exited after 5 s."""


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
    session = await PgSession.log_in(server, user)
    try:
        on_progress("it writes a checkpoint")
        await session.ask("CHECKPOINT")
        on_progress("it waits for open write transactions")
        if await _drain(session, drain_s) > LATE_CHECKPOINT_S:
            await session.ask("CHECKPOINT")
        (pids,) = await session.ask(LOGICAL_SENDERS)
        return [int(pid) for pid in (pids or "").split()]
    finally:
        session.close()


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
