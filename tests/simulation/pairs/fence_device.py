"""The service runner's part of a takeover by fencing, with the production `PeerFencing`.

The device executes a command even if the agent is killed. It may be slow or broken, but it never
reports a running machine as off.
"""

from typing import Any, Final

from tests.simulation.context import Violation
from tests.simulation.node_process import NodeProcess
from tests.simulation.victims import down_ns
from watchdog.child.resource_api import PeerFence
from watchdog.core.events import PeerFenceReported
from watchdog.resources.services.rules.fencing import PeerFencing
from watchdog.resources.services.rules.payload import election_state_of
from watchdog.timing.instant import MS, SECOND

TIMEOUT_NS: Final = 3 * SECOND


class FenceDevice:
    """The agent of one machine. Its runner lives as long as the guardian."""

    def __init__(self, world: Any, machine: Any) -> None:
        self._world = world
        self._machine = machine
        self._rng = world.context.rng("fence", machine.index)
        self._guardian = None
        self._rules = PeerFencing()
        self._sent: tuple[object, object] = (None, None)

    @property
    def is_powering_off(self) -> bool:
        node, pending = self._machine.node, self._rules.pending
        is_running = node is not None and not node.frozen
        return is_running and pending is not None and pending.action == "off"

    def serve(self, process: NodeProcess) -> None:
        """Act on the request in the cluster view, after each step of the node process."""
        if self._guardian is not self._machine.guardian:
            self._guardian, self._rules = self._machine.guardian, PeerFencing()
        if not (process.node._fence_takeover.request.no or self._rules.answer[0]):
            return
        view, before = process.published_view(), self._rules.pending
        self._rules.observe(election_state_of(process.name, view), "")
        if (request := self._rules.pending) and request != before:
            self._start(request, self._world.machines[process._peers[view.pair_peer]])
        self._report()

    def _report(self) -> None:
        node, answer = self._machine.node, self._rules.answer
        if node is not None and answer[0] and self._sent != (node, answer):
            self._sent = node, answer
            self._world.heap.after(MS, node.post, PeerFenceReported(*answer))

    def _start(self, request: PeerFence, peer: Any) -> None:
        heap, rules = self._world.heap, self._rules
        took_ns = self._rng.randrange(50 * MS, TIMEOUT_NS * 9 // 10)
        works = not self._world.is_faulting or self._rng.random() < 0.8
        found_off = []
        if request.action == "off":
            self._check_entitled(peer)
            rules.agent_started((self._machine.clock.read(heap.now).boot_ns + TIMEOUT_NS) // MS)

        def act() -> None:
            if request.action == "off":
                peer.lose_power()
                heap.after(down_ns(self._rng), peer.power_on)
            found_off.append(not peer.power)

        def returned() -> None:
            if rules.pending is request and rules is self._rules:
                rules.ended("" if works else "no answer", is_off=any(found_off))
                self._report()

        if works:
            heap.after(self._rng.randrange(took_ns), act)
        heap.after(took_ns, returned)

    def _check_entitled(self, peer: Any) -> None:
        name = self._machine.name
        if peer.fence_device.is_powering_off:
            raise Violation("no mutual fencing", f"{name} and {peer.name} power each other off")
        if self._machine.node.inc not in self._world.have_met_leader:
            raise Violation("no fencing loop", f"{name} fences {peer.name} without having met it")
