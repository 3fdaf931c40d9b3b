"""Runs the agent actions of one service, and determines the state in which they leave it.

`ServiceWorker` confirms each start, stop, promotion and demotion with the agent's monitor. Before
it reports a failure, it asks `OutsideWatch` whether an administrator or a package upgrade is
restarting the service, and if so waits for the result.
"""

import asyncio
import contextlib
import fcntl
import os
import struct
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.guardian.resources import service_groups
from watchdog.guardian.resources.service_groups import ServiceGroups, is_populated
from watchdog.log.writer import LogWriter
from watchdog.plan.services import MonitorPlan, ServicePlan
from watchdog.resources.agents import agent_files, running
from watchdog.resources.agents.agent import Agent
from watchdog.resources.agents.calls import (
    AgentCall,
    AgentContext,
    AgentResult,
    CallExit,
    CloneEvent,
)
from watchdog.resources.agents.running import wait_for_exit
from watchdog.resources.agents.systemd import UnitStatus
from watchdog.resources.services import server_probes
from watchdog.resources.services.drivers import client_of, driver_of
from watchdog.resources.services.rules.outside_restart import (
    OutsideEvidence,
    OutsideStep,
    OutsideWait,
    evidence_of,
)
from watchdog.resources.services.rules.state import AgentJob, State, Verb
from watchdog.resources.services.tracker import ProcessTracker
from watchdog.resources.services.units import UnitDropIns
from watchdog.system import procfs
from watchdog.timing import clock

PACKAGE_LOCKS: Final = (
    "/var/lib/dpkg/lock-frontend",
    "/var/lib/dpkg/lock",
    "/var/lib/rpm/.rpm.lock",
    "/usr/lib/sysimage/rpm/.rpm.lock",
)
SCRIPT_ACTIONS: Final = {b"stop", b"start", b"restart", b"try-restart", b"force-reload"}
POLL_S: Final = (0.02, 0.5)
"""The initial and the maximum polling interval while someone else restarts a service."""
AFTERMATH_MS: Final = 2_000
"""For this long after someone else has restarted a service, an outage of a dependent service is
attributed to that restart, and is not counted as a failure."""
UNDECIDED: Final = (OutsideEvidence.NONE, OutsideEvidence.DEPENDENCY)
PF_FORKNOEXEC: Final = 0x40
"""The flag in /proc/PID/stat of a process that has forked without exec. A subshell that an init
script leaves behind has the script's command line, and must not be taken for a restart."""
_FLOCK: Final = struct.Struct("hhqqi4x")


