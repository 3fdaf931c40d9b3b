"""Real processes and wait helpers for tests and benchmarks of the process watch.

Each process is killed through its pidfd when its context exits. As a fallback, sleepers also exit
by themselves.
"""

import asyncio
import contextlib
import ctypes
import itertools
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, Self

import pytest

from lifecheck.processes import matching
from lifecheck.processes.accelerators import EXIT_TRACEPOINT, NAMES, PROCESS_CONNECTOR, Accelerators
from lifecheck.processes.counter import MatchCounts
from lifecheck.processes.matching import ProcessRule
from lifecheck.processes.watch import ProcessWatch
from watchdog.guardian.programs.privileged import open_exit_tracepoint, open_process_connector
from watchdog.system import procfs

SLEEP: Final = "/bin/sleep"
SLEEP_S: Final = "300"
PATIENCE_S: Final = 20.0
_NUMBERS: Final = itertools.count()
_PTRACE_SEIZE, _PTRACE_INTERRUPT, _PTRACE_CONT, _PTRACE_DETACH = 0x4206, 0x4207, 7, 17

ACCELERATED: Final = pytest.mark.parametrize(
    "names",
    [(), pytest.param(NAMES, marks=pytest.mark.needs(PROCESS_CONNECTOR, EXIT_TRACEPOINT))],
    ids=["plain", "accelerated"],
)

NURSERY: Final = """
import os, signal, sys
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
for line in sys.stdin:
    count, title = line.split()
    words = [title, sys.argv[1]]
    made = [os.posix_spawn("/bin/sleep", words, {}) for _ in range(int(count))]
    print(*made, flush=True)
"""


def title(what: str = "proc") -> str:
    """A name that no other process has."""
    return f"qd-{what}-{os.getpid()}-{next(_NUMBERS)}"


@contextlib.contextmanager
def sleeper(name: str, program: str = SLEEP) -> Iterator[subprocess.Popen[bytes]]:
    """A process with this command line that does nothing."""
    with subprocess.Popen([name, SLEEP_S], executable=program) as child:
        try:
            yield child
        finally:
            child.kill()


@contextlib.contextmanager
def script(code: str, mark: str) -> Iterator[subprocess.Popen[str]]:
    """A Python process whose command line begins with `script_prefix(mark)`. It uses pipes."""
    words = [sys.executable, "-I", "-c", f"#{mark}\n{code}"]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        words, stdin=pipe, stdout=pipe, text=True, start_new_session=True
    ) as child:
        try:
            yield child
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)


def script_prefix(mark: str) -> str:
    """Beginning of the command line of a script."""
    return f"{sys.executable} -I -c #{mark}\n"


def read_line(child: subprocess.Popen[str]) -> str:
    """Wait for a line of the process."""
    assert child.stdout
    return child.stdout.readline().strip()


def tell(child: subprocess.Popen[str], text: str = "go") -> None:
    """Let the process continue."""
    assert child.stdin
    child.stdin.write(text + "\n")
    child.stdin.flush()


def state(pid: int) -> str:
    """State of a process as /proc shows it."""
    found = procfs.stat(pid)
    return "" if found is None else found.state


def children(pid: int) -> list[int]:
    """Processes that its main thread has started."""
    return [int(word) for word in procfs.read(f"/proc/{pid}/task/{pid}/children", 4096).split()]


def set_last_pid(number: int) -> None:
    """Make the kernel assign `number + 1` next."""
    Path("/proc/sys/kernel/ns_last_pid").write_text(str(number), encoding="ascii")


async def until(condition: Callable[[], bool]) -> None:
    """Poll for a condition that sends no event."""
    for _ in range(round(PATIENCE_S * 1000)):
        if condition():
            return
        await asyncio.sleep(0.001)
    pytest.fail("it did not come true")


