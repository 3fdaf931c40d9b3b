"""Finds the processes of a service that are outside its cgroups.

A process belongs to the service only on evidence: it descends from one of the service's processes
or subreapers, or it has the environment variable that the unit's drop-in sets. Work that a start
hands to systemd or to another daemon leaves no such evidence. It can only be suspected, so it is
reported and never killed.
"""

import contextlib
import os
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Final

from watchdog.guardian.hooks.hook_group import own_path
from watchdog.guardian.resources import service_groups
from watchdog.guardian.resources.service_groups import ServiceGroups, is_populated
from watchdog.system import procfs

TRANSIENT_UNITS: Final = Path("/run/systemd/transient")
UNRELATED_UNITS: Final = ("session-", "user@", "user-", "systemd-", "dbus", "polkit", "quorumdog")
"""Prefixes of the units that a login or a D-Bus call starts, and of quorumdog's own."""


class EscapeFinder:
    """Searches /proc for one service. `mark` is the NAME=VALUE that its unit sets, or ""."""

    def __init__(self, name: str, groups: ServiceGroups, mark: str) -> None:
        self._name = name
        self._groups = groups
        self._mark = mark.encode()
        self._foreign: set[int] = set()
        """Processes that are known not to belong to the service, and are not examined again."""
        self._before: set[int] = set()
        self._suspects: list[str] = []

    def on_action(self) -> None:
        """Note which processes exist before a start or promotion."""
        self._before = set(procfs.pids())

    def forget_suspects(self) -> None:
        self._suspects = []

    def escaped(self) -> list[int]:
        """Return the live processes of the service that a kill of its cgroups would miss."""
        own = self._groups.all_of(self._name)
        found = service_groups.descendants(self._groups.reapers(self._name))
        found += self._marked(own) if self._mark else []
        return [pid for pid in found if is_alive(pid) and not is_inside(self.cgroup(pid), own)]

    def find_suspects(self, managed: Collection[str], *, has_processes: bool) -> None:
        """Remember the units that have appeared since `on_action`, except the `managed` ones.

        If the service `has_processes` of its own, only transient units count, as `systemd-run` and
        container runtimes create them.
        """
        own = self._groups.all_of(self._name)
        for path in {self.cgroup(pid) for pid in set(procfs.pids()) - self._before}:
            unit = Path(path).name
            is_unit = unit.endswith((".service", ".scope")) and not is_inside(path, own)
            if not is_unit or unit in managed or unit.startswith(UNRELATED_UNITS):
                continue
            is_new = self._before.isdisjoint(service_groups.members(path))
            if is_new and (not has_processes or (TRANSIENT_UNITS / unit).exists()):
                self._suspects.append(path)

    def suspects(self) -> list[str]:
        """Return the units that the start may have created and that are still running."""
        own = self._groups.all_of(self._name)
        self._suspects = [x for x in self._suspects if is_populated(x) and not is_inside(x, own)]
        return [Path(path).name for path in self._suspects]

    def supervisor(self, pid: int) -> int:
        """Return the parent of `pid` if it would survive a kill and could restart it, else 0."""
        stat = procfs.stat(pid)
        if stat is None or stat.parent in _own_ancestry():
            return 0
        own = [*self._groups.all_of(self._name), self._groups.reapers(self._name)]
        is_manager = procfs.read(f"/proc/{stat.parent}/comm", 16) == b"systemd\n"
        is_harmless = is_manager or is_inside(self.cgroup(stat.parent), own)
        return 0 if is_harmless or not is_alive(stat.parent) else stat.parent

    def cgroup(self, pid: int) -> str:
        return f"{self._groups.mount}/{cgroup_of(pid)}"

    def _marked(self, own: list[str]) -> list[int]:
        """Return the processes outside `own` that have the mark, or a parent in the service."""
        pids = set(procfs.pids())
        self._foreign &= pids
        inside = {pid for cgroup in own for pid in service_groups.members(cgroup)}
        found: list[int] = []
        for pid in sorted(pids - self._foreign - inside):
            path, stat = self.cgroup(pid), procfs.stat(pid)
            if stat is None or is_inside(path, own) or path.endswith("/init.scope"):
                continue  # systemd may be about to move it into the unit
            is_child = stat.parent in inside or stat.parent in found
            if is_child or (not path.endswith(".service") and self._has_mark(pid)):
                found.append(pid)
            elif not procfs.is_silent(pid) or not stat.rss:  # else its exec is in progress
                self._foreign.add(pid)
        return found

    def _has_mark(self, pid: int) -> bool:
        return self._mark in procfs.read_all(f"/proc/{pid}/environ").split(b"\0")


def cgroup_of(pid: int) -> str:
    """Return a process's cgroup path below the cgroup2 mount; "" for the root or if it exited."""
    try:
        return own_path(Path(f"/proc/{pid}/cgroup").read_text())
    except OSError:
        return ""


def is_inside(path: str, cgroups: list[str]) -> bool:
    return any(f"{path}/".startswith(f"{cgroup}/") for cgroup in cgroups)


def move_tree(pid: int, cgroup: str) -> None:
    """Move a process and its descendants into the cgroup directory `cgroup`. Raises OSError.

    A process is moved before its children are listed, so no new child is missed.
    """
    waiting = [pid]
    while waiting:
        one = waiting.pop()
        with contextlib.suppress(ProcessLookupError):
            Path(cgroup, "cgroup.procs").write_text(str(one))
        waiting += service_groups.children(one)


def is_alive(pid: int) -> bool:
    stat = procfs.stat(pid)
    return stat is not None and (stat.threads > 1 or not stat.flags & procfs.PF_EXITING)


def is_in_container(pid: int) -> bool:
    """Return True if a process is in another pid namespace than this one."""
    try:
        return not Path(f"/proc/{pid}/ns/pid").samefile("/proc/self/ns/pid")
    except OSError:
        return False


def _own_ancestry() -> Iterator[int]:
    """Yield this process and its ancestors, which adopt orphans but do not restart them."""
    yield from (0, 1)
    pid = os.getpid()
    while stat := procfs.stat(pid):
        yield pid
        pid = stat.parent
