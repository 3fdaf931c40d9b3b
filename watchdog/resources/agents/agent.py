"""A uniform interface to built-in and OCF agents, LSB scripts, systemd units and custom programs.

Actions never raise: every error becomes an `AgentResult`. Callers run one action at a time.

`AgentTrial` runs an agent through all its actions for `quorumdog service test`, and reports
violations of the OCF and LSB conventions.

A service that is already running is left alone. A service that this test has started is always
stopped again, even after a failed step or an interrupt.
"""

import asyncio
import re
import shutil
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from lifecheck.probes import outcomes
from watchdog.masking import mask
from watchdog.plan.services import MonitorPlan, ServicePlan
from watchdog.resources.agents import agent_files, running
from watchdog.resources.agents.agent_files import provide_tools
from watchdog.resources.agents.builtin import BuiltinAgent
from watchdog.resources.agents.calls import (
    PATH,
    Action,
    AgentContext,
    AgentResult,
    CallExit,
    CloneEvent,
    State,
    StatusText,
    call_for,
    journalctl,
    result_of,
    secrets_of,
    systemctl,
    timeout_of,
)
from watchdog.resources.agents.driver import Driver
from watchdog.resources.agents.server_process import ServerProcess
from watchdog.resources.agents.systemd import UnitFamily, UnitStatus, useful_line
from watchdog.timing import clock

ABSENT_CODES: Final = (2, 5)
"""OCF_ERR_ARGS and OCF_ERR_INSTALLED. The service's files may be on a disk that only the
coordinator mounts, so a probe treats these codes as "stopped", as Pacemaker does.
"""
FRESH_MS: Final = 5
"""For this long after a monitor, `Agent.processes` reuses the monitor's result instead of running
systemctl again."""
DEPTH_MAX: Final = 16
"""How many levels of a unit's dependencies one query discovers."""
JOB_POLL_S: Final = 0.1
SYSTEMD: Final = Path("/run/systemd/system")
"""This directory exists if systemd is the service manager; see sd_booted(3)."""


class ServiceProcesses(NamedTuple):
    pid: int
    """The main process; 0 if unknown."""
    cgroup: str
    """The unit's cgroup, such as /system.slice/app.service; "" if there is no unit."""


