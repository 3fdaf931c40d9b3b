"""Spawns and reaps child processes without stalling the guardian.

The guardian is suspended until a spawned child execs. On a busy host, a child in the normal
scheduling class could wait seconds for a CPU. So a real-time guardian starts the child as real-time
too, at a lower priority, and moves it to the normal class right after the exec. The executed
program is part of this package and does not fork. The sentinel and the history process are not
spawned but forked; see `separate`.

`Reaper` reaps exited children and runs their callbacks. This is the only module that calls
waitpid(-1). If the guardian is a subreaper, it also reaps orphans of hooks, which have no callback.

The *sentinel* is the process that releases VIPs and resources if the guardian fails.
"""

import contextlib
import gc
import os
import signal
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from watchdog.guardian import scheduling
from watchdog.guardian.programs import processes
from watchdog.system import libc
from watchdog.system.spawn import posix_spawn


def spawn(
    argv: list[str],
    environment: Mapping[str, str],
    moves: Sequence[tuple[int, int]],
    *,
    is_leader: bool = True,
) -> int:
    """Spawn a process and return its pid. Raises OSError.

    `moves` lists dup2 pairs: (our descriptor, its number in the child). With `is_leader`, the child
    leads a new session. Otherwise it gets only a new process group, and so shares the raised CPU
    weight of the guardian's session (autogroup).
    """
    actions = [(os.POSIX_SPAWN_DUP2, fd, target) for fd, target in moves]
    with _our_class_is_inherited() as is_inherited:
        param = os.sched_param(scheduling.NODE_PRIORITY)
        begin: dict[str, Any] = {"setsid": True} if is_leader else {"setpgroup": 0}
        if is_inherited:
            begin["scheduler"] = (os.SCHED_RR, param)
        pid = posix_spawn(
            argv[0],
            argv,
            environment,
            file_actions=actions,
            setsigmask=(),
            setsigdef=processes.OUR_SIGNALS,
            **begin,
        )
        if is_inherited:
            with contextlib.suppress(OSError):  # the process has already exited
                os.sched_setscheduler(pid, os.SCHED_OTHER, os.sched_param(0))
    return pid


@contextlib.contextmanager
def _our_class_is_inherited() -> Iterator[bool]:
    """Temporarily clear SCHED_RESET_ON_FORK. Yield False if it is not set or cannot be cleared."""
    ours = os.sched_getscheduler(0)
    if ours != os.SCHED_RR | os.SCHED_RESET_ON_FORK:
        yield False
        return
    param = os.sched_getparam(0)
    try:
        os.sched_setscheduler(0, os.SCHED_RR, param)
    except PermissionError:  # LimitRTPRIO permits the class, but not clearing the flag
        yield False
        return
    try:
        yield True
    finally:
        os.sched_setscheduler(0, ours, param)


def separate(name: str, kept: set[int]) -> None:
    """Detach a forked child: reset signals, start a session, close all descriptors but `kept`."""
    signal.set_wakeup_fd(-1)
    for number in processes.OUR_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    _close_all_but(kept)
    os.setsid()
    gc.disable()
    libc.set_process_name(name)


def _close_all_but(kept: set[int]) -> None:
    with contextlib.suppress(OSError):
        nothing = os.open(os.devnull, os.O_RDWR)
        for standard in (0, 1):
            os.dup2(nothing, standard)
    for name in os.listdir("/proc/self/fd"):
        if int(name) > sys.stderr.fileno() and int(name) not in kept:
            with contextlib.suppress(OSError):  # the descriptor that listdir itself used
                os.close(int(name))


REAPED_MAX: Final = 10_000

Ended = Callable[[int], None]
"""Exit callback. A negative exit code is the signal that killed the child."""


class Reaper:
    def __init__(self) -> None:
        self._waiting: dict[int, Ended] = {}

    def expect(self, pid: int, ended: Ended) -> None:
        """Call `ended` with the exit code once the child `pid` has been reaped."""
        self._waiting[pid] = ended

    def knows(self, pid: int) -> bool:
        return pid in self._waiting

    def reap(self) -> None:
        for _ in range(REAPED_MAX):
            try:
                with scheduling.lowest_priority():
                    pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            ended = self._waiting.pop(pid, None)
            if ended:
                ended(os.waitstatus_to_exitcode(status))
