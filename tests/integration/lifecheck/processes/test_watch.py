"""The process watch with real processes, with every accelerator and without any."""

import asyncio
import os
import signal
import sys
from pathlib import Path

import pytest

from harness.process_lab import (
    ACCELERATED,
    children,
    nursery,
    prefix,
    read_line,
    script,
    script_prefix,
    set_last_pid,
    sleeper,
    state,
    tell,
    title,
    until,
    watching,
)
from lifecheck.processes import new_pids, watch
from lifecheck.processes.accelerators import NAMES
from lifecheck.processes.matching import ProcessRule
from watchdog.system import procfs

Names = tuple[str, ...]

LEADER_ENDS = """
import ctypes, sys, threading
def live():
    print("alive", flush=True)
    sys.stdin.readline()
threading.Thread(target=live).start()
ctypes.CDLL(None).syscall(60, 0)
"""
HANDS_OVER = """
import os, sys
for line in iter(lambda: os.read(0, 1), b""):
    if line == b"x" and os.fork():
        os._exit(0)
"""
SUPERVISOR = """
import subprocess, sys
while True:
    child = subprocess.Popen([sys.stdin.readline().strip(), "300"], executable="/bin/sleep")
    print(child.pid, flush=True)
    child.wait()
"""
EXECS = """
import os, sys
print("ready", flush=True)
os.execv("/bin/sleep", [sys.stdin.readline().strip(), "300"])
"""
EXECS_ITSELF = """
import os, sys
print(os.getpid(), flush=True)
sys.stdin.readline()
os.execv(sys.executable, sys.orig_argv)
"""
RETITLES = """
import ctypes, os, signal, sys
def retitle(text):
    fields = open("/proc/self/stat", "rb").read().rpartition(b")")[2].split()
    start, end = int(fields[45]), int(fields[46])
    ctypes.memmove(start, text.encode().ljust(end - start, b"\\0"), end - start)
words = sys.stdin.readline().split()
if os.fork():
    print("forked", flush=True)
    signal.pause()
os.read(0, 1)
retitle(words[0] + " worker")
while True:
    os.read(0, 1) or os._exit(0)
"""


@ACCELERATED
def test_a_kill_is_reported_and_a_new_process_is_found(names: Names) -> None:
    """The normal case, detected without waiting for a poll."""

    async def story() -> None:
        name = title()
        async with watching(prefix(name), names=names) as watched:
            assert watched.alive() == 0
            assert name in watched.counts().detail
            for _ in range(2):
                with sleeper(name) as child:
                    await watched.until_alive(1)
                    assert watched.counts().pids == (child.pid,)
                    child.kill()
                    await watched.until_alive(0)
                    assert f"pid {child.pid} ended" in watched.counts().detail

    asyncio.run(story())


@ACCELERATED
def test_a_stopped_process_counts_as_alive(names: Names) -> None:
    """A debugger uses SIGSTOP, too. The death of another process is reported meanwhile."""

    async def story() -> None:
        stopped, other = title(), title()
        with sleeper(stopped) as first, sleeper(other) as second:
            async with watching(prefix(stopped), prefix(other), names=names) as watched:
                first.send_signal(signal.SIGSTOP)
                await until(lambda: state(first.pid) == "T")  # when it gets a processor
                second.kill()
                await watched.until_alive(0, 1)
                assert watched.alive(0) == 1

    asyncio.run(story())


@ACCELERATED
def test_a_zombie_counts_as_dead(names: Names) -> None:
    """Its pid exists and accepts signals, but it does no work.

    Also if the watch starts only now.
    """

    async def story() -> None:
        name = title()
        with sleeper(name) as child:
            async with watching(prefix(name), names=names) as watched:
                child.kill()
                await watched.until_alive(0)
            assert state(child.pid) == "Z"
            async with watching(prefix(name), names=names) as late:
                assert late.alive() == 0

    asyncio.run(story())


@ACCELERATED
def test_a_process_whose_main_thread_has_exited_counts_as_alive(names: Names) -> None:
    """/proc shows it as a zombie without a command line, but its other threads work."""

    async def story() -> None:
        mark = title()
        with script(LEADER_ENDS, mark) as child:
            rule = ProcessRule(prefixes=(script_prefix(mark),))
            async with watching(rule, names=names) as exiting:
                await exiting.until_alive(1)
                assert read_line(child) == "alive"
                await until(lambda: state(child.pid) == "Z")
                assert procfs.read(f"/proc/{child.pid}/cmdline", 64) == b""
                async with watching(rule, names=names) as late:
                    assert exiting.alive() == late.alive() == 1
                    assert late.counts().exiting == 0
                    tell(child)
                    await late.until_alive(0)
                await exiting.until_alive(0)

    asyncio.run(story())


