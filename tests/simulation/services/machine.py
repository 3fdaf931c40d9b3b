"""A machine with a replicated service, whose primary its guardian and sentinel really kill."""

from dataclasses import replace
from typing import Any

from tests.simulation.files import ConfigFile
from tests.simulation.guardian_process import GuardianProcess
from tests.simulation.kernel import Kernel
from tests.simulation.node_process import GUARD_DELAY_NS, NodeProcess
from tests.simulation.pairs.machine import PairMachine
from tests.simulation.services.agents import AttributeFiles
from tests.simulation.services.builtin import BuiltinWorker
from tests.simulation.services.runner_process import RunnerProcess
from tests.simulation.services.worker import SimulatedWorker
from watchdog.child.packets import VipsWanted
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.policy import STOP_NS, Policy


class ServiceKernel(Kernel):
    """Also has the runner's interface of `ServiceGroups`."""

    name = "simulated"

    def __init__(self, machine: "ServiceMachine") -> None:
        super().__init__(machine.clock)
        self._machine = machine
        self.permitted_epoch = self.held_epoch = 0

    def end_services(self) -> None:
        super().end_services()
        if self.held_epoch:
            self._machine.server.kill()
        self.permitted_epoch = self.held_epoch = 0

    @property
    def are_services_gone(self) -> bool:
        return not (self.permitted_epoch or self.held_epoch)

    def is_permitted(self, epoch: int) -> bool:
        return 0 < epoch == self.permitted_epoch

    def epoch_of(self, _: str) -> int:
        return self.held_epoch

    def has_stray(self) -> bool:
        return False

    def forget_strays(self, known: object) -> None:
        pass

    def owed(self) -> list[str]:
        return []


class ServiceGuardian(GuardianProcess):
    def __init__(self, machine: Any, policy: Policy) -> None:
        stop_ns = STOP_NS + machine.file.preparation_ns
        super().__init__(machine, replace(policy, stop_timeout_ns=stop_ns))

    def begin(self) -> None:
        super().begin()
        self.machine.keeper.start()

    def _permit_services(self, epoch: int) -> None:
        kernel = self.machine.kernel
        kernel.awaits_promotion |= epoch != kernel.permitted_epoch
        kernel.permitted_epoch = epoch

    async def ask(self, request: VipsWanted) -> str:
        self.context.heap.after(GUARD_DELAY_NS, self.post, act.ServicesReady(request.epoch))
        return ""


class ServiceMachine(PairMachine):
    """On a witness `server` is never started."""

    guardian_class = ServiceGuardian
    worker_class = SimulatedWorker

    def __init__(self, world: Any, name: str, file: ConfigFile) -> None:
        super().__init__(world.context, len(world.machines), name, file)
        self.has_services = not file.members[self.index].witness
        self.engine = world.engine
        self.plan = self.engine.plan
        if self.index in self.engine.builtin_on:
            self.plan, self.worker_class = self.engine.builtin_plan, BuiltinWorker
        self.server = self.engine.server(self, world.checker)
        self.kernel = ServiceKernel(self)
        self.keeper = RunnerProcess(self)
        self.run_files: dict[str, str] = {}
        self.attributes = AttributeFiles()

    def runs_keeper(self, _: NodeProcess) -> bool:
        return True

    def reaches(self, other: "ServiceMachine") -> bool:
        up, a, b = self.context.network.up, self.index, other.index
        is_awake = all(x.power and not x.kernel.suspended for x in (self, other))
        return is_awake and (a == b or (up[a][b] and up[b][a]))

    def votes_for(self, other: "ServiceMachine") -> bool:
        """Whether the node processes are in contact, whatever their runners and disks do."""
        return self.reaches(other) and all(x.node and not x.node.frozen for x in (self, other))

    @property
    def is_responsive(self) -> bool:
        """Whether the daemon can learn of a change, store it and report it without delay."""
        runs = self.node and not self.node.frozen and not self.stopped
        runs = runs and self.keeper.link and not self.keeper.loop.is_frozen
        return bool(runs) and not (self.disk.fails or self.disk.is_slow)

    def lose_power(self) -> None:
        super().lose_power()
        self.keeper.stop()
        self.server.lose_power()
        self.run_files, self.attributes = {}, AttributeFiles()

    def crash_guardian(self) -> None:
        self.keeper.stop()
        super().crash_guardian()

    def guardian_ended(self, code: int) -> None:
        self.keeper.stop()
        super().guardian_ended(code)

    def resume(self) -> None:
        super().resume()
        self.keeper.thaw()
