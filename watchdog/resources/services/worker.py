"""Runs the agent actions of one service, and watches its main process.

Before its start or promotion begins, a service is placed in a cgroup that the guardian process can
kill. The result of every action is confirmed with the agent's monitor.
"""

import asyncio
import contextlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from watchdog.guardian.hooks.hook_group import own_path
from watchdog.guardian.programs import processes
from watchdog.guardian.resources import service_groups
from watchdog.guardian.resources.database import TICKS
from watchdog.guardian.resources.service_groups import ServiceGroups, is_populated
from watchdog.log.writer import LogWriter
from watchdog.plan.services import MonitorPlan, ServicePlan
from watchdog.resources.agents import running
from watchdog.resources.agents.agent import Agent
from watchdog.resources.agents.calls import AgentCall, AgentContext
from watchdog.resources.agents.results import AgentResult, CallExit
from watchdog.resources.services.rules.state import AgentJob, State
from watchdog.resources.services.units import UnitDropIns, is_main_process
from watchdog.timing import clock

SETTLE_MS: Final = 2_000
"""How long an agent may still report the old state, and how long processes may take to exit."""
PAUSE_MIN_S: Final = 0.005
PAUSE_MAX_S: Final = 0.25

Outcome = tuple[State, str]


class ServiceWorker:
    """Runs one service's jobs in turn. Calls `died` with a reason when the main process exits."""

    def __init__(
        self,
        plan: ServicePlan,
        context: AgentContext,
        groups: ServiceGroups,
        units: UnitDropIns,
        log: LogWriter,
        tasks: asyncio.TaskGroup,
        died: Callable[[str], None],
    ) -> None:
        self.agent = Agent(plan, context, self._run)
        self.pid = 0
        self.probe_ms: int | None = None
        self.probe_timeout_ms = plan.monitors[0].timeout_ms
        self._plan = plan
        self._groups = groups
        self._readers = groups.readers(plan.name)
        self._units = units
        self._log = log
        self._on_died = died
        self._tasks = tasks
        self._call_cgroup = ""
        """The cgroup for the next agent call. Monitors use none: entering takes milliseconds."""
        self._start_cgroup = ""
        self._began_ticks = 0
        self._had_processes = False
        self._is_demoted = False
        self._start_failed_harmlessly = False
        """The last start failed in a way that cannot have acquired shared storage."""
        self._watching: asyncio.Task[None] | None = None

    async def execute(self, job: AgentJob, *, is_up: bool) -> Outcome:
        """Run a job, and return the resulting state. `is_up`: the service is believed to run."""
        self._call_cgroup = ""
        try:
            if job.verb == "monitor":
                return await self._probe(job.monitor if is_up else None)
            if job.verb == "follow":
                result = await self.agent.follow(job.leader)
                return result.state, result.text
            pid = self.pid
            self._unwatch()
            if job.verb == "stop":
                return await self._stop(job.epoch, pid, is_up=is_up)
            return await self._change_role(job)
        except OSError as error:
            return "stop_failed" if job.verb == "stop" else "failed", f"{job.verb}: {error}"

    def has_emptied(self) -> bool:
        """Return True, once, when a service with no known main pid has lost its last process."""
        if not self._had_processes or self.pid or self._has_processes():
            return False
        self._had_processes = False
        return True

    # --- actions

    async def _run(self, call: AgentCall) -> CallExit:
        if call.leaves_daemons:  # the `cat` draining their output must not count as the service
            service_groups.make(self._readers)
        return await running.run(call, self._call_cgroup, self._readers)

    async def _monitor(self, monitor: MonitorPlan | None = None) -> AgentResult:
        self._call_cgroup = ""
        result = await self.agent.monitor(monitor)
        self.probe_ms = result.took_ms
        self.probe_timeout_ms = (monitor or self._plan.monitors[0]).timeout_ms
        if result.advice:
            self._log.warning("agent_advice", service=self._plan.name, why=result.advice)
        if result.state == "promoted" and self._plan.where != "promoted":
            return result._replace(state="running")
        if result.state == "failed" and self._is_absent():
            return result._replace(state="stopped")
        return result

    def _is_absent(self) -> bool:
        """Return True if the agent is not installed, and nothing that it started remains."""
        return self._is_missing() and not self._has_processes() and not self._needs_proof()

    def _is_missing(self) -> bool:
        return self._plan.kind != "systemd" and not os.access(self._plan.target, os.X_OK)

    def _needs_proof(self) -> bool:
        """Return True if killing cannot stop the service, so its monitor must confirm the stop."""
        return self._plan.name in self._groups.owed() and not self._start_failed_harmlessly

    async def _probe(self, monitor: MonitorPlan | None) -> Outcome:
        if monitor is None and self.agent.unit and self._plan.where != "everywhere":
            with contextlib.suppress(OSError):  # the start retries this, and reports the error
                await self._units.bind(self.agent.unit, self._plan)
        result = await self._monitor(monitor)
        if result.ok and not self.pid:
            await self._find_main_process()
        if result.ok:
            self._require_stop_unless_killable()
        is_first = monitor is None and result.ok and self._plan.where == "promoted"
        if is_first and self.pid and not self._has_processes():
            return "failed", "it was started outside of quorumdog"
        return result.state, f"monitor reports {result.state}: {result.text}"

    async def _change_role(self, job: AgentJob) -> Outcome:
        """Start, promote or demote the service, and wait until the monitor confirms it."""
        plan, groups, agent = self._plan, self._groups, self.agent
        action, goal, timeout_ms = {
            "start": (agent.start, "running", plan.start_timeout_ms),
            "promote": (agent.promote, "promoted", plan.promote_timeout_ms),
            "demote": (agent.demote, "running", plan.demote_timeout_ms),
        }[job.verb]
        if job.epoch and job.verb != "demote":
            self._call_cgroup = await self._bind_to_lease(job.epoch)
        else:
            self._call_cgroup = groups.kept(plan.name)
            service_groups.make(self._call_cgroup)
        began_ms = clock.now_ms()
        if job.verb == "start":
            self._start_cgroup, self._began_ticks = self._call_cgroup, began_ms * TICKS // 1000
        self._start_failed_harmlessly = False
        is_missing = self._is_missing()
        result = await action()
        cannot_have_storage = is_missing or result.is_hard or not plan.shared_storage
        is_harmless = job.verb == "start" and cannot_have_storage
        await self._find_main_process(watches=False)
        if not result.ok:
            self._start_failed_harmlessly = is_harmless
            return "failed", f"{job.verb}: {result.text}"
        result = await self._poll(lambda found: found.state == goal, began_ms + timeout_ms)
        if result.state != goal:
            self._start_failed_harmlessly = is_harmless
            return "failed", f"after {job.verb}, monitor reports {result.state}: {result.text}"
        self._is_demoted = job.verb == "demote"
        if self._is_demoted:
            groups.release(plan.name)
        await self._find_main_process()
        self._had_processes = self._has_processes()
        if not plan.shared_storage and self._is_killable():
            groups.waive(plan.name)
        return result.state, ""

    async def _bind_to_lease(self, epoch: int) -> str:
        """Register the cgroups to kill at lease expiry; return the cgroup to run the agent in."""
        plan, groups = self._plan, self._groups
        if self.agent.unit:
            await self._units.bind(self.agent.unit, self._plan)
            cgroup = (await self.agent.processes()).cgroup
            if cgroup:
                groups.link(plan.name, groups.mount + cgroup)
            elif self.agent.unit.endswith(".service"):
                raise OSError(f"systemd reports no cgroup for {self.agent.unit}")
        if plan.where == "promoted":
            groups.link(plan.name, groups.kept(plan.name))
        groups.owe(plan.name)  # require the agent's stop until a kill is known to suffice
        return groups.hold(plan.name, epoch)

    async def _stop(self, epoch: int, pid: int, *, is_up: bool) -> Outcome:
        plan, groups = self._plan, self._groups
        cgroups = groups.all_of(plan.name)
        if epoch and groups.epoch_of(plan.name) == epoch:
            self._call_cgroup = groups.held(plan.name, epoch)
        else:
            self._call_cgroup = groups.stopping(plan.name)
            service_groups.make(self._call_cgroup)
        until_ms = clock.now_ms() + plan.stop_timeout_ms
        stop = await self.agent.stop()
        found = None
        if stop.ok:  # many scripts only send a signal
            if is_up and pid:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(_wait_for_exit(pid), (until_ms - clock.now_ms()) / 1000)
            found = await self._poll(lambda one: not one.ok, until_ms)
            if is_up:
                await _wait_until(lambda: not any(map(is_populated, cgroups)))
        if found is None or found.ok:
            why = stop.text if found is None else "it is still running"
            self._log.warning("service_killed", service=plan.name, why=f"stop: {why}")
            unit = (await self.agent.processes()).cgroup
            cgroups += [groups.mount + unit] if unit else []
        is_empty = await _wait_until(lambda: not sum(map(service_groups.kill, cgroups)))
        needs_proof = self._needs_proof() or (plan.shared_storage and is_up)
        if found is None or found.ok or (needs_proof and found.state != "stopped"):
            found = await self._poll(lambda one: one.state == "stopped", 0)
        if is_empty and _has_stopped(stop, found, needs_proof=needs_proof):
            groups.release(plan.name)
            self._start_cgroup, self._start_failed_harmlessly = "", False
            return "stopped", ""
        if plan.where != "everywhere":
            groups.owe(plan.name)
        reported = found.text if found.is_hard else found.state
        left = f"monitor reports {reported}" if is_empty else "processes remain"
        return "stop_failed", f"after SIGKILL, {left}; stop: {stop.text}"

    async def _poll(self, is_reached: Callable[[AgentResult], bool], until_ms: int) -> AgentResult:
        """Monitor until `is_reached` is true, `until_ms` passes, or the service has no process."""
        soon_ms, pause_s = clock.now_ms() + SETTLE_MS, PAUSE_MIN_S
        while not is_reached(result := await self._monitor()):
            is_alive = result.ok or self._has_processes() or is_populated(self._readers)
            if clock.now_ms() >= max(soon_ms, until_ms if is_alive else 0):
                break
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_MAX_S)
        return result

    # --- processes

    def _has_processes(self) -> bool:
        return any(map(is_populated, self._groups.all_of(self._plan.name)))

    def _is_killable(self) -> bool:
        """Return True if killing the service's cgroups would kill its main process.

        If the main process is unknown, any process in those cgroups counts.
        """
        if self._plan.beyond_kill:
            return False
        if not self.pid:
            return self._has_processes()
        return _is_inside(self._cgroup_of(self.pid), self._groups.all_of(self._plan.name))

    def _require_stop_unless_killable(self) -> None:
        is_active = not self._is_demoted and self._groups.epoch_of(self._plan.name)
        if is_active and not self._is_killable():
            self._groups.owe(self._plan.name)

    def _cgroup_of(self, pid: int) -> str:
        return f"{self._groups.mount}/{cgroup_of(pid)}"

    async def _find_main_process(self, *, watches: bool = True) -> None:
        """Put the service's main process under cgroup control; if `watches`, watch for its exit."""
        self._call_cgroup = ""
        if self.agent.unit and not self._plan.pid_file and not watches:
            return
        pid, cgroup = await self.agent.processes()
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
            await _wait_for_exit(pid)
            new_pid, cgroup = await self.agent.processes() if self._plan.pid_file else (0, "")
            if new_pid in (0, pid):
                break
            self.pid = pid = new_pid
            with contextlib.suppress(OSError):  # the agent's stop is then required
                await self._confine(pid, cgroup)
            with contextlib.suppress(OSError):  # the next monitor retries this
                self._require_stop_unless_killable()
        self.pid, self._watching = 0, None
        self._on_died(f"its process {pid} has exited")

    def _unwatch(self) -> None:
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


def _has_stopped(stop: AgentResult, found: AgentResult, *, needs_proof: bool) -> bool:
    """Return True if the results of `stop` and of the next monitor show a stopped service.

    A failing monitor (`found`) after a successful stop suffices, unless `needs_proof`. In that case
    the monitor must report "stopped"; "not installed" counts as that only after a successful stop.
    """
    if needs_proof:
        return found.state == "stopped" and (stop.ok or not found.is_hard)
    return found.state == "stopped" or (stop.ok and not found.ok)


async def _wait_for_exit(pid: int) -> None:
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


async def _wait_until(is_done: Callable[[], bool]) -> bool:
    """Poll `is_done` for up to two seconds. Return False on timeout."""
    until_ms = clock.now_ms() + SETTLE_MS
    while not is_done():
        if clock.now_ms() >= until_ms:
            return False
        await asyncio.sleep(PAUSE_MIN_S)
    return True
