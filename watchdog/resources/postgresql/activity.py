"""Tells a busy server from a hung one by its processes, when it does not answer a poll."""

from collections.abc import Mapping
from typing import Final

from watchdog.system import procfs
from watchdog.system.procfs import ProcStat

BUSY_CPU_MS: Final = 250
"""More CPU time than the processes of an idle server use between two polls."""
Sample = Mapping[int, ProcStat]


def is_blocked(pid: int) -> bool:
    """Return True if the process is stopped, traced or in uninterruptible sleep."""
    found = procfs.stat(pid)
    return found is not None and found.state in ("T", "t", "D")


def sample(postmaster: int) -> Sample:
    """Return the postmaster and its children. These reads do not wait for a disk."""
    try:
        pids = [postmaster, *procfs.checked_children(postmaster)]
    except OSError:
        return {}
    return {pid: found for pid in pids if (found := procfs.stat(pid))}


def is_busy(postmaster: int, before: Sample, after: Sample) -> bool:
    """Return True if the postmaster still accepts connections, and the server is working.

    Neither suffices: open sessions keep working under a frozen postmaster, and a postmaster keeps
    forking backends that all wait for a frozen one. The disk probe judges a wait for I/O.
    """
    if postmaster not in before or postmaster not in after:
        return False
    used = {
        pid: one.cpu_ticks - before[pid].cpu_ticks for pid, one in after.items() if pid in before
    }
    is_starved = after[postmaster].state == "R" and used[postmaster] * procfs.TICK_MS < BUSY_CPU_MS
    has_forked = len(after) > len(used)
    is_active = any(one.state in ("R", "D") for one in after.values())
    has_worked = sum(used.values()) * procfs.TICK_MS >= BUSY_CPU_MS
    return is_starved or (has_forked and (is_active or has_worked))
