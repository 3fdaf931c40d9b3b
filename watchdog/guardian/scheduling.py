"""Sets scheduling classes, so that the guardian gets a CPU in time to enforce the lease.

`rt` means SCHED_RR with reset-on-fork, because a hook that inherited the class could lock up the
host. The class is configured, never detected, because the timings of all nodes assume the
scheduling delay (`slack`) of that class. If the class is not permitted, the daemon does not start.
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
"""Niceness of a starting node process: three times the CPU share of an ordinary process."""
THREADS_MAX: Final = 64
BOOSTS_MAX: Final = 10
BOOST_RETRY_MS: Final = 20
REMEDIES: Final = (
    "run it as root, or grant CAP_SYS_NICE (systemd: AmbientCapabilities=CAP_SYS_NICE) or "
    "LimitRTPRIO=20 (for rt) or LimitNICE=-20 (for nice); or set cluster.scheduling to another "
    "class, the same on all nodes (see `quorumdog check` for what it costs)"
)


class NotPermittedError(Exception):
    """The configured scheduling class is not permitted. The message gives the remedy."""


def apply_to_self(scheduling: str) -> None:
    """Apply the scheduling class to the calling thread. Raises NotPermittedError."""
    try:
        if scheduling == "rt":
            policy = os.SCHED_RR | os.SCHED_RESET_ON_FORK
            os.sched_setscheduler(0, policy, os.sched_param(GUARDIAN_PRIORITY))
        elif scheduling == "nice":
            os.setpriority(os.PRIO_PROCESS, 0, NICE)
    except PermissionError:
        raise NotPermittedError(
            f"scheduling = {scheduling!r} is not permitted: {REMEDIES}"
        ) from None


def apply_at_start(scheduling: str) -> None:
    """Apply the scheduling class to this process and its session. Raises NotPermittedError."""
    apply_to_self(scheduling)
    boost_session(scheduling)


def boost_session(scheduling: str) -> None:
    """Give the session's autogroup the same niceness as this process. Call once at start-up.

    With autogroups (sched(7)), each session gets an equal CPU share, and niceness applies only
    within it. If this process is not the session leader, as in a terminal, the session belongs to
    the user and is left alone.
    """
    if scheduling != "nice" or os.getsid(0) != os.getpid():
        return
    for _ in range(BOOSTS_MAX):
        try:
            with open("/proc/self/autogroup", "w", encoding="ascii") as file:
                file.write(str(NICE))
        except BlockingIOError:  # the kernel allows one change per 0.1 s
            select.poll().poll(BOOST_RETRY_MS)
        except OSError:  # no autogroup support, or not permitted
            return
        else:
            return


def apply_to_starting_node(pid: int, scheduling: str) -> bool:
    """Give a starting node process moderate priority. Return True if SCHED_RR must be set later.

    Its Python imports take about 0.4 s of CPU time, which at real-time priority would stall the
    user's service even on a multi-core host. The process holds no lease yet, so it can wait.
    """
    if scheduling != "rt":
        return False
    try:
        os.setpriority(os.PRIO_PROCESS, pid, STARTING_NICE)
    except OSError:  # without CAP_SYS_NICE the class cannot be set after the user changes
        return False
    return True


def apply_to_node(pid: int, scheduling: str) -> str:
    """Set the node process's scheduling class, below the guardian's. Return an error or ""."""
    try:
        if scheduling == "rt":
            _make_real_time(pid)
        elif scheduling == "nice":
            os.setpriority(os.PRIO_PROCESS, pid, NICE)
    except OSError as error:
        return f"scheduling {scheduling!r} of the node process: {error.strerror}"
    return ""


def _make_real_time(pid: int) -> None:
    """Set SCHED_RR on all threads, so that none is preempted holding the GIL. Raises OSError."""
    priority = os.sched_param(NODE_PRIORITY)
    os.sched_setscheduler(pid, os.SCHED_RR, priority)  # first, so that new threads inherit it
    with lowest_priority():
        threads = os.listdir(f"/proc/{pid}/task")
    for thread in threads[:THREADS_MAX]:
        with contextlib.suppress(ProcessLookupError):
            os.sched_setscheduler(int(thread), os.SCHED_RR, priority)


def apply_to_hook(pid: int, scheduling: str) -> None:
    """Reset a child's niceness to 0. The kernel resets SCHED_RR by itself at fork."""
    if scheduling == "nice":
        try:
            os.setpriority(os.PRIO_PROCESS, pid, 0)
        except OSError:
            return  # the process has already exited


@contextlib.contextmanager
def lowest_priority() -> Iterator[None]:
    """Temporarily lower the real-time priority to 1, for system calls that busy-wait.

    When reaping a child or reading a dying process in /proc, the kernel spins until no other task
    holds a reference to it. A holder with lower priority, such as an exiting thread of the node
    process, cannot run meanwhile. On a single CPU that would be a livelock.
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
    """Lock this process's pages in memory. Return an error message, or ""."""
    try:
        libc.mlockall()
    except OSError as error:
        return f"{error.strerror}; grant CAP_IPC_LOCK or LimitMEMLOCK=64M"
    return ""
