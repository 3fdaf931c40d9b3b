"""Helpers that run lifecheck probes and check for leaked descriptors and processes."""

import asyncio
import contextlib
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any, Final

from lifecheck.detector import DETAIL_MAX
from lifecheck.probes import PingSockets, Probe, ProbeOutcome, make
from watchdog.plan.model import ProbePlan

NO_PING_SOCKETS: Final = PingSockets(None, None)
PATIENCE_S: Final = 5.0

Talk = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


def probe(kind: str, ping_sockets: PingSockets = NO_PING_SOCKETS, **options: Any) -> Probe:
    """Return the probe of a kind, as lifecheck makes it."""
    plan = ProbePlan(kind, 1000, 1000, 1, 1, 0, 0, options)
    return make(plan, ping_sockets)


async def look(subject: Probe) -> ProbeOutcome:
    """Run the probe once and check that its detail text is printable."""
    async with asyncio.timeout(PATIENCE_S):
        outcome = await subject.run()
    assert outcome.detail.isprintable()
    assert 0 < len(outcome.detail) <= DETAIL_MAX
    return outcome


async def cancelled(subject: Probe, after_s: float = 0.1) -> str:
    """Run the probe and cancel it, as lifecheck does at a timeout. Returns its last activity."""
    try:
        async with asyncio.timeout(after_s):
            outcome = await subject.run()
    except TimeoutError:
        assert subject.doing.isprintable()
        return subject.doing
    raise AssertionError(f"ended by itself: {outcome}")


def once(subject: Probe) -> ProbeOutcome:
    """Run the probe once in a new event loop, and close everything."""
    try:
        return asyncio.run(look(subject))
    finally:
        subject.close()


def sockets_to(port: int) -> list[int]:
    """Descriptors of this process that are connected, or connecting, to a port."""
    found = []
    for entry in Path("/proc/self/fd").iterdir():
        try:
            line = socket.socket(fileno=os.dup(int(entry.name)))
        except OSError:  # no socket
            continue
        with line, contextlib.suppress(OSError):
            if line.family == socket.AF_INET and line.getpeername()[1] == port:
                found.append(int(entry.name))
    return found


def descriptors() -> list[str]:
    """The open descriptors of this process, including that of the listing itself."""
    return [entry.name for entry in Path("/proc/self/fd").iterdir()]


def children() -> set[int]:
    """Return the child processes that have not been reaped."""
    pid = os.getpid()
    return set(map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split()))


async def until(true: Callable[[], bool]) -> None:
    """Wait for something that must happen soon but sends no event."""
    for _ in range(1000):
        if true():
            return
        await asyncio.sleep(PATIENCE_S / 1000)
    raise AssertionError("it did not come")


@contextlib.asynccontextmanager
async def listening(talk: Talk, **tls: Any) -> AsyncIterator[int]:
    """Listen on 127.0.0.1, run a handler for each client, and yield the port."""
    tasks: set[asyncio.Task[Any]] = set()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        tasks.add(task)
        try:
            with contextlib.suppress(OSError, asyncio.CancelledError):
                await talk(reader, writer)
        finally:
            tasks.discard(task)
            writer.transport.abort()

    listener = await asyncio.start_server(serve, "127.0.0.1", 0, **tls)
    try:
        yield listener.sockets[0].getsockname()[1]
    finally:
        listener.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def silence(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Send nothing for longer than any probe waits."""
    await asyncio.sleep(60)


def saying(*pieces: bytes) -> Talk:
    """Return a connection handler that sends these chunks and closes."""

    async def talk(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for piece in pieces:
            writer.write(piece)
            await writer.drain()
            await asyncio.sleep(0.01)
        writer.close()
        await writer.wait_closed()

    return talk
