"""The layer-2 network of a pair, as ARP and the gateway see it.

A machine that a fault has isolated reaches nothing. Every other cut is a firewall, which passes
ARP. So the one partition that `gateway` mode cannot handle does not occur here, and neither does a
loss of all answers for a VIP during a whole takeover test.
"""

from random import Random
from typing import Any

from tests.simulation.heap import Heap
from tests.simulation.network import Network
from watchdog.child import packets
from watchdog.guardian.rules import actions as act


class Ethernet(Network):
    def __init__(self, heap: Heap, rng: Random, size: int) -> None:
        super().__init__(heap, rng, size)
        self._isolated: set[int] = set()
        self.gateway_answers = {packets.ASK_ECHO, packets.ASK_NEIGHBOUR}

    def isolate(self, index: int, *, out: bool = True, into: bool = True) -> None:
        super().isolate(index, out=out, into=into)
        if out and into:
            self._isolated.add(index)

    def restore(self, index: int) -> None:
        super().restore(index)
        self._isolated.discard(index)

    def heal(self) -> None:
        super().heal()
        self._isolated.clear()
        self.gateway_answers = {packets.ASK_ECHO, packets.ASK_NEIGHBOUR}

    def is_plugged(self, machine: Any) -> bool:
        index = machine.index
        if any(self.up[index][other] for other in range(len(self.up)) if other != index):
            self._isolated.discard(index)  # a later fault has opened its paths
        return machine.power and not machine.kernel.suspended and index not in self._isolated

    def neighbours(self, machine: Any) -> list[Any]:
        others = (other for other in machine.context.machines if other is not machine)
        return list(filter(self.is_plugged, others)) if self.is_plugged(machine) else []

    def send_probe(self, machine: Any, probe: packets.ProbeGateway, *, has_vips: bool) -> None:
        if not self.is_plugged(machine):
            return
        if has_vips and probe.rank:
            for other in self.neighbours(machine):
                if not other.kernel.has_vip:
                    self._report(other, packets.VipAnswered("simulated", has_vips=False))
        else:
            if machine.hears_vip():
                self._report(machine, packets.VipAnswered("simulated", has_vips))
            for other in self.neighbours(machine) if probe.rank else ():
                if not other.kernel.has_vip:
                    self._report(other, packets.ContenderSeen(probe.rank))
        if probe.method in self.gateway_answers and self._rng.random() >= self.loss:
            self._report(machine, packets.GatewayAnswered(probe.rid), slower=2)

    def _report(self, machine: Any, answer: packets.ProbeAnswer, slower: int = 1) -> None:
        if machine.guardian is not None:
            delay_ns = slower * self.delay()
            self._heap.after(delay_ns, machine.guardian.post, act.ProbeAnswered(answer))
