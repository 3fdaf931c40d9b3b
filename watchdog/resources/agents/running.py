"""Runs one call, within its time and with a bounded output.

Rule: a call has ended when its first process has.  Daemons that it started stay, and their output
goes to `cat`, because a closed pipe would end them.  A call that is too slow or cancelled is
killed with its process group.  Nothing waits for a killed process, which may hang in the kernel.
"""

import asyncio
import contextlib
import os
import signal
import subprocess
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from watchdog.resources.agents.calls import ENVIRONMENT, AgentCall
from watchdog.resources.agents.results import CallExit
from watchdog.timing.duration import format_ms

Run = Callable[[AgentCall], Awaitable[CallExit]]
HEAD_MAX: Final = 256 << 10
"""Enough for the longest meta-data."""
TAIL_MAX: Final = 16 << 10
READ_SIZE: Final = 64 << 10
LAST_READS_MAX: Final = 16
NO_CODE: Final = -1000
_CALLS: Final[set[int]] = set()
"""The children of this process whose exit code a call still needs."""


async def run(call: AgentCall, cgroup: str = "", readers: str = "") -> CallExit:
    """Run the call, in the directory `cgroup` of the cgroup file system if one is given.

    `readers`: the cgroup for the `cat` that takes the output of its daemons.
    """
    loop = asyncio.get_running_loop()
    began = loop.time()
    try:
        child = _Child(call, cgroup, readers)
    except OSError as error:
        return CallExit(NO_CODE, "", 0, f"cannot run {call.argv[0]}: {error.strerror}")
    except subprocess.SubprocessError:
        return CallExit(NO_CODE, "", 0, f"cannot run {call.argv[0]} in the cgroup {cgroup}")
    fault = ""
    try:
        async with asyncio.timeout(call.timeout_ms / 1000):
            await child.ended.wait()
    except TimeoutError:
        fault = f"timed out after {format_ms(call.timeout_ms)}"
    finally:
        output = child.finish(leaves_daemons=call.leaves_daemons)
    return CallExit(child.code, output, round((loop.time() - began) * 1000), fault)


def reap_orphans() -> None:
    """Collect ended daemons; the handler of SIGCHLD in a process that adopts orphans.

    Agents take a zombie for a process that runs, and process 1 of a container may leave it there.
    """
    with contextlib.suppress(ChildProcessError):
        if ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if ended.si_pid not in _CALLS:
                os.waitpid(ended.si_pid, os.WNOHANG)
            asyncio.get_running_loop().call_soon(reap_orphans)


class _Child:
    """The first process of a call, with the beginning and the end of its output."""

    def __init__(self, call: AgentCall, cgroup: str, readers: str) -> None:
        self._loop = asyncio.get_running_loop()
        self._readers = readers
        self._head = self._tail = b""
        self.code = NO_CODE
        self.ended = asyncio.Event()
        with contextlib.ExitStack() as always, contextlib.ExitStack() as on_error:
            self._pipe, theirs = os.pipe()
            always.callback(os.close, theirs)
            on_error.callback(os.close, self._pipe)
            stdin = subprocess.DEVNULL
            if call.stdin:
                stdin = os.memfd_create("stdin")
                always.callback(os.close, stdin)
                os.pwrite(stdin, call.stdin, 0)
            self._process = subprocess.Popen(
                call.argv,
                env=call.env,
                stdin=stdin,
                stdout=theirs,
                stderr=theirs,
                cwd="/",
                umask=0o022,
                start_new_session=True,
                # A shell in between would drop variables whose names it does not accept.
                preexec_fn=lambda: _become_ordinary(cgroup),  # noqa: PLW1509 it takes no lock
            )
            on_error.callback(self._kill)
            self._pidfd = os.pidfd_open(self._process.pid)
            on_error.pop_all()
        _CALLS.add(self._process.pid)
        os.set_blocking(self._pipe, False)
        self._loop.add_reader(self._pipe, self._read)
        self._loop.add_reader(self._pidfd, self._reap)

    def finish(self, *, leaves_daemons: bool) -> str:
        """Kill the call if it still runs, and return its output."""
        if not self.ended.is_set():
            self._kill()
        for _ in range(LAST_READS_MAX):
            if self._pipe < 0 or not self._read():
                break
        if leaves_daemons and self._pipe >= 0 and self.ended.is_set():
            self._leave_reader()
        self._close()
        return (self._head + self._tail).decode("utf-8", "replace")

    def _leave_reader(self) -> None:
        """Start a reader that drops the output. It outlives this process, as the daemons do."""
        os.set_blocking(self._pipe, True)
        with contextlib.suppress(OSError, subprocess.SubprocessError):
            subprocess.run(
                ["/usr/bin/setsid", "--fork", "cat"],
                env=ENVIRONMENT,
                stdin=self._pipe,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                cwd="/",
                preexec_fn=lambda: _become_ordinary(self._readers),
                check=False,
            )

    def _kill(self) -> None:
        self._process.returncode = NO_CODE  # `_reap` collects it, not the subprocess module
        with contextlib.suppress(OSError):
            os.killpg(self._process.pid, signal.SIGKILL)

    def _read(self) -> bool:
        try:
            data = os.read(self._pipe, READ_SIZE)
        except BlockingIOError:
            return False
        room = HEAD_MAX - len(self._head)
        self._head += data[:room]
        self._tail = (self._tail + data[room:])[-TAIL_MAX:]
        if not data:
            self._close()
        return bool(data)

    def _close(self) -> None:
        if self._pipe >= 0:
            self._loop.remove_reader(self._pipe)
            os.close(self._pipe)
            self._pipe = -1

    def _reap(self) -> None:
        with contextlib.suppress(ChildProcessError):  # Popen.wait would report a success here
            self.code = os.waitstatus_to_exitcode(os.waitpid(self._process.pid, 0)[1])
        self._process.returncode = self.code
        _CALLS.discard(self._process.pid)
        self._loop.remove_reader(self._pidfd)
        os.close(self._pidfd)
        self.ended.set()


def _become_ordinary(cgroup: str) -> None:
    """In the child: a service must not inherit the priority and the protection of the daemon."""
    with contextlib.suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
        os.setpriority(os.PRIO_PROCESS, 0, 0)
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_bytes(b"0")
    if cgroup:
        Path(cgroup, "cgroup.procs").write_bytes(b"0")
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