class Agent:
    """The resource agent of one service on this node. A built-in one needs its `driver`."""

    def __init__(
        self,
        service: ServicePlan,
        context: AgentContext,
        run: running.Run = running.run,
        driver: Driver | None = None,
    ) -> None:
        self.service = service
        self.context = context
        self.states: Mapping[str, str] = {}
        """The state of the service on each reachable node, for the agent's `notify_*` variables."""
        self._run = run
        self._text: StatusText | None = None
        self.unit = unit_of(service)
        self.unit_status = UnitStatus()
        """The status of the service's unit according to the last `systemctl show`."""
        self.family = UnitFamily(self.unit)
        """The unit and its related units when systemd last answered."""
        self._monitored_ms: int | None = None
        self._builtin: BuiltinAgent | None = None
        if service.is_builtin:
            assert driver is not None, "a built-in agent without a driver"
            process = ServerProcess(service, context.directory, run)
            self._builtin = BuiltinAgent(service, context, driver, process)
        if service.kind in {"lsb", "program"}:
            self._text = StatusText(service.status, agent_files.text_of(service.target))

    def redefine(self, service: ServicePlan) -> None:
        """Use other settings for the same agent and parameters."""
        if self._text is not None and service.status != self.service.status:
            self._text = StatusText(service.status, agent_files.text_of(service.target))
        self.service = service

    def leave_to_others(self, units: Collection[str]) -> None:
        """Exclude the systemd `units` from this service, because other services manage them."""
        self.family = replace(self.family, foreign=units)

    def monitor_also(self, units: Collection[str]) -> None:
        """Also monitor the systemd `units` that this service appears to have started itself.

        A unit qualifies only if the service's start commands, or the scripts that they run, contain
        its name.
        """
        words = self.family.main.start_words if units else []
        files = (agent_files.text_of(x) for x in words if x.startswith("/") and Path(x).is_file())
        text = " ".join([*words, *(file for file in files if file.startswith("#!"))])
        names = {name.removesuffix(".service") for name in re.findall(r"[\w@.:\\-]+", text)}
        named = [unit for unit in units if unit.removesuffix(".service") in names]
        self.family = replace(self.family, suspects=named)

    async def start(self) -> AgentResult:
        """Start the service. A promotable service starts unpromoted."""
        if not self.unit:
            return await self._act("start")
        timeout_ms, others = self.service.start_timeout_ms, [x.name for x in self.family.members]
        # Only the `restarts` option may limit starts, not systemd.
        await self._run(systemctl("reset-failed", self.unit, timeout_ms, others))
        result = await self._await_parts(await self._act("start"), timeout_ms)
        if result.ok and self._builtin:
            await self._show()  # its later actions rely on this cgroup
        if result.ok and self.family.parts and (missing := self.family.unstarted):
            result = AgentResult(False, "failed", missing.text, result.took_ms)
        return result if result.ok else await self._explain(result)

    async def stop(self) -> AgentResult:
        """Stop the service. If that fails while it is promoted, demote it and try again."""
        result = await self._await_parts(await self._act("stop"), self.service.stop_timeout_ms)
        may_be_promoted = not result.ok and self.service.where == "promoted"
        if may_be_promoted and (await self.monitor()).state == "promoted":
            await self.demote()
            return await self._act("stop")
        return result

    async def promote(self) -> AgentResult:
        return await self._act("promote")

    async def demote(self) -> AgentResult:
        return await self._act("demote")

    async def follow(self, node: str) -> AgentResult:
        """Notify the agent that the service was promoted on `node`. This may take a long time."""
        if not self.service.notify_timeout_ms:
            return AgentResult(True, "running", "the agent has no notify action")
        return await self.notify(CloneEvent("post", "promote", node))

    async def notify(self, event: CloneEvent) -> AgentResult:
        return await self._act("notify", event=event)

    async def monitor(self, monitor: MonitorPlan | None = None) -> AgentResult:
        """Run the monitor action; without `monitor` settings, as a one-time OCF probe."""
        if self._builtin:
            return await self._act("monitor", monitor)
        if self.service.kind == "systemd":
            result = result_of(self.service, "monitor", await self._show(monitor))
            self._monitored_ms = clock.now_ms()
        else:
            result = await self._act("monitor", monitor)
            if self.family.related:
                await self._show(monitor)
        if not self.unit_status.state or result.state == "failed":
            return result
        odd = self.family.culprit if result.ok else self.family.leftover
        return result._replace(ok=False, state="failed", text=odd.text) if odd else result

    async def processes(self) -> ServiceProcesses:
        """Return the service's main pid, and the cgroup in which its unit runs or will run."""
        if self._builtin:
            if self.unit and not self.family.main.cgroup:
                await self._show()
            return ServiceProcesses(self._builtin.process.pid, self.family.main.cgroup)
        monitored_ms, self._monitored_ms = self._monitored_ms, None
        if self.unit and (monitored_ms is None or clock.now_ms() - monitored_ms > FRESH_MS):
            await self._show()
        family = self.family if self.unit_status.state else UnitFamily(self.unit)
        pid = family.pid or agent_files.pid_in(self.service.pid_file)
        return ServiceProcesses(pid, family.main.cgroup)

    async def show_unit(self) -> UnitStatus:
        await self._show()
        return self.unit_status

    async def log_line(self, status: UnitStatus) -> str:
        """Return the log line that best explains the unit's failure in `status`; "" if none."""
        if not status.started_us:
            return ""
        journal = await self._run(journalctl(status.unit, status.invocation))
        return outcomes.clean(mask(useful_line(journal.output, status), secrets_of(self.service)))

    async def _show(self, monitor: MonitorPlan | None = None) -> CallExit:
        """Update `family` and `unit_status`. Return what systemd shows of the unit itself."""
        timeout_ms, family = (monitor or self.service.monitors[0]).timeout_ms, self.family
        depth = 0
        while True:
            asked, depth = family.related, depth + 1
            shown = await self._run(systemctl("show", self.unit, timeout_ms, asked))
            if shown.code or shown.error:
                self.unit_status = UnitStatus()
                return shown
            known = self.family
            family = UnitFamily.parse(self.unit, shown.output, known.foreign, known.suspects)
            if set(family.related) <= set(asked) or depth == DEPTH_MAX:
                break
        self.family, self.unit_status = family, family.status
        return shown._replace(output=shown.output.partition("\n\n")[0])

    async def _await_parts(self, result: AgentResult, timeout_ms: int) -> AgentResult:
        """Wait for the units that start or stop along with the main unit.

        `systemctl` returns as soon as the job of the main unit has finished.
        """
        began_ms = clock.now_ms() - result.took_ms
        while result.ok and self.family.parts:
            await self._show()
            result = result._replace(took_ms=clock.now_ms() - began_ms)
            if self.unit_status.state and not self.family.is_busy:
                break
            if result.took_ms >= timeout_ms:
                late = ", ".join(x.name for x in self.family.parts if x.status.has_job)
                text = f"timed out waiting for {late or 'systemd'}"
                return result._replace(ok=False, state="failed", text=text)
            await asyncio.sleep(JOB_POLL_S)
        return result

    async def _explain(self, result: AgentResult) -> AgentResult:
        """Replace systemctl's advice after a failed start with the unit's result and log line."""
        status = await self.show_unit()
        if not status.failure:
            status = next((x.status for x in self.family.members if x.has_failed), status)
        if not status.failure:  # a job that was cancelled, or a mount that has failed
            return result._replace(text=result.text.partition(" See ")[0])
        line = await self.log_line(status) if status.state != "inactive" else ""
        text = ": ".join(filter(None, (f"{status.unit} {status.failure}", line)))
        return result._replace(text=outcomes.clean(text))

    async def _act(
        self, action: Action, monitor: MonitorPlan | None = None, event: CloneEvent | None = None
    ) -> AgentResult:
        if self._builtin:
            return await self._builtin.act(action, timeout_of(self.service, action, monitor), event)
        if self.service.kind == "ocf":
            try:
                provide_tools(Path(self.context.directory))
            except OSError as error:
                why = f"cannot create {error.filename}: {error.strerror}"
                return AgentResult(False, "failed", why)
        call = call_for(self.service, self.context, action, monitor, event, self.states)
        if (client := call.env.get("QUORUMDOG_SQL_CLIENT")) is not None:
            program = next(iter(client.split()), "")
            if not shutil.which(program, path=PATH):
                # The filter would hide that from the agent's validation. The agent must not find
                # the client under its real name either, and call it unfiltered.
                missing = {"OCF_RESKEY_client_binary": f"{program}(missing)"}
                call = replace(call, env={**call.env, **missing})
        exited = await self._run(call)
        result = result_of(self.service, action, exited)
        self._monitored_ms = None
        if action != "monitor":
            return result
        if self._text is not None:
            return self._text.read(exited, result)
        if monitor is None and result.is_hard and exited.code in ABSENT_CODES:
            return result._replace(state="stopped")
        return result


