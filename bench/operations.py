"""Measures the CPU time of operations that must not delay an event loop.

Each is compared with a reference from the same run, so the limits do not depend on the machine.
"""

import asyncio
import ctypes
import itertools
import os
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from select import select
from typing import Any, Final, cast

from ipc.admission import Quota
from ipc.binding import bind
from ipc.messages import Handler
from ipc.server import Limits, Server
from lifecheck.probes.limits import BoundedPattern
from lifecheck.probes.log_match import LogMatchProbe
from watchdog.guardian.network import gate as tables
from watchdog.guardian.network.gate import Gate, NftSocket
from watchdog.guardian.resources.database import ProcessKiller, identify
from watchdog.guardian.rules.actions import Input
from watchdog.log.history_format import HistoryQuery, pack
from watchdog.log.history_writer import HistoryFile
from watchdog.plan.model import VipPlan
from watchdog.timing.instant import MS

REPS: Final = 15
CROWD: Final = 500
LEASE_MS: Final = 60_000
CLONE_NEWNET: Final = 0x40000000
VIPS: Final = (VipPlan("a", "10.8.0.100", 24, 4, "lo"), VipPlan("b", "fd00::100", 64, 6, "lo"))


def measure() -> dict[str, Any]:
    with tempfile.TemporaryDirectory() as name, ThreadPoolExecutor(1) as thread:
        directory = Path(name)
        newest, oldest = _history(directory)
        search, flood = asyncio.run(_log_search(directory)), asyncio.run(_flood(directory))
        renewal = thread.submit(_renewal).result()
    rows = (
        ("newest history page of 100,000 entries", "of 2,000 entries", *newest, 2),
        ("oldest history page of 100,000 entries", "reading them all", *oldest, 1),
        ("longest step of a search in 1 MB of log", "the whole search", *search, 0.1),
        (f"longest step while {CROWD} clients connect", "all steps", *flood, 0.1),
        ("renewal through the gate's thread", "its transactions alone", *renewal, 5),
        (f"killing a server beside {CROWD} processes", "without them", *_kill(), 2),
    )
    keys = ("operation", "reference", "cpu_ms", "reference_ms", "limit")
    return {"rows": [dict(zip(keys, row, strict=True)) for row in rows]}


def table(run: Mapping[str, Any]) -> str:
    lines = ["\n| operation | CPU ms | reference | ratio | limit |", "|---" * 5 + "|"]
    for row in run["rows"]:
        ratio = row["cpu_ms"] / row["reference_ms"]
        limit = f"{row['limit']}{', **exceeded**' if ratio > row['limit'] else ''}"
        cells = (row["operation"], f"{row['cpu_ms']:.2f}", row["reference"], f"{ratio:.2g}", limit)
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def _cpu_ms(action: Callable[[], object], reps: int = REPS) -> float:
    times = []
    for _ in range(reps):
        began = time.process_time_ns()
        action()
        times.append((time.process_time_ns() - began) / MS)
    return statistics.median(times)


async def _steps_ms(is_done: Callable[[], bool]) -> tuple[float, float]:
    """Return the CPU time of the longest turn of the event loop, and of all turns."""
    times = []
    while not is_done():
        began = time.thread_time_ns()
        await asyncio.sleep(0)
        times.append((time.thread_time_ns() - began) / MS)
    return max(times), sum(times)


def _history(directory: Path) -> tuple[tuple[float, float], tuple[float, float]]:
    entries = [pack("node", "info", "sample", {"n": n}, n * 1000, 1) for n in range(100_000)]
    with closing(HistoryFile(str(directory), 1 << 30)) as file:

        def page_ms(size: int = 65_536, until_ms: int = 0) -> float:
            return _cpu_ms(lambda: file.page(HistoryQuery(size, until_ms=until_ms)))

        file.append(entries[:2000])
        small_ms = page_ms()
        file.append(entries[2000:])
        return (page_ms(), small_ms), (page_ms(until_ms=5000), page_ms(1 << 30))


async def _log_search(directory: Path) -> tuple[float, float]:
    log = directory / "log"
    log.touch()
    with closing(LogMatchProbe(str(log), BoundedPattern(".*PANIC.*"), 0)) as probe:
        await probe.run()
        log.write_bytes((b"x" * 49 + b"\n") * 20_000)
        async with asyncio.TaskGroup() as tasks:
            return await _steps_ms(tasks.create_task(probe.run()).done)


async def _flood(directory: Path) -> tuple[float, float]:
    with bind(directory / "socket") as listener, ExitStack() as clients:
        listener.listen(CROWD)
        for _ in range(CROWD):
            clients.enter_context(socket.socket(socket.AF_UNIX)).connect(str(directory / "socket"))
        handler = cast("Handler", None)  # the clients send no request
        server = Server(listener, handler, None, Limits(Quota(per_user=2, others=2)))
        async with asyncio.TaskGroup() as tasks:
            serving = tasks.create_task(server.run())
            steps = await _steps_ms(lambda: not select([listener], [], [], 0)[0])
            serving.cancel()
        return steps


def _renewal() -> tuple[float, float]:
    """Call this in a thread of its own, which it moves to a new network namespace."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise OSError(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
    rounds = itertools.count(1)

    def through_thread() -> None:
        number = next(rounds)
        for request in (gate.open_ticket, gate.arm):
            request(1, number, LEASE_MS * MS)
            replies: list[Input] = []
            while not replies:
                assert select([gate.fd], [], [], LEASE_MS / 1000)[0], "the gate does not reply"
                gate.read_replies(replies.append)
            assert getattr(replies[0], "ok", False), replies

    def directly() -> None:
        number = next(rounds)
        direct.open(1, number, LEASE_MS)
        assert not direct.arm(1, number, LEASE_MS).why

    with closing(NftSocket()) as kernel, ExitStack() as stack:
        direct = tables.GateTables("reference", VIPS, kernel)
        direct.make()
        gate = Gate(VIPS, "bench", "normal")
        stack.callback(gate.destroy)
        return _cpu_ms(through_thread, 200), _cpu_ms(directly, 200)


@contextmanager
def _idle_process() -> Iterator[int]:
    with subprocess.Popen(["sleep", "600"]) as process:
        try:
            yield process.pid
        finally:
            process.kill()


def _kill() -> tuple[float, float]:
    def kill_ms() -> float:
        command = ["sh", "-c", "sleep 600 & echo; wait"]  # a postmaster always has children
        with subprocess.Popen(command, stdout=subprocess.PIPE) as server:
            assert server.stdout
            server.stdout.readline()
            with closing(ProcessKiller(identify(server.pid, 0, is_alone=False))) as killer:
                return _cpu_ms(killer.kill, 1)

    alone_ms = statistics.median(kill_ms() for _ in range(REPS))
    with ExitStack() as others:
        for _ in range(CROWD):
            others.enter_context(_idle_process())
        return statistics.median(kill_ms() for _ in range(REPS)), alone_ms
