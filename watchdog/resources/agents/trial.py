"""Runs an agent through all its actions and reports violations of the OCF and LSB conventions.

A service that is already running is left alone. A service that this test has started is always
stopped again, even after a failed step or an interrupt.
"""

import asyncio
from collections.abc import Callable
from typing import Final, NamedTuple

from watchdog.resources.agents.agent import Agent
from watchdog.resources.agents.clones import CloneEvent
from watchdog.resources.agents.results import AgentResult, State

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
        self._status, self._code = ("monitor", 7) if agent.service.kind == "ocf" else ("status", 3)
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
        broken = "" if result.state == state else rule.format(status=self._status, code=self._code)
        step = TrialStep(title, result, ". ".join(filter(None, (broken, result.advice))))
        self.violations += bool(step.violation)
        self._on_step(step)
        return not broken