def unit_of(service: ServicePlan) -> str:
    """Return the systemd unit that runs the service; "" if there is none.

    An init script can have a unit too: Debian's init functions delegate to systemd.
    """
    if service.kind == "systemd":
        return service.target
    if service.unit:
        return service.unit
    if service.kind == "ocf" or not service.target.startswith("/etc/init.d/"):
        return ""
    script = agent_files.text_of(service.target)
    is_delegated = SYSTEMD.is_dir() and ("init-functions" in script or "init-d-script" in script)
    return Path(service.target).name.removesuffix(".sh") + ".service" if is_delegated else ""


# --- `quorumdog service test`

NOT_STOPPED: Final = (
    "the service runs here, or the agent does not report that it is stopped. Stop it and test "
    "again. While it is stopped, {status} must exit with {code}"
)
START: Final = "start must exit with 0. Check that the VIPs and services it needs are up"
START_AGAIN: Final = "start must exit with 0 and change nothing if the service already runs"
SECOND_PROCESS: Final = "the second start created a new process; it must change nothing"
RUNS: Final = "start must not return before the service runs, and {status} must then exit with 0"
LEVEL: Final = (
    "this check level would restart a healthy service. Configure it, or remove it from `levels`"
)
ROLE: Final = "it must exit with 0, even if the service already has this role"
PROMOTED: Final = "monitor must exit with 8 while the service is promoted"
NOTIFY: Final = "notify must exit with 0"
DEMOTED: Final = "monitor must exit with 0 after demote"
STOP: Final = "stop must exit with 0. A failed stop keeps the service from moving"
STOP_AGAIN: Final = (
    "stop must exit with 0 if the service is already stopped. It is called after each crash"
)
STOPPED: Final = (
    "stop must not return before the service has exited, and {status} must then exit with {code}. "
    "Check whether it is still running"
)


