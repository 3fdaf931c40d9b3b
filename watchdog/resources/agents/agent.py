"""A uniform interface to OCF agents, LSB scripts, systemd units and custom programs.

Actions never raise: every error becomes an `AgentResult`. Callers run one action at a time.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from lifecheck.probes import messages
from watchdog.masking import mask
from watchdog.plan.services import MonitorPlan, ServicePlan
from watchdog.resources.agents import pid_files, running
from watchdog.resources.agents.calls import Action, AgentContext, call_for, journalctl, systemctl
from watchdog.resources.agents.clones import CloneEvent
from watchdog.resources.agents.results import (
    AgentResult,
    CallExit,
    result_of,
    secrets_of,
    unit_cgroup,
    unit_properties,
)
from watchdog.resources.agents.status_text import StatusText
from watchdog.resources.agents.tool_files import provide_tools
from watchdog.resources.agents.unit_status import UnitStatus, useful_line
from watchdog.timing import clock

ABSENT_CODES: Final = (2, 5)
"""OCF_ERR_ARGS and OCF_ERR_INSTALLED. The service's files may be on a disk that only the
coordinator mounts, so a probe treats these codes as "stopped", as Pacemaker does.
"""
FRESH_MS: Final = 5
"""For how long the result of a unit's monitor also answers the question for its processes."""
SYSTEMD: Final = Path("/run/systemd/system")
"""This directory exists if systemd is the service manager; see sd_booted(3)."""


class ServiceProcesses(NamedTuple):
    pid: int
    """The main process; 0 if unknown."""
    cgroup: str
    """The unit's cgroup, such as /system.slice/app.service; "" if there is no unit."""


class Agent:
    """The resource agent of one service on this node."""

    def __init__(
        self, service: ServicePlan, context: AgentContext, run: running.Run = running.run
    ) -> None:
        self.service = service
        self.context = context
        self.states: Mapping[str, str] = {}
        """The state of the service on each reachable node, for the agent's `notify_*` variables."""
        self._run = run
        self._text: StatusText | None = None
        self.unit = unit_of(service)
        self.unit_status = UnitStatus()
        """The status of the unit when it was last shown."""
        self._monitored: tuple[int, CallExit] | None = None
        if service.kind in {"lsb", "program"}:
            self._text = StatusText(service.status, pid_files.text_of(service.target))

    def redefine(self, service: ServicePlan) -> None:
        """Use other settings for the same agent and parameters."""
        if self._text is not None and service.status != self.service.status:
            self._text = StatusText(service.status, pid_files.text_of(service.target))
        self.service = service

    async def start(self) -> AgentResult:
        """Start the service. A promotable service starts unpromoted."""
        if self.unit:  # only the `restarts` option may limit starts, not systemd
            await self._run(systemctl("reset-failed", self.unit, self.service.start_timeout_ms))
        result = await self._act("start")
        return result if result.ok or not self.unit else await self._explain(result)

    async def stop(self) -> AgentResult:
        """Stop the service. If that fails while it is promoted, demote it and try again."""
        result = await self._act("stop")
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
        return await self._act("monitor", monitor)

    async def processes(self) -> ServiceProcesses:
        """Return the service's main pid, and the cgroup in which its unit runs or will run."""
        properties: dict[str, str] = {}
        monitored, self._monitored = self._monitored, None
        if monitored and clock.now_ms() - monitored[0] <= FRESH_MS:
            properties = unit_properties(monitored[1].output)
        elif self.unit:
            properties = unit_properties(await self._show())
        pid = int(properties.get("MainPID", 0)) or pid_files.pid_in(self.service.pid_file)
        return ServiceProcesses(pid, unit_cgroup(properties))

    async def show_unit(self) -> UnitStatus:
        await self._show()
        return self.unit_status

    async def log_line(self, status: UnitStatus) -> str:
        """Return the log line that best explains the unit's failure in `status`; "" if none."""
        if not status.started_us:
            return ""
        journal = await self._run(journalctl(self.unit, status.invocation))
        return messages.clean(mask(useful_line(journal.output, status), secrets_of(self.service)))

    async def _show(self) -> str:
        shown = await self._run(systemctl("show", self.unit, self.service.monitors[0].timeout_ms))
        self.unit_status = UnitStatus.parse(shown.output)
        return shown.output

    async def _explain(self, result: AgentResult) -> AgentResult:
        """Replace systemctl's advice after a failed start with the unit's result and log line."""
        status = await self.show_unit()
        if not status.failure:  # a job that was cancelled, or a dependency that has failed
            return result._replace(text=result.text.partition(" See ")[0])
        line = await self.log_line(status) if status.state != "inactive" else ""
        text = ": ".join(filter(None, (f"{self.unit} {status.failure}", line)))
        return result._replace(text=messages.clean(text))

    async def _act(
        self, action: Action, monitor: MonitorPlan | None = None, event: CloneEvent | None = None
    ) -> AgentResult:
        if self.service.kind == "ocf":
            try:
                provide_tools(Path(self.context.directory))
            except OSError as error:
                why = f"cannot create {error.filename}: {error.strerror}"
                return AgentResult(False, "failed", why)
        exited = await self._run(
            call_for(self.service, self.context, action, monitor, event, self.states)
        )
        result = result_of(self.service, action, exited)
        self._monitored = None
        if action == "monitor" and self.service.kind == "systemd":
            self._monitored = clock.now_ms(), exited
            self.unit_status = UnitStatus.parse(exited.output)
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
    script = pid_files.text_of(service.target)
    is_delegated = SYSTEMD.is_dir() and ("init-functions" in script or "init-d-script" in script)
    return Path(service.target).name.removesuffix(".sh") + ".service" if is_delegated else ""
