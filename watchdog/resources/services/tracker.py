"""Tracks the processes of one service: its cgroups, and its main process.

Before its start or promotion begins, a service is placed in a cgroup that the guardian process can
kill.
"""

import asyncio
import contextlib
import os
from collections.abc import Callable
from pathlib import Path

from watchdog.guardian.hooks.hook_group import own_path
from watchdog.guardian.programs import processes
from watchdog.guardian.resources.database import TICKS
from watchdog.guardian.resources.service_groups import ServiceGroups, is_populated
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.agent import Agent
from watchdog.resources.services.units import UnitDropIns, is_main_process


class ProcessTracker:
    """Keeps a service's processes killable. Calls `died` with a reason when the main one exits."""

    def __init__(
        self,
        agent: Agent,
        groups: ServiceGroups,
        units: UnitDropIns,
        tasks: asyncio.TaskGroup,
        died: Callable[[str], None],
    ) -> None:
        self.pid = 0
        """The main process; 0 if unknown."""
        self._agent = agent
        self._groups = groups
        self._units = units
        self._tasks = tasks
        self._on_died = died
        self._start_cgroup = ""
        self._began_ticks = 0
        self._had_processes = False
        self._is_demoted = False
        self._watching: asyncio.Task[None] | None = None

    @property
    def _plan(self) -> ServicePlan:
        return self._agent.service

    def on_starting(self, cgroup: str, now_ms: int) -> None:
        """Record that the agent's start is about to run in `cgroup`."""
        self._start_cgroup, self._began_ticks = cgroup, now_ms * TICKS // 1000

    async def on_role_reached(self, *, is_demoted: bool) -> None:
        """Begin to watch a service whose start, promotion or demotion has been confirmed."""
        self._is_demoted = is_demoted
        if is_demoted:
            self._groups.release(self._plan.name)
        await self.find_main_process()
        self._had_processes = self.has_processes()
        if not self._plan.shared_storage and self._is_killable():
            self._groups.waive(self._plan.name)

    def on_stopped(self) -> None:
        self._groups.release(self._plan.name)
        self._start_cgroup = ""

    def has_emptied(self) -> bool:
        """Return True, once, when a service with no known main pid has lost its last process."""
        if not self._had_processes or self.pid or self.has_processes():
            return False
        self._had_processes = False
        return True

    async def bind_to_lease(self, epoch: int) -> str:
        """Register the cgroups to kill at lease expiry; return the cgroup to run the agent in."""
        plan, groups = self._plan, self._groups
        if self._agent.unit:
            await self._units.bind(self._agent.unit, self._plan)
            cgroup = (await self._agent.processes()).cgroup
            if cgroup:
                groups.link(plan.name, groups.mount + cgroup)
            elif self._agent.unit.endswith(".service"):
                raise OSError(f"systemd reports no cgroup for {self._agent.unit}")
        if plan.where == "promoted":
            groups.link(plan.name, groups.kept(plan.name))
        groups.owe(plan.name)  # require the agent's stop until a kill is known to suffice
        return groups.hold(plan.name, epoch)

    def has_processes(self) -> bool:
        return any(map(is_populated, self._groups.all_of(self._plan.name)))

    def _is_killable(self) -> bool:
        """Return True if killing the service's cgroups would kill its main process.

        If the main process is unknown, any process in those cgroups counts.
        """
        if self._plan.beyond_kill:
            return False
        if not self.pid:
            return self.has_processes()
        return _is_inside(self._cgroup_of(self.pid), self._groups.all_of(self._plan.name))

    def require_stop_unless_killable(self) -> None:
        is_active = not self._is_demoted and self._groups.epoch_of(self._plan.name)
        if is_active and not self._is_killable():
            self._groups.owe(self._plan.name)

    def _cgroup_of(self, pid: int) -> str:
        return f"{self._groups.mount}/{cgroup_of(pid)}"

    async def find_main_process(self, *, watches: bool = True) -> None:
        """Put the service's main process under cgroup control; if `watches`, watch for its exit."""
        if self._agent.unit and not self._plan.pid_file and not watches:
            return
        pid, cgroup = await self._agent.processes()
        if not pid or processes.stat_of(pid) is None:
            return
        await self._confine(pid, cgroup)
        if watches:
            self.pid, self._watching = pid, self._tasks.create_task(self._watch(pid))

    async def _confine(self, pid: int, unit_cgroup: str) -> None:
        # A pid file may be stale or wrong: accept only a process created after the start began.
        stat = processes.stat_of(pid)
        if not self._start_cgroup or stat is None or stat.start < self._began_ticks:
            return
        of_unit = [self._groups.mount + unit_cgroup] if unit_cgroup else []
        path = self._cgroup_of(pid)
        if _is_inside(path, of_unit + self._groups.all_of(self._plan.name)):
            return
        unit = Path(path).name
        if self._plan.where == "coordinator" and await is_main_process(pid, unit):
            self._groups.link(self._plan.name, path)
            await self._units.bind(unit, self._plan)
        elif self._plan.where != "everywhere":
            _move_tree(pid, self._start_cgroup)

    async def _watch(self, pid: int) -> None:
        """Wait for the main process to exit, and report the exit.

        If the pid file names a new process, as after an nginx upgrade, watch that one instead.
        """
        while True:
            await wait_for_exit(pid)
            new_pid, cgroup = await self._agent.processes() if self._plan.pid_file else (0, "")
            if new_pid in (0, pid):
                break
            self.pid = pid = new_pid
            with contextlib.suppress(OSError):  # the agent's stop is then required
                await self._confine(pid, cgroup)
            with contextlib.suppress(OSError):  # the next monitor retries this
                self.require_stop_unless_killable()
        self.pid, self._watching = 0, None
        self._on_died(f"its process {pid} has exited")

    def unwatch(self) -> None:
        if self._watching is not None:
            self._watching.cancel()
        self.pid, self._watching, self._had_processes = 0, None, False


def cgroup_of(pid: int) -> str:
    """Return a process's cgroup path below the cgroup2 mount; "" for the root or if it exited."""
    try:
        return own_path(Path(f"/proc/{pid}/cgroup").read_text())
    except OSError:
        return ""


def _move_tree(pid: int, cgroup: str) -> None:
    """Move a process and its descendants back into `cgroup`, which `su` may have made them leave.

    A process is moved before its children are listed, so no new child is missed. Raises OSError.
    """
    generation = {pid}
    while generation:
        for one in generation:
            with contextlib.suppress(ProcessLookupError):
                Path(cgroup, "cgroup.procs").write_text(str(one))
        pids = [int(path.name) for path in Path("/proc").iterdir() if path.name.isdigit()]
        generation = {
            one for one in pids if (stat := processes.stat_of(one)) and stat.parent in generation
        }


def _is_inside(path: str, cgroups: list[str]) -> bool:
    return any(map(Path(path).is_relative_to, cgroups))


async def wait_for_exit(pid: int) -> None:
    try:
        descriptor = os.pidfd_open(pid)
    except OSError:
        return
    loop, exited = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(descriptor, exited.set)
    try:
        await exited.wait()
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)
