"""Finds and kills a guardian's hook processes from outside its process tree.

The sentinel and the next guardian use this module. The hooks' cgroup is killed if it exists.
Processes outside it (just spawned, or no cgroup is available) are found by the *mark*, a number
that they inherit in RLIMIT_LOCKS. A process counts as gone only when the kernel reports its exit.

The *sentinel* is the process that releases VIPs and resources if the guardian fails.
"""

import os
import signal
from typing import Final

from watchdog.guardian import scheduling
from watchdog.guardian.programs import processes
from watchdog.guardian.programs.processes import HookGroup
from watchdog.guardian.resources import service_groups
from watchdog.guardian.rules.policy import Due, policy_of
from watchdog.observation import unreadable
from watchdog.plan.model import Plan
from watchdog.system import libc, procfs
from watchdog.timing import clock
from watchdog.timing.instant import SECOND

RESCAN_NS: Final = SECOND
"""Minimum interval between /proc scans once all hook processes were found dead."""
HELPERS_MAX: Final = 8


class OrphanKiller:
    """Kills the hook processes of the guardian process whose descendants are tagged with `mark`."""

    def __init__(self, plan: Plan, tag: str, mark: int, guardian: int) -> None:
        self._has_hooks = policy_of(plan).has_hooks
        self._tag = tag
        self._mark = mark
        self._guardian = guardian
        name = f"{processes.HOOKS_GROUP}{tag}"
        self._group = HookGroup(name, lambda _: True, is_used=self._has_hooks)
        self._rescan: Due | None = None

    def expect_hooks(self) -> None:
        """Start looking for hook processes to kill, because a reload has added hooks."""
        if not self._has_hooks:
            self._has_hooks = True
            self._group.use()

    def kill(self, node: int, *, is_again: bool) -> str:
        """SIGKILL all hook processes, sparing pid `node`. Return what remains, or "".

        `is_again` means that the previous call found none left. /proc is then scanned only once a
        second.
        """
        if not self._has_hooks:
            return ""
        try:
            left = self._is_group_left()
            if not is_again or not self._rescan or self._rescan.is_past(clock.now()):
                self._rescan = Due(clock.now(), RESCAN_NS)
                strays = [pid for pid in self._marked_processes(node) if not _kill_now(pid)]
                left = left or bool(strays)
        except OSError as error:
            return f"hooks: {unreadable(error.filename or 'their processes', error)}"
        return "hooks: some processes do not exit" if left else ""

    def _is_group_left(self) -> bool:
        if not self._group.path:
            return False
        try:
            if self._group.is_empty:
                return False
            self._group.kill()
            return not self._group.is_empty
        except OSError as error:
            return error.errno not in procfs.GONE  # only an empty cgroup can be removed

    def _marked_processes(self, node: int) -> list[int]:
        spared = (os.getpid(), self._guardian, node)
        return [
            pid
            for pid in processes.marked(self._mark)
            if pid not in spared and not self._is_lease_independent(pid)
        ]

    def _is_lease_independent(self, pid: int) -> bool:
        """Return True if `pid` may outlive the lease, as a helper or a restarted service does."""
        helpers = range(processes.HELPER_OOM_SCORE, processes.HELPER_OOM_SCORE + HELPERS_MAX)
        score = processes.oom_score_of(pid)
        if score == processes.KEPT_OOM_SCORE or score in helpers:
            return True
        groups = _cgroups_of(pid)
        return f"-{self._tag}" in groups and f"{processes.HOOKS_GROUP}{self._tag}" not in groups


def kill_marked(mark: int, inherited: int = 0, spared: int = 0) -> list[int]:
    """SIGKILL the processes that a dead guardian tagged with `mark`, and return their pids.

    Restart commands that may outlive the lease are spared. So are services, which are killed
    through their cgroups instead. `inherited` is the mark that the caller started with. If it
    equals `mark`, the caller descends from that guardian, and nothing is killed.
    """
    if mark in {0, inherited, processes.own_mark()}:
        return []
    return [
        pid
        for pid in processes.marked(mark)
        if pid != spared and not _is_kept(pid) and _kill_marked(pid, mark)
    ]


def _kill_marked(pid: int, mark: int) -> bool:
    """SIGKILL `pid` if it is tagged with `mark`. Return False if it is untagged or has exited."""
    try:
        fd = libc.pidfd_open(pid)
    except OSError:
        return False
    try:
        if processes.has_exited(fd) or not processes.is_marked(pid, mark):
            return False
        libc.pidfd_send_signal(fd, signal.SIGKILL)
    except OSError:
        return False
    finally:
        os.close(fd)
    return True


def _is_kept(pid: int) -> bool:
    is_kept = processes.oom_score_of(pid) == processes.KEPT_OOM_SCORE
    groups = _cgroups_of(pid)
    return is_kept or f"/{processes.KEPT_GROUP}" in groups or f"/{service_groups.PREFIX}" in groups


def _cgroups_of(pid: int) -> str:
    with scheduling.lowest_priority():
        return processes.read_text(f"/proc/{pid}/cgroup")


def _kill_now(pid: int) -> bool:
    found = processes.checked_stat_of(pid)
    return not found or processes.ensure_dead(pid, found.start)
