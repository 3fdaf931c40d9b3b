"""Replaces `ServiceWorker`: calls the modelled agent, and puts a primary under the lease."""

import asyncio
from functools import partial
from types import SimpleNamespace
from typing import Any

from tests.simulation.postgresql.event_loop import local_machine
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.calls import AgentResult, CloneEvent
from watchdog.resources.services.rules.state import AgentJob
from watchdog.resources.services.worker import ActionError, Outcome


class SimulatedWorker:
    pid = probe_ms = probe_timeout_ms = 0
    failed_unit = client = None
    last_error = ActionError()

    def __init__(self, plan: ServicePlan, *others: Any) -> None:
        machine = local_machine()
        self._plan, self._server, self._kernel = plan, machine.server, machine.kernel
        self._on_exit = partial(machine.keeper.loop.call_soon, others[-1], "its process has exited")
        self.agent = machine.engine.agent(machine)
        self.tracker = SimpleNamespace(
            has_emptied=bool,
            uncontained="",
            log_uncontained=bool,
            bytes_written=lambda: len(self._server.data.written),
        )
        self.outside = SimpleNamespace(waiting="", wants_start=False)

    def redefine(self, _: ServicePlan) -> None:
        """There are no reloads."""

    async def execute(self, job: AgentJob, **_: object) -> Outcome:
        if job.verb == "follow":
            result = await self.notify(CloneEvent("post", "promote", job.leader))
            return result.state, result.text
        if job.verb != "monitor" and (why := await self._change_role(job)):
            return "failed", f"{job.verb}: {why}"
        await self._delay()
        if (run := self._server.process) and run.is_frozen:
            await asyncio.sleep(self._plan.monitors[0].timeout_ms / 1000)
            if run.is_frozen:
                return "failed", "monitor: timed out"
        if self._server.refuses_connections:
            return "failed", "monitor: cannot connect"
        return self._outcome(job, self.agent.monitor() if self._server.process else "stopped")

    def _outcome(self, job: AgentJob, state: Any) -> Outcome:
        goals = {"monitor": state, "promote": "promoted", "stop": "stopped"}
        if state != goals.get(job.verb, "running"):
            return "failed", f"after {job.verb}, monitor reports {state}"
        if state == "promoted":
            self._kernel.awaits_promotion = False
        if job.verb in ("demote", "stop"):
            self._kernel.held_epoch = 0
        if self._server.process:
            self._server.process.on_exit = self._on_exit
        return state, f"monitor reports {state}" if job.verb == "monitor" else ""

    async def notify(self, event: CloneEvent) -> AgentResult:
        await self._delay()
        try:
            async with asyncio.timeout(self._plan.notify_timeout_ms / 1000):
                if not await self._connect():
                    return AgentResult(False, "failed", "cannot connect")
                if self._server.process:
                    await self.agent.notify(event)
        except TimeoutError:
            return AgentResult(False, "failed", "timed out")
        return AgentResult(True, "running", "")

    async def _change_role(self, job: AgentJob) -> str:
        """Return why the action has failed, or ""."""
        server = self._server
        if server.process:
            server.process.on_exit = None
            if job.kill_after_ms == 0:
                server.kill()
            elif server.process.is_stalled and job.verb == "stop":
                await self._delay((job.kill_after_ms or self._plan.stop_timeout_ms) / 1000)
                server.kill()
        if job.verb == "promote":
            if not self._kernel.is_permitted(job.epoch):
                return "there is no lease"
            self._kernel.held_epoch = job.epoch
        await self._delay(server.slowness_s)
        if job.verb == "start" and not server.can_start:
            return "it has exited"
        try:
            async with asyncio.timeout(getattr(self._plan, f"{job.verb}_timeout_ms") / 1000):
                needs_server = job.verb in ("promote", "demote")
                if needs_server and not (await self._connect() and server.process):
                    return "cannot connect"
                if not (job.verb == "start" and server.process):
                    await getattr(self.agent, job.verb)()
        except TimeoutError:
            return "timed out"
        return ""

    async def _connect(self) -> bool:
        while self._server.process and self._server.process.is_frozen:  # noqa: ASYNC110
            await asyncio.sleep(0.25)
        return not self._server.refuses_connections

    async def _delay(self, extra_s: float = 0) -> None:
        await asyncio.sleep(self._server.rng.uniform(0.02, 0.25) + extra_s)
