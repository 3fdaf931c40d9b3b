"""Runs the shipped built-in agent, its driver and its client against a modelled server."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Final

from tests.simulation.postgresql.event_loop import local_machine
from tests.simulation.services.worker import SimulatedWorker
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.builtin import BuiltinAgent
from watchdog.resources.agents.calls import AgentContext, AgentResult, CloneEvent, timeout_of
from watchdog.resources.agents.driver import Launch
from watchdog.resources.services.drivers import driver_of
from watchdog.resources.services.mariadb import MariadbServer
from watchdog.resources.services.redis import RedisServer
from watchdog.resources.services.rules.state import AgentJob
from watchdog.resources.services.worker import Outcome

READ_ONLY_OPTIONS: Final = {"--replicaof", "--read-only=ON"}
POLL_S: Final = 0.25


@asynccontextmanager
async def while_alive(pid: int) -> AsyncIterator[None]:
    """Replaces the function that watches a pidfd."""
    run, loop = local_machine().server.process, asyncio.get_running_loop()
    if not (pid and run):
        raise ProcessLookupError("its process has exited")

    def cancel() -> None:
        if wake in run.watchers:
            limit.reschedule(0)

    def wake() -> None:
        loop.call_soon(cancel)

    run.watchers.append(wake)
    try:
        async with asyncio.timeout(None) as limit:
            yield
    except TimeoutError:
        if limit.expired():
            raise ProcessLookupError("its process has exited") from None
        raise
    finally:
        run.watchers.remove(wake)


class SimulatedProcess:
    """Replaces `ServerProcess`."""

    @property
    def pid(self) -> int:
        return int(local_machine().server.process is not None)

    async def start(self, launch: Launch, _: int) -> None:
        server = local_machine().server
        await asyncio.sleep(server.rng.uniform(0.01, 0.5) + server.slowness_s)
        if server.can_start:
            server.start()
            if READ_ONLY_OPTIONS.isdisjoint(launch.options):
                server.promote()

    async def stop(self, _: int) -> None:
        server = local_machine().server
        while server.process and server.process.is_stalled:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
        server.shut_down()

    async def is_unit_down(self) -> bool:
        return True

    async def last_words(self) -> str:
        return ""


class BuiltinWorker(SimulatedWorker):
    def __init__(self, plan: ServicePlan, context: AgentContext, *others: Any) -> None:
        super().__init__(plan, *others)
        self.client = RedisServer(plan) if plan.is_redis else MariadbServer(plan)
        self._agent = BuiltinAgent(plan, context, driver_of(plan, self.client), SimulatedProcess())

    async def execute(self, job: AgentJob, **_: object) -> Outcome:
        if job.verb == "follow":
            return await super().execute(job)
        if job.verb != "monitor" and (why := await self._change_role(job)):
            return "failed", f"{job.verb}: {why}"
        found = await self._act("monitor")
        if job.verb == "monitor" and found.state == "failed":
            return "failed", f"monitor: {found.text}"
        until_s = asyncio.get_running_loop().time() + timeout_of(self._plan, job.verb, None) / 1000
        while found.state == "failed" and asyncio.get_running_loop().time() < until_s:
            await asyncio.sleep(POLL_S)
            found = await self._act("monitor")
        return self._outcome(job, found.state)

    async def notify(self, event: CloneEvent) -> AgentResult:
        return await self._act("notify", event)

    async def _change_role(self, job: AgentJob) -> str:
        if self._server.process:
            self._server.process.on_exit = None
        if job.verb == "stop":
            if job.kill_after_ms != 0:
                await self._agent.act("stop", job.kill_after_ms or self._plan.stop_timeout_ms, None)
            self._server.kill()
        elif job.verb == "promote":
            if not self._kernel.is_permitted(job.epoch):
                return "there is no lease"
            self._kernel.held_epoch = job.epoch
            await asyncio.sleep(self._server.slowness_s)
        result = await self._act(job.verb)
        return "" if result.ok else result.text

    async def _act(self, action: Any, event: CloneEvent | None = None) -> AgentResult:
        return await self._agent.act(action, timeout_of(self._plan, action, None), event)