class OutsideWatch:
    """Follows the restarts of one service by an administrator or a package."""

    def __init__(self, agent: Agent, log: LogWriter) -> None:
        self.waiting = ""
        """What is being waited for, as text for `status`; "" if no restart is in progress."""
        self.ended_ms: int | None = None
        """When the last restart ended."""
        self.is_paused = False
        self.wants_start = False
        """True if someone else has left the service stopped, and quorumdog will start it again on
        this node as soon as `start_blocker` is empty."""
        self.start_blocker = ""
        self.dependencies: Sequence[OutsideWatch] = ()
        self._agent = agent
        self._log = log
        self._confirmed = UnitStatus()
        self._has_seen_script = False

    def confirm(self, pid: int) -> None:
        """Record that the instance with the main process `pid` (0 if unknown) is healthy."""
        self._confirmed = self._agent.unit_status._replace(pid=pid)
        self._has_seen_script = False

    def is_recent(self, within_ms: int) -> bool:
        """Return True if a restart is in progress, or has ended in the last `within_ms`."""
        has_ended = self.ended_ms is not None and clock.now_ms() - self.ended_ms < within_ms
        return bool(self.waiting) or has_ended

    def finish(self) -> None:
        self.wants_start = False
        if self.waiting:
            self.waiting, self.ended_ms = "", clock.now_ms()

    async def evidence(self) -> OutsideEvidence:
        """Return the signs that someone else is stopping or restarting this very service."""
        plan = self._agent.service
        if self._agent.unit:
            unit = await self._agent.show_unit()
            pid = unit.pid or agent_files.pid_in(plan.pid_file)
            return evidence_of(unit._replace(pid=pid), self._confirmed)
        if not plan.pid_file and plan.where != "everywhere":
            return OutsideEvidence.NONE  # the new instance could not be put under the lease
        if is_script_running(plan.target):
            self._has_seen_script = True
            return OutsideEvidence.BUSY
        if not self._has_seen_script:
            return OutsideEvidence.NONE
        is_back = (await self._agent.monitor()).ok
        return OutsideEvidence.BACK if is_back else OutsideEvidence.STOPPED

    async def explanation(self) -> OutsideEvidence:
        """Return the evidence that someone else is restarting this service or a dependency."""
        own = await self.evidence()
        # systemd stops a unit together with one that it requires, but does not start it again.
        if own not in (OutsideEvidence.NONE, OutsideEvidence.STOPPED):
            return own
        for other in self.dependencies:
            if other.is_recent(AFTERMATH_MS) or await other.evidence() is not OutsideEvidence.NONE:
                return OutsideEvidence.DEPENDENCY
        return own

    async def wait(
        self, evidence: OutsideEvidence, is_healthy: Callable[[], Awaitable[bool]]
    ) -> tuple[OutsideStep, str]:
        """Wait for someone else's restart to end; return (ADOPT, START or FAIL, the reason).

        `is_healthy` is called whenever there is no direct evidence of a restart, because the
        service may already be back. The caller must call `finish` afterwards.
        """
        plan, (pause_s, longest_s) = self._agent.service, POLL_S
        wait = OutsideWait(plan, clock.now_ms())
        while True:
            step = wait.decide(
                evidence, clock.now_ms(), is_upgrading=is_upgrading(), is_paused=self.is_paused
            )
            if not self.wants_start:
                self.start_blocker = wait.text  # until the planner has answered
            self.wants_start = step is OutsideStep.START
            text = self.start_blocker if self.wants_start else wait.text
            if step is not OutsideStep.WAIT and not (self.wants_start and text):
                self.waiting = self.waiting or "it was restarted outside quorumdog"
                return step, wait.text
            if self.waiting != text:
                self.waiting = text
                self._log.info("service_restarting", service=plan.name, why=text)
            await asyncio.sleep(pause_s)
            pause_s = min(1.5 * pause_s, longest_s)
            evidence = await self.explanation()
            if evidence in UNDECIDED and await is_healthy():  # for example after a reload
                evidence = OutsideEvidence.BACK


def is_upgrading(locks: Sequence[str] = PACKAGE_LOCKS) -> bool:
    """Return True if a package manager holds one of its locks. This takes no lock itself."""
    wanted = _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)
    for path in locks:
        with contextlib.suppress(OSError), Path(path).open("rb") as file:
            if _FLOCK.unpack(fcntl.fcntl(file, fcntl.F_GETLK, wanted))[0] == fcntl.F_WRLCK:
                return True
    return False


def is_script_running(script: str) -> bool:
    """Return True if someone other than quorumdog is running `script` to start or stop a service.

    A script of the same name in /etc/init.d counts too.
    """
    paths = {os.path.realpath(script), f"/etc/init.d/{script.rpartition('/')[2]}"}
    for pid in procfs.pids():
        words = procfs.read(f"/proc/{pid}/cmdline", 4096).rstrip(b"\0").split(b"\0")
        if len(words) < 2 or words[-1] not in SCRIPT_ACTIONS:
            continue
        # The path may be relative to the working directory of that process.
        path = os.path.realpath(Path(f"/proc/{pid}/cwd", os.fsdecode(words[-2])))
        stat = procfs.stat(pid) if path in paths else None
        if stat is None or stat.flags & PF_FORKNOEXEC:
            continue
        if b"QUORUMDOG_SERVICE=" not in procfs.read_all(f"/proc/{pid}/environ"):
            return True
    return False


SETTLE_MS: Final = 2_000
"""How long an agent may still report the old state, and how long processes may take to exit."""
UNIT_SETTLE_MS: Final = 100_000
"""The longest wait for a unit to reach its new state after systemctl has returned. The unit's own
timeouts cannot serve as the limit, because they may be infinite."""
DEMOTE_RESTART_S: Final = 5.0
RESTARTING_MS: Final = 2_000
"""For this long after a crash, a server that mysqld_safe restarts is killed instead of stopped.
Later it may have accepted writes."""
PID_FILE_POLL_S: Final = 0.05
EXIT_MS: Final = 30_000
"""How long a start waits for a killed server to free its memory, or for its disk to return."""
PAUSE_MIN_S: Final = 0.005
PAUSE_MAX_S: Final = 0.25

