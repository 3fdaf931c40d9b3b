"""The shipped service runner with a plain service: it has no data, and a kill stops it."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from typing import Any, Final

from tests.simulation.liveness.faults import MANAGER_FAULTS, PermanentFault
from tests.simulation.liveness.world import LivenessWorld
from tests.simulation.machine import Machine
from tests.simulation.pairs.ethernet import Ethernet
from tests.simulation.postgresql.event_loop import local_machine
from tests.simulation.services.agents import SERVICE
from tests.simulation.services.interfaces import simulated_io
from tests.simulation.services.machine import ServiceMachine
from watchdog.plan.services import MonitorPlan, ServicePlan
from watchdog.resources.services.rules.state import AgentJob
from watchdog.resources.services.worker import ActionError, Outcome
from watchdog.timing.instant import MS, SECOND

TIMEOUT_S: Final = 3
"""Of each agent action, and also the monitor interval."""
PLAN: Final = ServicePlan(
    SERVICE,
    "lsb:plain",
    "lsb",
    "/nonexistent/plain",
    restarts=1,
    start_timeout_ms=TIMEOUT_S * 1000,
    monitors=(MonitorPlan(0, TIMEOUT_S * 1000, TIMEOUT_S * 1000),),
    stop_timeout_ms=TIMEOUT_S * 1000,
)


class PlainServer:
    """It runs while its kernel `has_services`, which the safety checkers read."""

    def __init__(self, machine: Any, _: object) -> None:
        self._machine = machine
        self.can_start = True
        self.is_hung = False
        self.on_exit: Callable[[], object] | None = None

    def kill(self) -> None:
        self._machine.kernel.has_services = False
        on_exit, self.on_exit = self.on_exit, None
        if on_exit is not None:
            on_exit()

    lose_power = kill

    def crash_permanently(self) -> None:
        self.can_start = False
        self.kill()


class PlainWorker:
    """Replaces `ServiceWorker`."""

    pid = probe_ms = probe_timeout_ms = 0
    failed_unit = None
    last_error = ActionError()

    def __init__(self, _: ServicePlan, *others: Any) -> None:
        loop = local_machine().keeper.loop
        self._on_exit = partial(loop.call_soon, others[-1], "its process has exited")
        self.agent = SimpleNamespace(unit="")
        self.tracker = SimpleNamespace(
            has_emptied=bool, uncontained="", log_uncontained=bool, bytes_written=int
        )
        self.outside = SimpleNamespace(waiting="", wants_start=False)

    def redefine(self, _: ServicePlan) -> None:
        """There are no reloads."""

    async def execute(self, job: AgentJob, **_: object) -> Outcome:
        machine = local_machine()
        server, kernel = machine.server, machine.kernel
        if job.verb == "start":
            if not kernel.is_permitted(job.epoch):
                return "failed", "start: there is no lease"
            kernel.held_epoch, kernel.has_services = job.epoch, server.can_start
            machine.context.heap.after(
                0, machine.context.watch.tell, machine.context.watch.held, machine
            )
        hangs = server.is_hung and kernel.has_services
        await asyncio.sleep(TIMEOUT_S if hangs else machine.rng.uniform(0.02, 0.25))
        if job.verb == "stop":
            server.on_exit, kernel.held_epoch, kernel.has_services = None, 0, False
            return "stopped", ""
        if hangs:
            return "failed", f"{job.verb}: timed out"
        if not kernel.has_services:
            return "failed" if job.verb == "start" else "stopped", "monitor reports stopped"
        server.on_exit = self._on_exit
        return "running", ""


class PlainServiceMachine(ServiceMachine):
    worker_class = PlainWorker


class PlainServiceWorld(LivenessWorld):
    network_class = Ethernet
    checker = None
    workload_faults = MANAGER_FAULTS | {
        "service crashes": PermanentFault(lambda x: x.server.crash_permanently(), TIMEOUT_S),
        # The interval, two monitors, a stop, the restart, and its stop.
        "service hangs": PermanentFault(
            lambda x: setattr(x.server, "is_hung", True), 6 * TIMEOUT_S
        ),
    }
    workload_ns = 2 * SECOND

    @property
    def engine(self) -> SimpleNamespace:
        before_vip = self.context.rng("before_vip").random() < 0.5
        return SimpleNamespace(
            plan=replace(PLAN, before_vip=before_vip), server=PlainServer, builtin_on=()
        )

    def _new_machine(self, name: str) -> Machine:
        self.file = replace(
            self.file, has_plain_service=True, ready_wait_ns=0, preparation_ns=PLAN.handover_ms * MS
        )
        index = len(self.machines)
        if self.file.members[index].witness:  # it has no runner
            return Machine(self.context, index, name, self.file)
        return PlainServiceMachine(self, name, self.file)

    def _watch_handovers(self) -> None:
        """`NeverTwoPrimaries` judges their result."""

    @contextmanager
    def _judged(self) -> Iterator[None]:
        with simulated_io(), super()._judged():
            yield

    def _workload_answers(self, machine: Any) -> bool:
        return machine.kernel.has_services and not machine.server.is_hung

    def _is_workload_failure_visible(self, machine: Any) -> bool:
        """Only the runner sees a service fail. That it was never started needs no monitor."""
        loop, server = machine.keeper.loop, machine.server
        is_monitored = loop is not None and not loop.is_frozen
        has_failed = machine.kernel.held_epoch and (server.is_hung or not server.can_start)
        return not self._workload_answers(machine) and (is_monitored or not has_failed)
