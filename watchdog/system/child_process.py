"""Runs a program under asyncio, in its own session and process group, with bounded output.

The program has finished when its main process has exited. The process group is never killed after
the main process is reaped, because the kernel may then reuse the group ID for unrelated processes.
Nothing waits for a killed process, which may be stuck in the kernel; it is reaped whenever it
exits. The privileged (guardian) process must not import this module.
"""

import asyncio
import contextlib
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from watchdog.system import libc, procfs, spawn

Starter = Callable[[int], int]
"""Starts a program in a new session, writing to the given descriptor, and returns its pid."""
UNKNOWN_EXIT: Final = -1000
"""Stands for an exit code that is not known, for example because the child was reaped elsewhere."""
READ_SIZE: Final = 64 << 10
LAST_READS_MAX: Final = 32
_UNREAPED: Final[dict[int, "ChildProcess"]] = {}
"""The pids whose exit code a ChildProcess still needs."""
_STARTING: Final = threading.Lock()
"""Keeps `reap_orphans` from a child that another thread has not yet added to `_UNREAPED`."""


class ChildProcess:
    """A running program. The constructor starts it, and raises OSError on failure.

    Only the first `head_max` and the last `tail_max` bytes of its output are kept. When the program
    exits, the rest of its process group is killed. If `release` is called while it still runs, its
    whole session is killed. `spares_group` turns off both, so that daemons that it has started
    survive.
    """

    def __init__(
        self, start: Starter, head_max: int, tail_max: int = 0, *, spares_group: bool = False
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._head_max, self._tail_max, self._spares_group = head_max, tail_max, spares_group
        self._head = self._tail = b""
        self._killed_at = 0.0
        self._is_terminated = False
        self._exited = asyncio.Event()
        self.exit_code = UNKNOWN_EXIT
        with _STARTING, contextlib.ExitStack() as always, contextlib.ExitStack() as on_error:
            self._pipe, write_end = os.pipe()
            always.callback(os.close, write_end)
            on_error.callback(os.close, self._pipe)
            self._pid = start(write_end)
            on_error.callback(os.waitpid, self._pid, 0)
            on_error.callback(self._kill)
            self._pidfd = libc.pidfd_open(self._pid)
            on_error.pop_all()
            _UNREAPED[self._pid] = self
        os.set_blocking(self._pipe, False)
        self._loop.add_reader(self._pipe, self._read)
        self._loop.add_reader(self._pidfd, self._reap)

    @property
    def pid(self) -> int:
        return self._pid

    async def wait(self) -> int:
        """Wait for the program to exit; return its exit code, or the negated signal number."""
        await self._exited.wait()
        return self.exit_code

    async def terminate(self, grace_s: float) -> None:
        """Send SIGTERM to the process group, and wait up to `grace_s` for the program to exit.

        When it exits, the remaining processes of the group are killed.
        """
        if not self._exited.is_set():
            self._is_terminated = True
            with contextlib.suppress(OSError):  # includes TimeoutError
                os.killpg(self._pid, signal.SIGTERM)
                await asyncio.wait_for(self.wait(), grace_s)

    def output(self) -> str:
        return (self._head + self._tail).decode("utf-8", "replace")

    def release(self, hand_over: Callable[[int], None] | None = None) -> bytes:
        """Kill the program if it is still running, stop reading, and return its output.

        If it has exited but left daemons that hold the pipe open, `hand_over` gets the read end.
        """
        self._kill()
        if not (self._exited.is_set() or self._spares_group):
            _kill_session(self._pid)
        for _ in range(LAST_READS_MAX):
            if self._pipe < 0 or not self._read():
                break
        if hand_over and self._pipe >= 0 and self._exited.is_set():
            hand_over(self._pipe)
        self._close_pipe()
        self._reap()
        return self._head + self._tail

    def hanging(self) -> str:
        """Describe a killed program that has not exited yet; return "" if it has."""
        if self._exited.is_set():
            return ""
        since_s = time.monotonic() - self._killed_at
        return f"pid {self._pid}, killed {since_s:.0f} s ago, is still there"

    def forget(self) -> None:
        if not self._exited.is_set():
            _UNREAPED.pop(self._pid, None)
            self._loop.remove_reader(self._pidfd)
            os.close(self._pidfd)
            self._exited.set()

    def reap_if_abandoned(self) -> None:
        """After a timeout, a thread's event loop may close before the killed program exits."""
        if self._loop.is_closed():
            self._reap()

    def _kill(self) -> None:
        if not self._exited.is_set():
            self._killed_at = time.monotonic()
            with contextlib.suppress(OSError):
                os.killpg(self._pid, signal.SIGKILL)

    def _read(self) -> bool:
        try:
            data = os.read(self._pipe, READ_SIZE)
        except BlockingIOError:
            return False
        room = self._head_max - len(self._head)
        self._head += data[:room]
        if self._tail_max:
            self._tail = (self._tail + data[room:])[-self._tail_max :]
        if not data:
            self._close_pipe()
        return bool(data)

    def _close_pipe(self) -> None:
        if self._pipe >= 0:
            self._loop.remove_reader(self._pipe)
            os.close(self._pipe)
            self._pipe = -1

    def _reap(self) -> None:
        if self._exited.is_set():
            return
        with contextlib.suppress(ChildProcessError):
            if not os.waitid(libc.P_PIDFD, self._pidfd, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                return
            if self._is_terminated or not self._spares_group:
                self._kill()
            self.exit_code = os.waitstatus_to_exitcode(os.waitpid(self._pid, 0)[1])
        self.forget()


def _kill_session(leader: int) -> None:
    """Kill the process groups that programs such as timeout(1) created in the session of `leader`.

    `leader` must not be reaped yet, so that no other session can have its ID.
    """
    with contextlib.suppress(OSError):  # no descriptor is left to list /proc
        for pid in procfs.pids():
            with contextlib.suppress(OSError):
                if os.getsid(pid) == leader:
                    os.killpg(os.getpgid(pid), signal.SIGKILL)


def reap_orphans() -> None:
    """Handle SIGCHLD in a subreaper: reap the exited children that no ChildProcess is watching.

    Resource agents mistake a zombie for a running daemon, and a container's init may not reap it.
    """
    with _STARTING, contextlib.suppress(ChildProcessError):
        if exited := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if child := _UNREAPED.get(exited.si_pid):
                child.reap_if_abandoned()
            else:
                os.waitpid(exited.si_pid, os.WNOHANG)
            asyncio.get_running_loop().call_soon(reap_orphans)


def popen(argv: Sequence[str], output: int, **options: Any) -> int:  # noqa: ANN401
    """Start a program in a new session, writing to the descriptor `output`; return its pid."""
    streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
    process = subprocess.Popen(argv, start_new_session=True, **streams | options)
    process.returncode = UNKNOWN_EXIT  # keeps the subprocess module from reaping it
    return process.pid


def posix_spawn(path: str, argv: Sequence[str], environment: Mapping[str, str], output: int) -> int:
    """Spawn a program without fork, in a new session with default signals; return its pid."""
    return spawn.posix_spawn(
        path,
        tuple(argv),
        environment,
        file_actions=[
            (os.POSIX_SPAWN_OPEN, 0, "/dev/null", os.O_RDONLY, 0),
            (os.POSIX_SPAWN_DUP2, output, 1),
            (os.POSIX_SPAWN_DUP2, output, 2),
            *((os.POSIX_SPAWN_CLOSE, fd) for fd in _inheritable()),
        ],
        setsid=True,
        setsigmask=(),
        setsigdef=signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP},
    )


def _inheritable() -> Iterator[int]:
    """Yield the descriptors that a child would inherit. They may give access to secrets."""
    for name in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):  # the descriptor of this listing is closed by now
            if int(name) > 2 and os.get_inheritable(int(name)):
                yield int(name)