Outcome = tuple[State, str]


class ActionError(NamedTuple):
    action: str = ""
    why: str = ""
    """The action, a colon, a space and the error. Versions up to 0.5.0 rely on that form."""

    def action_of(self, why: str) -> str:
        """Return the action if `why` is this error, and "" if a job has ended with another text."""
        return self.action if why == self.why else ""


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
        self.client = client_of(plan, context.directory)
        """The one connection to a Redis or MariaDB, for a built-in agent and the watch."""
        self.agent = Agent(plan, context, self._run, driver_of(plan, self.client))
        self.tracker = ProcessTracker(
            self.agent, groups, units, context.directory, log, tasks, self._on_died
        )
        self._died = died
        self._crashed_ms: int | None = None
        self.outside = OutsideWatch(self.agent, log)
        self.failed_unit: UnitStatus | None = None
        """The status of the unit that has just died, until its log has been read."""
        self.last_error = ActionError()
        self.partners: list[str] = []
        """The services that share units with this one."""
        self.probe_ms: int | None = None
        self.probe_timeout_ms = plan.monitors[0].timeout_ms
        self._healthy = self.agent.family
        """The units as they were when the service was last found healthy."""
        self._plan = plan
        self._groups = groups
        self._readers = groups.readers(plan.name)
        self._units = units
        self._log = log
        self._tasks = tasks
        self._call_cgroup = ""
        """The cgroup in which the next agent call runs. It is "" for a monitor, because moving a
        process into a cgroup takes milliseconds."""
        self._is_stopping = False
        self._is_probing = False
        """True if the current job only monitors a service that is not running. The agent then runs
        without a subreaper to track its children, which saves two forks."""
        self._start_failed_harmlessly = False
        """The last start failed in a way that cannot have acquired shared storage."""

    async def execute(self, job: AgentJob, *, is_up: bool) -> Outcome:
        """Run a job, and return the resulting state. `is_up`: the service is believed to run."""
        self._call_cgroup, self._is_stopping = "", job.verb == "stop"
        self._is_probing = job.verb == "monitor" and not is_up
        try:
            if self._is_probing and self.tracker.is_dying():
                return "stopped", ""
            if job.verb == "start" and not await _wait_until(
                lambda: not self.tracker.is_dying(), EXIT_MS, PAUSE_MAX_S
            ):
                why = "its killed process has not exited yet; check its disk"
                return "failed", self._record_error("start", why)
            if job.suspicion is not None:
                return await self._examine(job.suspicion, is_up=is_up)
            if job.verb == "monitor":
                return await self._probe_and_mark(job, is_up=is_up)
            if job.verb == "follow":
                result = await self.agent.follow(job.leader)
                self.tracker.verify()
                return result.state, result.text
            pid = self.pid
            self.tracker.unwatch()
            if job.verb == "stop":
                return await self._stop(job.epoch, pid, is_up=is_up, limit_ms=job.kill_after_ms)
            return await self._change_role_watched(job, pid)
        except OSError as error:
            why = self._record_error(job.verb, str(error))
            return "stop_failed" if job.verb == "stop" else "failed", why

    async def notify(self, event: CloneEvent) -> AgentResult:
        """Send the agent a notification. No job may run meanwhile."""
        self._call_cgroup, self._is_stopping = "", False
        try:
            return await self.agent.notify(event)
        except OSError as error:
            return AgentResult(False, "failed", str(error))

    def redefine(self, plan: ServicePlan) -> None:
        """Use settings that need no restart from the next agent call on."""
        self._plan = plan
        self.agent.redefine(plan)

    def close(self) -> None:
        """Remove what is left of a stopped service that is no longer managed."""
        self.tracker.unwatch()
        self._units.managed.discard(self.agent.unit)
        self._groups.forget(self._plan.name)

    @property
    def pid(self) -> int:
        """The service's main process; 0 if unknown."""
        return self.tracker.pid

    def _on_died(self, why: str) -> None:
        self._crashed_ms = clock.now_ms()
        self._died(why)

    # --- actions

    async def _run(self, call: AgentCall) -> CallExit:
        if call.leaves_daemons:  # the `cat` draining their output must not count as the service
            service_groups.make(self._readers)
        reapers = ""
        is_tracked = not self._is_stopping and (call.leaves_daemons or not self._is_probing)
        if (call.argv[0] == self._plan.target or call.leaves_daemons) and is_tracked:
            reapers = self._groups.reapers(self._plan.name)
            service_groups.make(reapers)
        return await running.run(call, self._call_cgroup, self._readers, reapers)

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
        return self._is_missing() and not self.tracker.has_processes() and not self._needs_proof()

    def _is_missing(self) -> bool:
        return self._plan.has_agent_file and not os.access(self._plan.target, os.X_OK)

    def _needs_proof(self) -> bool:
        """Return True if killing cannot stop the service, so its monitor must confirm the stop."""
        return self._plan.name in self._groups.owed() and not self._start_failed_harmlessly

    async def _probe(self, monitor: MonitorPlan | None) -> Outcome:
        if self.agent.unit and not self.agent.family.shown:
            await self.agent.show_unit()
            await self._bind_units()  # first, or the unit could start right after the probe
        result = await self._monitor(monitor)
        await self._bind_units()
        if result.ok and not self.pid:
            await self.tracker.find_main_process()
        if result.ok:
            self.tracker.verify()
        is_first = monitor is None and result.ok and self._plan.where == "promoted"
        is_foreign = result.ok and self._plan.is_builtin and not self.pid
        if is_foreign or (is_first and self.pid and not self.tracker.has_processes()):
            return "failed", "it was started outside of quorumdog"
        if monitor is None and self._plan.where == "promoted" and self.tracker.has_restarted():
            return "failed", "its main process has exited since the start"
        why = f"monitor reports {result.state}: {result.text}"
        if result.ok:
            self._confirm()
        elif monitor and self._plan.where != "promoted":
            return await self._examine(why, is_up=True)
        return result.state, why

    async def _bind_units(self) -> None:
        with contextlib.suppress(OSError):  # the start retries this, and reports the error
            await self.tracker.bind_units()

    async def _examine(self, failure: str, *, is_up: bool) -> Outcome:
        """Wait for a restart outside quorumdog, if there is one. Otherwise report `failure`."""
        plan, outside = self._plan, self.outside
        epoch = self._groups.epoch_of(plan.name)
        if plan.where == "coordinator" and not epoch:
            return "failed", failure or "its lease has expired"
        evidence = await outside.explanation()
        if evidence is OutsideEvidence.NONE and failure:
            return self._failed(failure)
        if evidence is OutsideEvidence.NONE and is_up:
            return await self._probe(plan.monitors[0])
        self.tracker.unwatch()
        if epoch and not self.agent.unit:  # the new instance starts outside of our cgroups
            self._groups.owe(plan.name)
        if evidence is OutsideEvidence.NONE:
            return await self._adopt(0)
        try:
            step, why = await outside.wait(evidence, self._is_healthy)
            if step is OutsideStep.ADOPT:
                return await self._adopt(SETTLE_MS)
            if step is OutsideStep.FAIL:
                return self._failed(why)
            self._is_stopping = True
            state, why = await self._stop(epoch, 0, is_up=False)
            self._is_stopping = False
            if state != "stopped":
                return "failed", why
            state, why = await self._change_role(AgentJob("start", epoch))
            if state == "running":
                self._log.info("service_adopted", service=plan.name, pid=self.pid)
            return state, why
        finally:
            outside.finish()

    async def _is_healthy(self) -> bool:
        if not (await self._monitor()).ok:
            return False
        return not self._plan.pid_file or bool((await self.agent.processes()).pid)

    async def _adopt(self, within_ms: int) -> Outcome:
        """Take over the instance that somebody else has started, once the monitor confirms it."""
        until_ms = clock.now_ms() + within_ms
        while not (result := await self._monitor()).ok:
            if clock.now_ms() >= until_ms:
                return self._failed(f"monitor reports {result.state}: {result.text}")
            await asyncio.sleep(PAUSE_MAX_S)
        self.tracker.on_action("", clock.now_ms())
        await self.tracker.on_role_reached(is_demoted=False)
        self._confirm()
        self._log.info("service_adopted", service=self._plan.name, pid=self.pid)
        return "running", ""

    def _failed(self, why: str) -> Outcome:
        """Return the outcome "failed", adding to `why` what systemd reports about the units."""
        status = self.agent.unit_status
        self.failed_unit = status if self.agent.unit else None
        if (culprit := self.agent.family.culprit) and culprit.name not in why:
            why += f"; {culprit.text}"
        elif status.failure not in why:
            why += f"; {status.unit} {status.failure}"
        if revived := self.agent.family.revived_since(self._healthy):
            why += f"; {revived} has died, and systemd has restarted it"
        return "failed", why

    def _record_error(self, action: Verb, error: str) -> str:
        """Remember that `action` has failed, and return the reason for the job's outcome."""
        self.last_error = ActionError(action, f"{action}: {error}")
        return self.last_error.why

    def _confirm(self) -> None:
        self._healthy = self.agent.family
        self.outside.confirm(self.pid)

    def _settled_ms(self, until_ms: int) -> int:
        """Return the deadline `until_ms`, capped at `UNIT_SETTLE_MS` from now for a unit."""
        return min(until_ms, clock.now_ms() + UNIT_SETTLE_MS) if self.agent.unit else until_ms

    async def _probe_for_stray(self) -> Outcome:
        """Check whether someone else has started a service that should be stopped on this node.

        A monitor that fails counts as "stopped", because it is no reason to stop or fence anything.
        """
        if not self._is_under_test():
            result = await self._monitor()
            await self._bind_units()
            if self._has_leftover() and not result.ok:
                result = result._replace(ok=True, state="running")
            if result.ok and not self._is_under_test():
                if not self.pid:
                    await self.tracker.find_main_process()
                return result.state, f"monitor reports {result.state}: {result.text}"
        return "stopped", ""

    async def _probe_and_mark(self, job: AgentJob, *, is_up: bool) -> Outcome:
        """Run a monitor job, and record whether the service may be active without a lease.

        A failure leaves that open, unless the role was already known (`is_up`).
        """
        plan, groups = self._plan, self._groups
        needs_mark = plan.where != "everywhere" and not self.tracker.was_leased
        if job.is_stray_probe:
            state, why = await self._probe_for_stray()
            needs_mark &= state != "stopped"  # a broken monitor gives that result, too
        else:
            state, why = await self._probe(job.monitor if is_up else None)
        if needs_mark and not (is_up and state == "failed"):
            active = "promoted" if plan.where == "promoted" else "running"
            groups.mark_stray(plan.name, is_stray=state in (active, "failed"))
        return state, why

    def _has_leftover(self) -> bool:
        return bool(self.agent.unit_status.state and self.agent.family.leftover)

    def _is_under_test(self) -> bool:
        return any(map(agent_files.is_under_test, (self._plan.name, *self.partners)))

    async def _change_role_watched(self, job: AgentJob, pid: int) -> Outcome:
        plan, is_start = self._plan, job.verb == "start"
        if plan.is_builtin:
            return await (self._start_unless_frozen(job) if is_start else self._change_role(job))
        if (job.verb == "demote" or plan.lag_unit) and (pid or is_start):
            return await self._change_role_unless_dead(job, pid)
        return await self._change_role(job)

    async def _start_unless_frozen(self, job: AgentJob) -> Outcome:
        """Kill a server that stays suspended. Silence proves nothing during crash recovery."""

        async def watch() -> None:
            frozen_s = 0.0
            while frozen_s < self._plan.hang_timeout_ms / 1000:
                await asyncio.sleep(PAUSE_MAX_S)
                is_frozen = any(map(server_probes.is_frozen, self.tracker.cgroups()))
                frozen_s = frozen_s + PAUSE_MAX_S if is_frozen and not self.outside.is_paused else 0
            limit.reschedule(0)

        watching = self._tasks.create_task(watch())
        try:
            async with asyncio.timeout(None) as limit:
                return await self._change_role(job)
        except TimeoutError:
            self.tracker.kill(self.tracker.cgroups())
            return "failed", self._record_error("start", "its process is frozen")
        finally:
            watching.cancel()

    async def _change_role_unless_dead(self, job: AgentJob, pid: int) -> Outcome:
        """Give up if the service dies: an OCF agent may wait for it until the timeout.

        An agent that restarts the service has `DEMOTE_RESTART_S` to write a new pid file. Those of
        Redis and MariaDB never do that.
        """

        async def watch() -> None:
            nonlocal pid
            while not pid:
                await asyncio.sleep(PID_FILE_POLL_S)
                pid = agent_files.pid_in(self._plan.pid_file)
            current = pid
            while current:
                await wait_for_exit(current)
                if self._plan.lag_unit:
                    break
                await asyncio.sleep(DEMOTE_RESTART_S)
                current = (await self.agent.processes()).pid
            limit.reschedule(0)

        watching = self._tasks.create_task(watch())
        try:
            async with asyncio.timeout(None) as limit:
                return await self._change_role(job)
        except TimeoutError:
            self._crashed_ms = clock.now_ms()
            return "failed", self._record_error(job.verb, f"its process {pid} has exited")
        finally:
            watching.cancel()

    async def _change_role(self, job: AgentJob) -> Outcome:
        """Start, promote or demote the service, and wait until the monitor confirms it."""
        plan, groups, agent = self._plan, self._groups, self.agent
        action, goal, timeout_ms = {
            "start": (agent.start, "running", plan.start_timeout_ms),
            "promote": (agent.promote, "promoted", plan.promote_timeout_ms),
            "demote": (agent.demote, "running", plan.demote_timeout_ms),
        }[job.verb]
        if job.epoch and job.verb != "demote":
            self._call_cgroup = await self.tracker.bind_to_lease(job.epoch)
        else:
            self._call_cgroup = groups.kept(plan.name)
            service_groups.make(self._call_cgroup)
        began_ms = clock.now_ms()
        self.tracker.on_action(self._call_cgroup if job.verb == "start" else "", began_ms)
        self._start_failed_harmlessly = False
        is_missing = self._is_missing()
        result = await action()
        self._call_cgroup = ""
        cannot_have_storage = is_missing or result.is_hard or not plan.shared_storage
        is_harmless = job.verb == "start" and cannot_have_storage
        await self.tracker.find_main_process(watches=False)
        if not result.ok:
            self._start_failed_harmlessly = is_harmless
            return "failed", self._record_error(job.verb, result.text)
        result = await self._poll(
            lambda found: found.state == goal, self._settled_ms(began_ms + timeout_ms)
        )
        if result.state != goal:
            self._start_failed_harmlessly = is_harmless
            return self._failed(f"after {job.verb}, monitor reports {result.state}: {result.text}")
        await self.tracker.on_role_reached(is_demoted=job.verb == "demote")
        if plan.is_builtin and not self.pid:
            state, why = self._failed("its process has exited")
            return state, self._record_error(job.verb, why)
        self._confirm()
        return result.state, ""

    async def _stop(
        self, epoch: int, pid: int, *, is_up: bool, limit_ms: int | None = None
    ) -> Outcome:
        """Stop the service through its agent, kill what is left, and confirm the result."""
        plan, groups = self._plan, self._groups
        groups.forbid_start(plan.name)  # or a socket could start its unit again
        cgroups = self.tracker.cgroups()
        if epoch and groups.epoch_of(plan.name) == epoch:
            self._call_cgroup = groups.held(plan.name, epoch)
        else:
            self._call_cgroup = groups.stopping(plan.name)
            service_groups.make(self._call_cgroup)
        if limit_ms is not None or self.tracker.is_dying():
            await self._end_within(limit_ms or 0, cgroups)
            if self.tracker.is_dying():  # the agent would wait for it
                self.tracker.on_stopped()
                return "stopped", ""
        self._prevent_restart(cgroups)
        until_ms = clock.now_ms() + plan.stop_timeout_ms
        stop = await self.agent.stop()
        until_ms = self._settled_ms(until_ms)
        found = None
        if stop.ok:  # many scripts only send a signal
            if is_up and pid:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(wait_for_exit(pid), (until_ms - clock.now_ms()) / 1000)
            found = await self._poll(lambda one: not one.ok or self.tracker.respawned(), until_ms)
            if is_up:
                await _wait_until(lambda: not self.tracker.has_processes())
        if found and self._has_leftover():
            found = found._replace(ok=True)
        if found is None or found.ok:
            why = stop.text if found is None else "it is still running"
            self._log.warning("service_killed", service=plan.name, why=f"stop: {why}")
            if self.agent.unit:
                await self.agent.show_unit()
            cgroups += [groups.mount + cgroup for cgroup in self.agent.family.cgroups]
        is_empty = await _wait_until(lambda: not self.tracker.kill(cgroups))
        needs_proof = self._needs_proof() or (plan.shared_storage and is_up)
        left = "processes remain"
        if is_empty:  # otherwise no result of the monitor could confirm the stop
            if found is None or found.ok or (needs_proof and found.state != "stopped"):
                found = await self._poll(lambda one: one.state == "stopped", 0)
            if _has_stopped(stop, found, needs_proof=needs_proof):
                self.tracker.on_stopped()
                self._start_failed_harmlessly = False
                return "stopped", ""
            left = f"monitor reports {found.text if found.is_hard else found.state}"
        return self._after_unconfirmed_stop(f"after SIGKILL, {left}; stop: {stop.text}")

    def _prevent_restart(self, cgroups: list[str]) -> None:
        """Kill mysqld_safe after a crash: the agent's SIGTERM can hang a starting server."""
        crashed_ms, self._crashed_ms = self._crashed_ms, None
        is_recent = crashed_ms is not None and clock.now_ms() - crashed_ms < RESTARTING_MS
        if is_recent and self._plan.uses_mysqld_safe and self.tracker.kill(cgroups):
            why = "stop: mysqld_safe is restarting it, so SIGTERM could hang it"
            self._log.warning("service_killed", service=self._plan.name, why=why)

    def _after_unconfirmed_stop(self, why: str) -> Outcome:
        if self.tracker.is_dying():
            self.tracker.on_stopped()
            return "stopped", ""
        if self._plan.where != "everywhere":
            self.tracker.on_stop_failed()
        return "stop_failed", why

    async def _end_within(self, limit_ms: int, cgroups: list[str]) -> None:
        """Kill a stuck server unless it stops in time. The regular stop then only cleans up."""
        if limit_ms:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.agent.stop(), limit_ms / 1000)
        if self.tracker.has_processes():
            self._log.warning("service_killed", service=self._plan.name, why="stop: it is stuck")
            await _wait_until(lambda: not self.tracker.kill(cgroups))

    async def _poll(self, is_reached: Callable[[AgentResult], bool], until_ms: int) -> AgentResult:
        """Monitor until `is_reached` is true, `until_ms` passes, or the service has no process."""
        soon_ms, pause_s = clock.now_ms() + SETTLE_MS, PAUSE_MIN_S
        while not is_reached(result := await self._monitor()):
            is_alive = result.ok or self.tracker.has_processes() or is_populated(self._readers)
            is_alive &= not self.agent.family.culprit
            has_exited = self._plan.is_builtin and result.state == "stopped"
            if has_exited or clock.now_ms() >= max(soon_ms, until_ms if is_alive else 0):
                break
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_MAX_S)
        return result


def _has_stopped(stop: AgentResult, found: AgentResult, *, needs_proof: bool) -> bool:
    """Return True if the results of `stop` and of the next monitor show a stopped service.

    A failing monitor (`found`) after a successful stop suffices, unless `needs_proof`. In that case
    the monitor must report "stopped"; "not installed" counts as that only after a successful stop.
    """
    if needs_proof:
        return found.state == "stopped" and (stop.ok or not found.is_hard)
    return found.state == "stopped" or (stop.ok and not found.ok)


async def _wait_until(
    is_done: Callable[[], bool], within_ms: int | None = None, pause_s: float = PAUSE_MIN_S
) -> bool:
    """Poll `is_done`. Return False on timeout."""
    until_ms = clock.now_ms() + (SETTLE_MS if within_ms is None else within_ms)
    while not is_done():
        if clock.now_ms() >= until_ms:
            return False
        await asyncio.sleep(pause_s)
    return True
