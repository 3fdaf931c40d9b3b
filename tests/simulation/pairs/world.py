"""A simulated pair. After the ordinary rounds, it must survive the loss of its standby."""

from tests.simulation.context import Violation
from tests.simulation.faults import wipe
from tests.simulation.node_process import NodeProcess
from tests.simulation.pairs import checkers
from tests.simulation.pairs.ethernet import Ethernet
from tests.simulation.pairs.faults import PAIR_FAULTS
from tests.simulation.pairs.fence_device import FenceDevice
from tests.simulation.pairs.machine import PairMachine
from tests.simulation.world import World
from watchdog.core.events import MessageReceived
from watchdog.core.members.membership import Membership
from watchdog.core.messages import Beacon, Vote
from watchdog.timing.instant import SECOND


class PairWorld(World):
    faults = PAIR_FAULTS
    machine_class = PairMachine
    network_class = Ethernet

    def _new_machine(self, name: str) -> PairMachine:
        machine = super()._new_machine(name)
        machine.fence_device = FenceDevice(self, machine)
        return machine

    def _watch_outcomes(self) -> None:
        super()._watch_outcomes()
        self.have_met_leader: set[bytes] = set()
        self._wiped_for: set[Membership] = set()
        watch = self.context.watch
        watch.handled.setdefault(MessageReceived, []).append(self._saw_message)
        watch.used_list.append(self._wipe_removed_peer)
        watch.stepped.append(lambda node: node.machine.fence_device.serve(node))
        checkers.ClockBehindAtTakeover(self.context, self.excuse)

    def _wipe_removed_peer(self, process: NodeProcess, made: Membership) -> None:
        """A node of a pair may be removed in its absence. The manual says to wipe it then."""
        staying = {entry.address for entry in made.entries}
        for _, address, _ in sorted(made.pair) if process.machine.has_deciding_vote else ():
            if address not in staying and made not in self._wiped_for:
                self._wiped_for.add(made)
                machine = self.machines[self.context.index_of[address]]
                machine.lose_power()
                wipe(self, machine, self.rng)

    def _saw_message(self, process: NodeProcess, event: MessageReceived) -> None:
        if isinstance(event.message, Beacon | Vote):
            self.have_met_leader.add(process.inc)

    def _watch_conduct(self) -> None:
        super()._watch_conduct()
        checkers.OneDecidingVote(self.context)
        checkers.ModeSavedBeforeSent(self.context)

    def heal(self) -> None:
        while any(machine.is_kept_down for machine in self.machines):
            self.advance(SECOND)
        super().heal()

    def run(self) -> None:
        super().run()
        if not self.mix.room:
            self._expect_to_survive_standby()

    def _expect_to_survive_standby(self) -> None:
        self.advance(3 * self._sync_ns + 2 * self.slowest.promise_ns)
        holder = self.holder
        if holder is None or not all(machine.mode_in_effect for machine in self.machines):
            return  # a penalty or a planned switchover from the last round is still running
        next(machine for machine in self.machines if machine is not holder).lose_power()
        lost = self.context.log_events["lease_lost"]
        self.advance(3 * self.slowest.promise_ns)
        if self.context.log_events["lease_lost"] > lost:
            raise Violation("losing the standby costs nothing", f"{holder.name} lost its lease")
