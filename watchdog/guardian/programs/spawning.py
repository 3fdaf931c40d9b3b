"""Spawns a process without stalling the guardian, which is suspended until the child execs.

A child in the normal scheduling class could wait seconds for a CPU on a busy host. So a real-time
guardian starts the child in its own class at a lower priority, and demotes it right after the first
exec. That first program is part of this package and does not fork.
"""

import contextlib
import os
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from watchdog.guardian import scheduling
from watchdog.guardian.programs import processes


def spawn(
    argv: list[str],
    environment: Mapping[str, str],
    moves: Sequence[tuple[int, int]],
    *,
    is_leader: bool = True,
) -> int:
    """Spawn a process with the dup2 `moves` (ours, its number). Return its pid or raise OSError.

    The child leads a new session. Unless `is_leader`, it gets only a new process group, so that
    `scheduling.boost_session` also applies to it.
    """
    actions = [(os.POSIX_SPAWN_DUP2, fd, target) for fd, target in moves]
    with _our_class_is_inherited() as is_inherited:
        param = os.sched_param(scheduling.NODE_PRIORITY)
        begin: dict[str, Any] = {"setsid": True} if is_leader else {"setpgroup": 0}
        if is_inherited:
            begin["scheduler"] = (os.SCHED_RR, param)
        pid = os.posix_spawn(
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