class SleeperPool:
    """A parent process that spawns and reaps many sleeping processes."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self.group = process.pid
        """Process group of the parent and of all its children."""

    def spawn(self, count: int, name: str) -> list[int]:
        """Start so many sleepers with this name."""
        tell(self._process, f"{count} {name}")
        return [int(word) for word in read_line(self._process).split()]


@contextlib.contextmanager
def nursery() -> Iterator[SleeperPool]:
    """Sleepers that are killed as a group, with their parent."""
    words = [sys.executable, "-I", "-S", "-c", NURSERY, SLEEP_S]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        words, stdin=pipe, stdout=pipe, text=True, start_new_session=True
    ) as parent:
        try:
            yield SleeperPool(parent)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(parent.pid, signal.SIGKILL)


def accelerators(names: Sequence[str]) -> Accelerators:
    """Accelerators in the form in which the guardian passes them."""
    if not names:
        return Accelerators()
    connector = open_process_connector() if PROCESS_CONNECTOR in names else None
    perf = open_exit_tracepoint() if EXIT_TRACEPOINT in names else ()
    return Accelerators(names, connector, perf)


class Log:
    """A fake logger that stores its lines."""

    def __init__(self) -> None:
        self.events: list[str] = []
        """Warnings."""
        self.fields_of: dict[str, dict[str, str | float | bool | None]] = {}

    def info(self, event: str, /, **fields: str | float | bool | None) -> None:
        self.fields_of[event] = fields

    def warning(self, event: str, /, **fields: str | float | bool | None) -> None:
        self.events.append(event)


class RunningWatch:
    """A running watch, and everything that it has reported."""

    def __init__(self, rules: Sequence[ProcessRule], given: Accelerators) -> None:
        self.log = Log()
        self.history: list[tuple[int, MatchCounts]] = []
        self.on_change: Callable[[], None] = lambda: None
        self._news = asyncio.Event()
        self.watch = ProcessWatch(rules, self._changed, given, self.log)

    def _changed(self, index: int) -> None:
        self.history.append((index, self.counts(index)))
        self.on_change()
        self._news.set()

    def counts(self, index: int = 0) -> MatchCounts:
        """The present state."""
        seen = self.watch.counts(index)
        assert seen is not None
        return seen

    def alive(self, index: int = 0) -> int:
        """The count of a rule."""
        return self.counts(index).alive

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait until a report makes it true."""
        async with asyncio.timeout(PATIENCE_S):
            while not condition():
                self._news.clear()
                await self._news.wait()

    async def until_pids(self, *pids: int) -> None:
        """Wait until the first rule has exactly these processes."""
        await self.until(lambda: self.counts().pids == pids)

    async def until_not(self, pids: Sequence[int]) -> None:
        """Wait until the first rule has none of these processes."""
        await self.until(lambda: not set(pids).intersection(self.counts().pids))

    async def until_alive(self, count: int, index: int = 0) -> None:
        """Wait until the count is this."""
        await self.until(lambda: bool(self.history) and self.alive(index) == count)


@contextlib.asynccontextmanager
async def watching(
    *rules: ProcessRule, names: Sequence[str] = (), given: Accelerators | None = None
) -> AsyncIterator[RunningWatch]:
    """Watch these rules. The `with` block starts after the first scan."""
    watched = RunningWatch(rules, given or accelerators(names))
    async with asyncio.TaskGroup() as group:
        task = group.create_task(watched.watch.run())
        await watched.until(lambda: len(watched.history) >= len(rules))
        try:
            yield watched
        finally:
            task.cancel()


def prefix(*names: str, min_count: int = 1) -> ProcessRule:
    """Rule for processes with these names. Each prefix ends after its name."""
    return ProcessRule(prefixes=tuple(f"{name} " for name in names), min_count=min_count)


class Stopped:
    """Traces a process and holds it just before it exits."""

    _TRACE_EXIT: Final = 0x40

    def __init__(self, pid: int) -> None:
        self._pid = pid

    def __enter__(self) -> Self:
        _ptrace(_PTRACE_SEIZE, self._pid, self._TRACE_EXIT)
        return self

    def __exit__(self, *exc: object) -> None:
        _ptrace(_PTRACE_DETACH, self._pid, 0)

    def die(self, signum: int) -> None:
        """Send a deadly signal. Returns when the process is stopped at its end."""
        os.kill(self._pid, signum)
        os.waitpid(self._pid, 0)
        _ptrace(_PTRACE_CONT, self._pid, signum)
        os.waitpid(self._pid, 0)


@contextlib.contextmanager
def unfinished_exit(pid: int) -> Iterator[None]:
    """Let a process with two threads begin to exit, but keep its pidfd unreadable. Then kill it.

    A traced thread stays a zombie until its tracer reaps it, and the pidfd waits for all threads.
    """
    (thread,) = set(procfs.tasks(pid)) - {pid}
    _ptrace(_PTRACE_SEIZE, thread, 0)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(thread, 0)


@contextlib.contextmanager
def stopped_thread(thread: int) -> Iterator[None]:
    """Keep one thread from running, while the rest of its process goes on."""
    _ptrace(_PTRACE_SEIZE, thread, 0)
    _ptrace(_PTRACE_INTERRUPT, thread, 0)
    os.waitpid(thread, 0)
    try:
        yield
    finally:
        _ptrace(_PTRACE_DETACH, thread, 0)


def _ptrace(request: int, task: int, data: int) -> None:
    numbers = ctypes.c_long(task), ctypes.c_void_p(0), ctypes.c_void_p(data)
    if ctypes.CDLL(None, use_errno=True).ptrace(ctypes.c_long(request), *numbers) < 0:
        raise OSError(ctypes.get_errno(), "ptrace")


@contextlib.contextmanager
def control_group(name: str) -> Iterator[Path]:
    """A control group like that of a unit. At the end its processes return to the root."""
    root = Path(matching.roots()[0])
    group = root / name
    group.mkdir()
    try:
        yield group
    finally:
        folders = sorted(group.rglob("*/"), reverse=True)
        for folder in [*folders, group]:
            for pid in (folder / "cgroup.procs").read_text().split():
                with contextlib.suppress(ProcessLookupError):
                    (root / "cgroup.procs").write_text(pid)
            folder.rmdir()
