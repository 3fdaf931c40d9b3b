"""Runs the shipped service runner on a simulated machine, connected to its node and guardian."""

import asyncio
import zlib
from types import SimpleNamespace
from typing import Any

from tests.simulation.files import CLUSTER_ID
from tests.simulation.postgresql.event_loop import local_machine
from tests.simulation.postgresql.keeper_process import DELAY_NS, ControlConnection, ManagerProcess
from tests.simulation.services.agents import SERVICE
from tests.simulation.services.interfaces import simulated_io
from watchdog.child.resource_api import KEEPER, ElectionView
from watchdog.plan.model import MemberPlan
from watchdog.plan.services import FencePlan
from watchdog.resources.process import ManagerContext, ManagerLink
from watchdog.resources.services.rules import payload
from watchdog.resources.services.rules.payload import ServiceRecord
from watchdog.resources.services.runner import ServiceRunner
from watchdog.shell.handlers.resources import ResourceRegistry


class RunnerProcess(ManagerProcess):
    def __init__(self, machine: Any) -> None:
        super().__init__(machine, simulated_io)
        self.stored: bytes | None = None
        """The contents of its state file."""

    @property
    def stored_record(self) -> ServiceRecord:
        """The service's record in the state file."""
        copies = payload.read(zlib.decompress(self.stored).decode()).records if self.stored else {}
        return copies[SERVICE].record if SERVICE in copies else ServiceRecord()

    def look(self, view: ElectionView) -> None:
        if self.link is not None:
            self.link.push(view)

    def connect(self, listener: ManagerLink) -> "RunnerConnection":
        self.link = RunnerConnection(self._machine, listener)
        return self.link

    def command(self, action: str) -> None:
        """`quorumdog service ACTION`."""
        if self.link is not None:
            request = {"event": "request", "verb": "service", "rid": 1, "by": "root", "reason": ""}
            self.link.command(request | {"action": action, "name": SERVICE})

    async def _main(self) -> None:
        machine = self._machine
        await asyncio.sleep(machine.rng.uniform(0.05, 0.3))
        log = SimpleNamespace(info=self._log, warning=self._log, error=self._log)
        plan = SimpleNamespace(node=_node_plan(machine), timing=machine.file.timing)
        runner = ServiceRunner(ManagerContext(plan, machine.guardian, -1, log), machine.kernel)
        await ManagerLink(runner, KEEPER, SimpleNamespace(path="", authkey_file=None), log).run()

    def _log(self, event: str, **fields: object) -> None:
        machine = local_machine()
        if machine.context.log is not None:
            machine.context.log(machine.name, "runner", f"{event} {fields}")
        if event == "service_ordered" and fields["action"] == "promote":
            machine.server.checker.on_forced(machine.server)


def _node_plan(machine: Any) -> SimpleNamespace:
    members = tuple(
        MemberPlan(x.name, x.address, x.port, x.weight, x.priority, x.witness)
        for x in machine.file.members
    )
    stored = machine.node and machine.node.node.membership
    names = {machine.name, *(x.name for x in (stored.present if stored else members))}
    return SimpleNamespace(
        name=machine.name,
        cluster_id=CLUSTER_ID,
        members=tuple(x for x in members if x.name in names),
        file_members=members,
        is_witness=not machine.has_services,
        services=(machine.plan,) if machine.has_services else (),
        witnessed=() if machine.has_services else (SERVICE,),
        has_runner=True,
        data_dir="/nonexistent",
        number=0,
        postgresql=None,
        fence=FencePlan((), timeout_ms) if (timeout_ms := machine.file.fence_timeout_ms) else None,
        fence_delay_ms=machine.file.fence_delay_ms,
        fence_poll_ms=60_000,
        watchdog_device="",
    )


class RunnerConnection(ControlConnection):
    """Also carries the status of the services, and withdraws the state of a lost runner."""

    waiting = ""
    """What `status` shows that the coordinator waits for."""

    def __init__(self, machine: Any, runner: ManagerLink) -> None:
        super().__init__(machine, runner)
        self._plan = _node_plan(machine)

    def send(self, body: dict[str, Any]) -> bool:
        is_sent = super().send(body)
        if is_sent and body["verb"] == "answer" and not body["rid"]:
            status, registry = body["body"], self._registry(self._node)
            self._heap.after(DELAY_NS, registry.status_received, KEEPER, status)
            before, self.waiting = self.waiting, status["services"]["waiting"]
            is_news = self.waiting not in ("", before) and self._node.is_coordinator
            if is_news and (log := self._machine.context.log):
                log(self._machine.name, "runner", self.waiting)
        return is_sent

    def _invalidate(self, node: Any, reports: int) -> None:
        if reports == self._reports and self.last_report is not None:
            self._registry(node).lost(KEEPER)
        super()._invalidate(node, reports)

    def _registry(self, node: Any) -> ResourceRegistry:
        return ResourceRegistry(self._plan, SimpleNamespace(put_local=node.post))
