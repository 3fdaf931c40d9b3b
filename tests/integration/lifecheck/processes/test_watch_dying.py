"""Slow exits (core dumps, large memory) are reported both when they begin and when they finish."""

import asyncio
import os
import resource
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.process_lab import (
    Stopped,
    prefix,
    read_line,
    script,
    script_prefix,
    sleeper,
    state,
    title,
    unfinished_exit,
    until,
    watching,
)
from lifecheck.processes import accelerators
from lifecheck.processes.accelerators import EXITING_POLL, NAMES
from lifecheck.processes.matching import ProcessRule
from lifecheck.processes.watch import SCAN_EVERY_S
from watchdog.system import procfs

BIG = """
import _thread, time
_thread.start_new_thread(time.sleep, (300,))
held = bytearray(b"x") * (256 << 20)
print("ready", flush=True)
input()
"""


async def exit_slowly(child, signum, watched) -> None:
    """Hold the exit until a kernel event has reported it, which must happen before the next scan.

    Freeing the memory is not slow enough. The test may get no CPU for that long, and the exits of
    other processes pause the tracepoint for 5 ms, which can take 100 ms on the virtual clock.
    """
    with unfinished_exit(child.pid):
        child.send_signal(signum)
        async with asyncio.timeout(SCAN_EVERY_S / 2):
            await watched.until(lambda: watched.history[-1][1].exiting == 1)
    await watched.until_alive(0)


@pytest.fixture
def cores(tmp_path: Path) -> Iterator[Path]:
    """Provide the directory for the core dumps of children."""
    before, here = resource.getrlimit(resource.RLIMIT_CORE), Path.cwd()
    resource.setrlimit(resource.RLIMIT_CORE, (before[1], before[1]))
    os.chdir(tmp_path)
    try:
        yield tmp_path
    finally:
        os.chdir(here)
        resource.setrlimit(resource.RLIMIT_CORE, before)


@pytest.mark.needs("process_connector", "exit_tracepoint")
@pytest.mark.parametrize("signum", [signal.SIGKILL, signal.SIGSEGV], ids=["killed", "dumps core"])
def test_a_slow_exit_is_reported_when_it_begins(signum: int, cores: Path) -> None:
    """A failover can begin at once. Services with a shared disk wait until `alive` is 0."""

    async def story() -> None:
        mark = title()
        rule = ProcessRule(prefixes=(script_prefix(mark),), every_ms=60_000)  # no poll sees it
        with script(BIG, mark) as child:
            assert read_line(child) == "ready"
            async with watching(rule, names=NAMES) as watched:
                assert watched.watch.accelerators() == ["process_connector", "exit_tracepoint"]
                await exit_slowly(child, signum, watched)
                seen = [seen for _, seen in watched.history]
                assert [(s.alive, s.exiting) for s in seen] == [(1, 0), (1, 1), (0, 0)]
                assert f"pid {child.pid} is exiting; no other process: " in seen[1].detail
                assert seen[1].lost_pid == child.pid

    asyncio.run(story())


@pytest.mark.parametrize("names", [(), (EXITING_POLL,)], ids=["plain", "accelerated"])
def test_a_process_stalled_in_its_exit_counts_as_both_exiting_and_alive(
    names: tuple[str, ...],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It still has its sockets, locks and memory."""
    monkeypatch.setattr(accelerators, "BIG", 0)

    async def story() -> None:
        name = title()
        with sleeper(name) as child:
            assert not procfs.is_exiting(child.pid)
            async with watching(prefix(name), names=names) as watched:
                await watched.until_alive(1)
                watched.watch.rescan(0)  # measures how much memory it has
                with Stopped(child.pid) as stopped:
                    stopped.die(signal.SIGTERM)
                    assert procfs.is_exiting(child.pid)
                    if names:
                        await watched.until(lambda: watched.counts().exiting == 1)
                    assert watched.alive() == 1
                await watched.until_alive(0)

    asyncio.run(story())


def test_a_process_is_not_reported_as_exiting_before_it_exits() -> None:
    """The kernel's flag is read, not guessed. An unknown pid does nothing."""

    async def story() -> None:
        with sleeper(title()) as child:
            assert not procfs.is_exiting(child.pid)
            child.kill()
            await until(lambda: state(child.pid) == "Z")
            assert procfs.is_exiting(child.pid)
        assert not procfs.is_exiting(child.pid)

    asyncio.run(story())


@pytest.mark.needs("process_connector", "exit_tracepoint")
def test_a_slow_exit_is_reported_early_after_the_process_has_grown(tmp_path: Path) -> None:
    """The tracepoint is ignored while the process is small."""

    async def story() -> None:
        pidfile = tmp_path / "pid"
        with script(f'print("small", flush=True)\ninput()\n{BIG}', title()) as child:
            assert read_line(child) == "small"
            pidfile.write_text(str(child.pid), encoding="ascii")
            rule = ProcessRule(pidfile=str(pidfile), every_ms=10)
            async with watching(rule, names=NAMES) as watched:
                sources = watched.watch._sources
                await until(lambda: not sources._follows_exits)
                assert child.stdin
                os.write(child.stdin.fileno(), b"\n")
                assert read_line(child) == "ready"
                await until(lambda: sources._follows_exits)
                await exit_slowly(child, signal.SIGKILL, watched)
                seen = [(one.alive, one.exiting) for _, one in watched.history]
                assert seen == [(1, 0), (1, 1), (0, 0)]

    asyncio.run(story())
