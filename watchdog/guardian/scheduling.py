"""Scheduling class: the guardian can only keep its deadline if it gets a processor in time.

With `rt` it is SCHED_RR with reset-on-fork, because hooks that inherit the class could block the
machine. The class is configured, never guessed: the timings of all nodes rely on the `slack` that
belongs to it. If it is not permitted, the daemon does not start, and says what to do.
"""

import contextlib
import os
import select
from collections.abc import Iterator
from typing import Final

from watchdog.system import libc

GUARDIAN_PRIORITY: Final = 10
NODE_PRIORITY: Final = 9
LAST_PRIORITY: Final = 1
NICE: Final = -20
STARTING_NICE: Final = -5
"""Three times the share of an ordinary process."""
THREADS_MAX: Final = 64
LIFTS_MAX: Final = 10
LIFT_AGAIN_MS: Final = 20
WAYS_OUT: Final = (
    "run it as root, or grant CAP_SYS_NICE (systemd: AmbientCapabilities=CAP_SYS_NICE) or "
    "LimitRTPRIO=20 (for rt) or LimitNICE=-20 (for nice); or set cluster.scheduling to another "
    "class, the same on all nodes (see `quorumdog check` for what it costs)"
)


class NotPermittedError(Exception):
    """The configured class is not permitted here. The text says what to do."""


def apply_to_self(scheduling: str) -> None:
    """Give the calling thread its class. Raises NotPermittedError."""
    try:
        if scheduling == "rt":
            policy = os.SCHED_RR | os.SCHED_RESET_ON_FORK
            os.sched_setscheduler(0, policy, os.sched_param(GUARDIAN_PRIORITY))
        elif scheduling == "nice":
            os.setpriority(os.PRIO_PROCESS, 0, NICE)
    except PermissionError:
        raise NotPermittedError(
            f"scheduling = {scheduling!r} is not permitted: {WAYS_OUT}"
        ) from None


def apply_at_start(scheduling: str) -> None:
    """Give this process its class, and its session the same weight. Raises NotPermittedError."""
    apply_to_self(scheduling)
    lift_session(scheduling)


def lift_session(scheduling: str) -> None:
    """Give our session the niceness of the process. Call it once at the start.

    Some kernels group processes by session (sched(7), "The autogroup feature"). Each session gets
    the same share, and niceness counts only within it. If this process does not lead its session,
    as in a terminal, the session belongs to the user and stays as it is.
    """
    if scheduling != "nice" or os.getsid(0) != os.getpid():
        return
    for _ in range(LIFTS_MAX):
        try:
            with open("/proc/self/autogroup", "w", encoding="ascii") as file:
                file.write(str(NICE))
        except BlockingIOError:  # another process did the same less than 0.1 s ago
            select.poll().poll(LIFT_AGAIN_MS)
        except OSError:  # a kernel without such groups, or not permitted
            return
        else:
            return


def apply_to_starting_node(pid: int, scheduling: str) -> bool:
    """True if the node process starts with a lower class; then `apply_to_node` comes later.

    Its imports take about 0.4 s of processor time. With real-time priority they would stop the
    user's service for that long, also on a machine with several processors. It has no lease yet.
    """
    if scheduling != "rt":
        return False
    try:
        os.setpriority(os.PRIO_PROCESS, pid, STARTING_NICE)
    except OSError:  # without CAP_SYS_NICE the class cannot be set after its change of user
        return False
    return True


def apply_to_node(pid: int, scheduling: str) -> str:
    """Give the node process its class, with a priority below our own. Returns the error text."""
    try:
        if scheduling == "rt":
            _make_real_time(pid)
        elif scheduling == "nice":
            os.setpriority(os.PRIO_PROCESS, pid, NICE)
    except OSError as error:
        return f"scheduling {scheduling!r} of the node process: {error.strerror}"
    return ""


def _make_real_time(pid: int) -> None:
    """All threads, because a slower one could hold the interpreter's lock. Raises OSError."""
    priority = os.sched_param(NODE_PRIORITY)
    os.sched_setscheduler(pid, os.SCHED_RR, priority)  # first, so that new threads inherit it
    with behind_all():
        threads = os.listdir(f"/proc/{pid}/task")
    for thread in threads[:THREADS_MAX]:
        with contextlib.suppress(ProcessLookupError):
            os.sched_setscheduler(int(thread), os.SCHED_RR, priority)


def apply_to_hook(pid: int, scheduling: str) -> None:
    """Give a hook normal niceness. The kernel resets SCHED_RR by itself at the fork."""
    if scheduling == "nice":
        try:
            os.setpriority(os.PRIO_PROCESS, pid, 0)
        except OSError:
            return  # it has ended already


@contextlib.contextmanager
def behind_all() -> Iterator[None]:
    """Lower our real-time priority to 1 for calls in which the kernel waits by spinning.

    To reap a child, or to read a dying process in /proc, the kernel spins until no other process
    holds an entry of it. If the holder has a lower priority than we have (an ending thread of the
    node process, for example), it never runs while we spin. On one processor that would last for
    ever.
    """
    policy = os.sched_getscheduler(0) & ~os.SCHED_RESET_ON_FORK
    if policy not in (os.SCHED_RR, os.SCHED_FIFO):
        yield
        return
    own = os.sched_getparam(0)
    os.sched_setparam(0, os.sched_param(LAST_PRIORITY))
    try:
        yield
    finally:
        os.sched_setparam(0, own)


def lock_memory() -> str:
    """Keep our pages in memory. Returns why that is not permitted."""
    try:
        libc.mlockall()
    except OSError as error:
        return f"{error.strerror}; grant CAP_IPC_LOCK or LimitMEMLOCK=64M"
    return ""
