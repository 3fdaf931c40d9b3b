"""Liveness with Redis or MariaDB: a write through the VIP must be acknowledged."""

from dataclasses import replace
from typing import Final

from tests.simulation.liveness.doubt import DataDoubt, is_operable
from tests.simulation.liveness.faults import MANAGER_FAULTS, PermanentFault
from tests.simulation.liveness.pairs import PairLivenessWorld
from tests.simulation.liveness.world import LivenessWorld
from tests.simulation.pairs.fence_device import FenceDevice
from tests.simulation.services.machine import ServiceMachine
from tests.simulation.services.world import RECOVERY_NS, ServiceWorld
from watchdog.timing.instant import SECOND

HUNG_S: Final = 36
"""The monitor's interval and timeout, a last query, and the time until the kill."""
PEER_MAY_SERVE: Final = "the peer of a pair is cut off, but answers for the VIP"
WRITE_GAP_NS: Final = 2 * SECOND
"""The clients write at random times."""


def _crash_server(machine: ServiceMachine) -> None:
    machine.server.can_start = False
    machine.server.kill()


def _freeze_server(machine: ServiceMachine) -> None:
    if machine.server.process is not None:
        machine.server.process.is_frozen = True


class ReplicatedLivenessWorld(LivenessWorld, ServiceWorld):
    workload_faults = MANAGER_FAULTS | {
        "server crashes": PermanentFault(_crash_server),
        "server freezes": PermanentFault(_freeze_server, HUNG_S),
        "data disk full": PermanentFault(lambda x: setattr(x.server, "is_disk_full", True), 10),
    }
    workload_ns = 15 * SECOND
    recovery_ns = RECOVERY_NS // 2

    def start_cluster(self) -> None:
        self.doubt = DataDoubt(self)
        super().start_cluster()

    def take_backups(self) -> None:
        """No data is replaced, so this only lets the cluster settle."""
        self.advance(4 * SECOND)

    def keep_healthy(self, machines: list[ServiceMachine]) -> None:
        super().keep_healthy(machines)
        for machine in machines:
            machine.server.heal()

    def reboot(self, machines: list[ServiceMachine], down_ns: int) -> None:
        """Cut the power of `machines`, and heal the whole cluster after `down_ns`."""
        for machine in machines:
            machine.lose_power()
        self.mix = replace(self.mix, kinds=("rack outage",))
        self.advance(down_ns)
        self.keep_healthy(self.machines)

    def _draw_quorum(self) -> list[ServiceMachine]:
        """A hold is most likely needless when every machine is back."""
        is_whole = self.mix.kinds and self.rng.random() < 0.4
        return self.machines if is_whole else super()._draw_quorum()

    def _has_data(self, machines: list[ServiceMachine]) -> bool:
        servers = [x.server for x in machines if x.has_services]
        has_recent = any(len(self.checker.lacking(server)) < 5 for server in servers)
        return has_recent and len(servers) >= self.engine.server.needed_to_commit

    def _workload_answers(self, machine: ServiceMachine) -> bool:
        has_written = self.heap.now - self.checker.last_write_ns < WRITE_GAP_NS
        return has_written and machine.server.is_primary

    def _is_workload_failure_visible(self, machine: ServiceMachine) -> bool:
        """Only the runner sees a server fail. That it was never promoted needs no monitor."""
        loop = machine.keeper.loop
        is_monitored = loop is not None and not loop.is_frozen
        is_visible = is_monitored or not machine.kernel.held_epoch
        return is_visible and not self._workload_answers(machine)

    def _accepted_wait(self) -> str:
        heard = [x for x in self.machines if is_operable(x) and all(map(x.reaches, self.healthy))]
        return self.doubt.reason(self.healthy, heard) or super()._accepted_wait()

    def _describe_outage(self) -> str:
        return f"{super()._describe_outage()}. {self.describe()}"


class ReplicatedPairWorld(ReplicatedLivenessWorld, PairLivenessWorld):
    @property
    def workload_ns(self) -> int:
        return super().workload_ns + PairLivenessWorld.workload_ns.fget(self)

    def _new_machine(self, name: str) -> ServiceMachine:
        machine = super()._new_machine(name)
        machine.fence_device = FenceDevice(self, machine)
        return machine

    def _draw_quorum(self) -> list[ServiceMachine]:
        """After random faults, the election may rightly need the peer."""
        alone = PairLivenessWorld._draw_quorum(self)
        is_enough = self._has_data(alone) and (alone[0].is_serving or self.mix.two_node != "manual")
        return alone if is_enough and not self.mix.kinds else self.machines

    def _accepted_wait(self) -> str:
        holder = self.holder
        if holder and self._is_reached(holder) and not any(map(holder.reaches, self.healthy)):
            return PEER_MAY_SERVE
        return super()._accepted_wait()