@pytest.mark.needs("sysctls", "other_users")
@ACCELERATED
@pytest.mark.slow  # it resets the pid counter of the whole machine, so no test may run beside it
def test_a_reused_pid_is_a_different_process(names: Names) -> None:
    """This may happen before the watch notices the death.

    The new process counts only if its own command line matches.
    """

    async def story() -> None:
        name, stranger = title(), title()
        for heir, alive in ((name, 1), (stranger, 0)):
            with sleeper(name) as child:
                async with watching(prefix(name), names=names) as watched:
                    await watched.until_alive(1)
                    child.kill()
                    child.wait()
                    for _ in range(500):
                        set_last_pid(child.pid - 1)
                        with sleeper(heir) as second:
                            if second.pid != child.pid:
                                continue
                            await watched.until(lambda: len(watched.history) > 1)
                            await watched.until_alive(alive)
                            second.kill()
                            await watched.until_alive(0)
                            break
                    else:
                        pytest.fail("the number was not given out again")

    asyncio.run(story())


@ACCELERATED
def test_exec_into_another_program_leaves_the_check(names: Names) -> None:
    """Pid and pidfd stay the same, but the program is another one."""

    async def story() -> None:
        mark, name = title(), title()
        rules = ProcessRule(prefixes=(script_prefix(mark),)), prefix(name)
        with script(EXECS, mark) as child:
            assert read_line(child) == "ready"
            async with watching(*rules, names=names) as watched:
                await watched.until_alive(1, 0)
                assert watched.alive(1) == 0
                tell(child, name)
                await until(lambda: procfs.command(child.pid).startswith(name.encode()))
                watched.watch.rescan(0)
                await watched.until_alive(1, 1)
                assert watched.alive(0) == 0
                assert watched.counts(1).pids == (child.pid,)

    asyncio.run(story())


@ACCELERATED
def test_a_process_that_calls_exec_on_itself_is_never_missed(names: Names) -> None:
    """Its command line is empty for a moment."""

    async def story() -> None:
        mark = title()
        with script(EXECS_ITSELF, mark) as child:
            first = read_line(child)
            async with watching(
                ProcessRule(prefixes=(script_prefix(mark),)), names=names
            ) as watched:
                for _ in range(10):
                    tell(child)
                    watched.watch.rescan(0)
                    assert await asyncio.to_thread(read_line, child) == first
                assert {seen.alive for _, seen in watched.history} == {1}

    asyncio.run(story())


