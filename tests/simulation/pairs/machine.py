"""A machine of a pair, which the operator can keep down."""

from dataclasses import replace

from tests.simulation.machine import Machine, mac_of
from tests.simulation.pairs.fence_device import FenceDevice
from tests.unit.watchdog.core.support import unchanged
from watchdog.core import events
from watchdog.guardian.rules import actions as act


class PairMachine(Machine):
    fence_device: FenceDevice
    is_kept_down = False
    """The operator has confirmed that this machine is down, and the command is still running."""

    def power_on(self) -> None:
        if not self.is_kept_down:
            super().power_on()

    def resume(self) -> None:
        if not self.is_kept_down:
            super().resume()

    def hears_vip(self) -> tuple[bytes, ...]:
        network = self.context.network
        holders = (mac_of(other.index) for other in network.neighbours(self) if other.is_serving)
        return (*holders, *self.context.strangers) if network.is_plugged(self) else ()

    def send_probe(self, action: act.SendProbe) -> None:
        probe, has_vips = action
        self.context.network.send_probe(self, probe, has_vips=has_vips)

    def reload_mode(self, mode: str) -> None:
        self.file = replace(self.file, two_node=mode)
        if self.node is not None:
            self.node.post(replace(unchanged(self.node.settings), two_node=mode))

    def continue_without(self, peer: str) -> None:
        self._post(events.CommandReceived(1, events.Command.LEAVE_OUT, nodes=(peer,)))

    @property
    def mode_in_effect(self) -> str:
        return self.node.node._parts.deciding_vote.mode if self.node else ""

    @property
    def has_deciding_vote(self) -> bool:
        """False while the process is frozen, because it gives the vote up when it runs again."""
        node = self.node
        return node is not None and not node.frozen and node.node._parts.deciding_vote.is_held