class TrialStep(NamedTuple):
    title: str
    result: AgentResult
    violation: str
    """The convention that the action violated; "" if none."""


class AgentTrial:
    """Tests an agent for `quorumdog service test`, and passes each finished step to `on_step`."""

    def __init__(self, agent: Agent, on_step: Callable[[TrialStep], None]) -> None:
        self._agent = agent
        self._on_step = on_step
        is_ocf = agent.service.kind in ("ocf", "builtin")
        self._status, self._code = ("monitor", 7) if is_ocf else ("status", 3)
        self.violations = 0
        self.pid = 0
        """The main process while the service ran; 0 if none was found."""

    async def run(self) -> None:
        """Start, monitor and stop the service, skipping steps that a failure makes pointless."""
        agent = self._agent
        if not self._expect(self._status, await agent.monitor(), "stopped", NOT_STOPPED):
            return
        try:
            if self._expect("start", await agent.start(), "running", START):
                await self._while_running()
        except asyncio.CancelledError:
            self._expect("stop", await agent.stop(), "stopped", STOP)
            raise
        for title, rule in (("stop", STOP), ("stop again", STOP_AGAIN)):
            self._expect(title, await agent.stop(), "stopped", rule)
            self._expect(self._status, await agent.monitor(), "stopped", STOPPED)

    async def _while_running(self) -> None:
        agent = self._agent
        lowest, *deeper = agent.service.monitors
        self._expect(self._status, await agent.monitor(lowest), "running", RUNS)
        self.pid = (await agent.processes()).pid
        again = await agent.start()
        if self.pid not in {0, (await agent.processes()).pid}:
            again = again._replace(advice=SECOND_PROCESS)
        self._expect("start again", again, "running", START_AGAIN)
        self._expect(self._status, await agent.monitor(lowest), "running", RUNS)
        for monitor in deeper:
            self._expect(f"monitor {monitor.level}", await agent.monitor(monitor), "running", LEVEL)
        if agent.service.where != "promoted":
            return
        for title in ("promote", "promote again"):
            self._expect(title, await agent.promote(), "promoted", ROLE)
        self._expect("monitor", await agent.monitor(lowest), "promoted", PROMOTED)
        if agent.service.is_notified:  # some databases become read-only here, not in `demote`
            before = await agent.notify(CloneEvent("pre", "demote", agent.context.node))
            self._expect("notify", before, "running", NOTIFY)
        for title in ("demote", "demote again"):
            self._expect(title, await agent.demote(), "running", ROLE)
        self._expect("monitor", await agent.monitor(lowest), "running", DEMOTED)

    def _expect(self, title: str, result: AgentResult, state: State, rule: str) -> bool:
        rule = f"expected the state {state}" if self._agent.service.is_builtin else rule
        broken = "" if result.state == state else rule.format(status=self._status, code=self._code)
        step = TrialStep(title, result, ". ".join(filter(None, (broken, result.advice))))
        self.violations += bool(step.violation)
        self._on_step(step)
        return not broken
