"""The cluster of a scenario, with its machines and the network between them.

All delays are constant, so a scenario always has the same result: 1 ms for a message, 2 ms for a
connection, 5 ms for a write to the disk, 50 us for a packet to or from the guardian, 200 us for the
guardian's work on the machine. Messages pass through the shipped codec. If two nodes have the VIP
at the same time, the scenario fails.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from tests.scenarios.heap import Heap
from tests.scenarios.layer2 import Layer2
from tests.scenarios.machine import Machine
from tests.scenarios.words import words
from watchdog.core import effects as fx
from watchdog.core import events as ev
from watchdog.core.messages import GONE_NO, Hello, Message, Nack, Release, Tenure
from watchdog.core.settings import Timing
from watchdog.timing.instant import MS
from watchdog.wire import codec

NET_NS: Final = 1 * MS
CONNECT_NS: Final = 2 * MS


@dataclass
class Link:
    """A connection between two processes. `incs`: the incarnation in the HELLO of each end."""

    ends: frozenset[str]
    is_open: bool = True
    incs: dict[str, bytes] = field(default_factory=dict)


class World:
    """All machines, the network between them, and the lines of the scenario."""

    def __init__(self, timing: Timing) -> None:
        self.timing = timing
        self.heap = Heap()
        self.machines: dict[str, Machine] = {}
        self.cut: set[tuple[str, str]] = set()
        """Pairs (from, to) between which no message passes."""
        self.dropped: set[tuple[str, str, str]] = set()
        """(from, to, kind of message) that get lost. Kind "" means every kind."""
        self.strangers: list[str] = []
        """Machines outside of the cluster that answer for the VIP."""
        self.layer2 = Layer2(self.machines, self.strangers)
        self.may_overlap = False
        self.held: dict[tuple[str, str, str], list[Callable[[], None]]] = {}
        """(from, to, kind) that wait for `let_go`. They arrive even if their sender has ended."""
        self.links: dict[frozenset[str], Link] = {}
        self.said: list[str] = []
        self.shown: set[str] = set()
        self._spawned = 0
        self._last: dict[tuple[str, str, str], str] = {}

    def spawned(self) -> int:
        """A new number for each node process."""
        self._spawned += 1
        return self._spawned

    # --- the lines of the story

    def say(self, who: str, what: str) -> None:
        """Add a line to the scenario."""
        self.said.append(f"{self.heap.now_ns / MS:10.2f}  {who}  {what}")

    def tell(self, who: str, effect: fx.Effect) -> None:
        """Add an effect to the scenario, if the scenario shows it."""
        text = words(effect, self.shown)
        if isinstance(effect, fx.Send) and text:
            key = (who, effect.peer, type(effect.message).__name__)
            if self._last.get(key) == text and isinstance(effect.message, Nack):
                return  # the same refusal of every beacon is shown once
            self._last[key] = text
        if text:
            self.say(who, text)

    def vip_holders(self) -> set[str]:
        """The machines that have the VIP."""
        return {m.name for m in self.machines.values() if m.has_vip}

    def check(self) -> None:
        """Fail if two machines have the VIP."""
        holders = sorted(self.vip_holders())
        assert len(holders) <= 1 or self.may_overlap, f"two nodes are on: {holders}"

    # --- processes and connections

    def process_started(self, machine: Machine) -> None:
        """Connect a new process with all others."""
        for other in self.machines.values():
            if other is not machine and other.node is not None:
                self._connect(machine, other)

    def members_changed(self, machine: Machine) -> None:
        """Connect a process with its new peers."""
        for name, peer in machine.node._parts.roster.peers.items():
            if not peer.is_linked and self.machines[name].node is not None:
                self._connect(machine, self.machines[name])

    def process_gone(self, machine: Machine, *, tells: bool) -> None:
        """End the connections of a process. Its peers notice it if the machine still runs."""
        for ends, link in list(self.links.items()):
            if machine.name not in ends:
                continue
            link.is_open = False
            del self.links[ends]
            (peer,) = ends - {machine.name}
            inc = link.incs.get(machine.name)
            if tells and inc is not None:
                self.heap.after(NET_NS, partial(self._closed, machine.name, peer, inc))

    def _closed(self, gone: str, peer: str, inc: bytes) -> None:
        if (gone, peer) not in self.cut:
            self.machines[peer].post(ev.LinkClosed(gone, inc, "closed"))

    def _connect(self, one: Machine, other: Machine) -> None:
        ends = frozenset({one.name, other.name})
        nodes = (one.node, other.node)

        def opened() -> None:
            if (one.node, other.node) != nodes or self._is_cut(ends):
                return
            self.links[ends] = Link(ends)
            for here, there in ((one, other), (other, one)):
                if here.node is not None and there.name in here.node._parts.roster.peers:
                    here.post(ev.LinkOpened(there.name))

        self.heap.after(CONNECT_NS, opened)

    def _is_cut(self, ends: frozenset[str]) -> bool:
        one, other = sorted(ends)
        return bool({(one, other), (other, one)} & self.cut)

    def reconnect(self) -> None:
        """Connect all processes that are not connected."""
        running = [m for m in self.machines.values() if m.node is not None]
        for number, one in enumerate(running):
            for other in running[number + 1 :]:
                if frozenset({one.name, other.name}) not in self.links:
                    self._connect(one, other)

    # --- messages

    def send(self, sender: Machine, peer: str, message: Message) -> None:
        """Send a message, as bytes."""
        ends, kind = frozenset({sender.name, peer}), type(message).__name__
        link = self.links.get(ends)
        if link is None or (sender.name, peer) in self.cut:
            return
        keys = [(sender.name, peer, kind), (sender.name, peer, "")]
        if any(key in self.dropped for key in keys):
            return
        payload = codec.encode(message)
        inc = sender.inc

        def arrive(*, late: bool) -> None:
            message = codec.decode(payload, sender.name)
            if isinstance(message, Hello):
                link.incs[sender.name] = message.inc
            known = inc if late else link.incs.get(sender.name, inc)
            if (sender.name, peer) not in self.cut and (link.is_open or late):
                self.machines[peer].post(ev.MessageReceived(sender.name, known, message))

        for key in keys:
            if key in self.held:
                self.held[key].append(lambda: arrive(late=True))
                return
        self.heap.after(NET_NS, lambda: arrive(late=False))

    def let_go(self, sender: str, peer: str, kind: str) -> None:
        """Deliver the held messages, and hold no more."""
        for arrive in self.held.pop((sender, peer, kind), []):
            self.heap.after(NET_NS, arrive)

    def send_exit_release(self, name: str, inc: bytes) -> None:
        """Send the guardian's will to every peer."""
        gone = Release(Tenure(name, inc, GONE_NO), 0, None, gone=True)
        self.say(name, "guardian sends the will")
        for peer, machine in self.machines.items():
            if peer != name and (name, peer) not in self.cut:
                event = ev.MessageReceived(name, inc, gone)
                self.heap.after(NET_NS, partial(machine.post, event))