@pytest.mark.slow
@ACCELERATED
@pytest.mark.parametrize("many", [False, True], ids=["few", "many"])
def test_a_daemon_that_hands_over_to_its_child_is_never_missed(
    names: Names,
    many: bool,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """As with the second fork of a daemon, even if there are too many new pids to examine each."""
    monkeypatch.setattr(
        watch, "SUCCESSORS_MAX", 10_000
    )  # other programs may start hundreds of processes meanwhile
    if many:
        monkeypatch.setattr(new_pids, "RANGE_MAX", 0)

    async def story() -> None:
        mark = title()
        with script(HANDS_OVER, mark) as child:
            assert child.stdin
            async with watching(
                ProcessRule(prefixes=(script_prefix(mark),)), names=names
            ) as watched:
                await watched.until_alive(1)  # the first look may come during its exec
                watched.history.clear()
                before = watched.counts().pids
                for _ in range(20):
                    child.stdin.write("x")
                    child.stdin.flush()
                    await watched.until_not(before)
                    await watched.until_alive(1)
                    before = watched.counts().pids
                was_missed = min(seen.alive for _, seen in watched.history) < 1
                assert not was_missed or "process_scan_stuck" in watched.log.events

    asyncio.run(story())


@ACCELERATED
def test_a_child_that_changes_its_title_after_the_fork_is_found(names: Names) -> None:
    """The child first has the command line of its parent, as in PostgreSQL."""

    async def story() -> None:
        mark, name = title(), title("w")
        rules = ProcessRule(prefixes=(script_prefix(mark),)), prefix(name)
        with script(RETITLES, mark) as child:
            async with watching(*rules, names=names) as watched:
                tell(child, name)
                assert read_line(child) == "forked"
                (child_pid,) = children(child.pid)
                tell(child, "")
                await until(lambda: procfs.command(child_pid).startswith(name.encode()))
                child.kill()
                await watched.until_alive(0, 0)
                await watched.until_alive(1, 1)
                assert watched.counts(1).pids == (child_pid,)

    asyncio.run(story())


@ACCELERATED
def test_each_prefix_must_reach_the_minimum_count(names: Names) -> None:
    """Two prefixes, two processes for each. The lower count decides."""

    async def story() -> None:
        first, second = title(), title()
        with nursery() as parent:
            ones, twos = parent.spawn(3, first), parent.spawn(2, second)
            async with watching(prefix(first, second, min_count=2), names=names) as watched:
                await watched.until_alive(2)
                os.kill(ones[0], signal.SIGKILL)
                os.kill(twos[0], signal.SIGKILL)
                await watched.until_alive(1)
                assert "1 of 2 required processes" in watched.counts().detail
                assert second in watched.counts().detail
                parent.spawn(1, second)
                await watched.until_alive(2)

    asyncio.run(story())


@ACCELERATED
def test_a_process_restarted_by_a_supervisor_is_found_again(names: Names) -> None:
    """With its new pid, however short the gap was."""

    async def story() -> None:
        mark, name = title(), title()
        with script(SUPERVISOR, mark) as supervisor:
            tell(supervisor, name)
            pid = int(read_line(supervisor))
            async with watching(prefix(name), names=names) as watched:
                for _ in range(5):
                    await watched.until_pids(pid)
                    tell(supervisor, name)
                    os.kill(pid, signal.SIGKILL)
                    pid = int(await asyncio.to_thread(read_line, supervisor))
                await watched.until_pids(pid)

    asyncio.run(story())


@pytest.mark.needs("process_connector", "exit_tracepoint")
@pytest.mark.slow
def test_ten_thousand_processes_are_watched() -> None:
    """All are found by their command line.

    First one ends, then all, with and without accelerators.
    """

    async def story() -> None:
        name = title()
        with nursery() as parent:
            pids = parent.spawn(10_000, name)
            for names in ((), NAMES):
                async with watching(prefix(name, min_count=9_999), names=names) as watched:
                    await watched.until_alive(len(pids))
                    assert len(watched.counts().pids) == 64
                    os.kill(pids.pop(), signal.SIGKILL)
                    await watched.until_alive(len(pids))
                    if names:
                        os.killpg(parent.group, signal.SIGKILL)
                        await watched.until_alive(0)
                    assert watched.log.events == []

    asyncio.run(story())


def test_beyond_the_descriptor_limit_processes_are_polled() -> None:
    """The log and the detail say so. A death is still noticed."""

    async def story() -> None:
        name = title()
        with nursery() as parent:
            pids = parent.spawn(5, name)
            async with watching(prefix(name)) as watched:
                watched.watch._counter.table.fds_max = 5
                pids += parent.spawn(3, name)
                watched.watch.rescan(0)
                await watched.until_alive(8)
                assert watched.log.events == ["processes_limited"]
                assert "3 without a descriptor" in watched.counts().detail
                os.kill(pids[-1], signal.SIGKILL)
                await watched.until_alive(7)

    asyncio.run(story())


def test_the_poll_interval_can_be_changed_and_a_rescan_requested() -> None:
    """`check set every=` and `check reset` change the watch."""

    async def story() -> None:
        async with watching(prefix(title())) as watched:
            watched.watch.set_interval(0, 500)
            before = len(watched.history)
            watched.watch.rescan(0)
            await watched.until(lambda: len(watched.history) > before)

    asyncio.run(story())


def test_nothing_is_known_before_the_first_scan() -> None:
    """Until then no process may count as dead."""

    async def story() -> None:
        async with watching(ProcessRule(exe=sys.executable)) as watched:
            watched.watch._has_scanned = False
            assert watched.watch.counts(0) is None

    asyncio.run(story())


def test_a_pidfile_with_an_impossible_number_matches_no_process(tmp_path: Path) -> None:
    async def story() -> None:
        pidfile = tmp_path / "pid"
        pidfile.write_text(str(1 << 40), encoding="ascii")
        async with watching(ProcessRule(pidfile=str(pidfile)), names=()) as watched:
            await watched.until_alive(0)

    asyncio.run(story())
