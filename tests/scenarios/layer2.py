"""The Ethernet of a scenario, as the probes of `two_node = "gateway"` see it.

It is independent of the messages between the nodes, which a firewall may drop.
"""

from functools import partial
from typing import TYPE_CHECKING, Final

from watchdog.child import packets
from watchdog.guardian.rules import actions as act
from watchdog.timing.instant import MS

if TYPE_CHECKING:
    from tests.scenarios.machine import Machine

FRAME_NS: Final = MS // 10


class Layer2:
    def __init__(self, machines: dict[str, "Machine"], strangers: list[str]) -> None:
        self._machines = machines
        self._strangers = strangers
        self.unplugged: set[str] = set()
        """The machines that reach nothing, although they have a carrier."""
        self.is_split = False
        """Each machine reaches the gateway, but not the other machine."""
        self.answered = {packets.ASK_ECHO, packets.ASK_NEIGHBOUR}
        """The requests that the gateway answers."""
        self.sent: list[tuple[str, str]] = []
        """The sender and kind ("echo" or "arp") of each request."""
        self.on_second_vip: dict[str, bytes] = {}
        """The claim of each stranger that has only a VIP for which gateway probes do not ask."""
        self.next_ignored: dict[str, tuple[bytes, ...]] = {}
        self._ignored: dict[str, tuple[bytes, ...]] = {}
        self._probing: set[str] = set()
        self._ranks: dict[str, int] = {}

    def _neighbours(self, name: str) -> list["Machine"]:
        if name in self.unplugged or self.is_split:
            return []
        return [m for n, m in self._machines.items() if n != name and n not in self.unplugged]

    def answering(self, name: str) -> list[str]:
        """Return the machines that answer this one's request for the VIP."""
        strangers = [] if name in self.unplugged else self._strangers
        return [m.name for m in self._neighbours(name) if m.has_vip] + strangers

    def ask_for_vip(self, machine: "Machine") -> None:
        ignored, second = self._ignored.get(machine.name, ()), self.on_second_vip
        who = [
            name
            for name in self.answering(machine.name)
            if name not in second or not (machine.has_vip or second[name] in ignored)
        ]
        if machine.name in self._probing and who:
            self._report(machine, packets.VipAnswered(who[0], machine.has_vip))

    def send(self, machine: "Machine", probe: packets.ProbeGateway) -> None:
        self._probing.add(machine.name)
        self._ignored[machine.name] = self.next_ignored.pop(machine.name, ())
        self._ranks |= {machine.name: probe.rank} if probe.rank else {}
        if machine.has_vip and probe.rank:
            for other in self._neighbours(machine.name):
                if not other.has_vip:
                    self._report(other, packets.VipAnswered(machine.name, has_vips=False))
                elif other.name in self._ranks:  # its guardian answers with its own frame
                    self._report(other, self._as_rival(machine))
                    self._report(machine, self._as_rival(other))
        else:
            self.sent.append((machine.name, "arp"))
            self.ask_for_vip(machine)
            for other in self._neighbours(machine.name):
                if probe.rank and not other.has_vip:
                    self._report(other, packets.ContenderSeen(probe.rank))
        if probe.method != packets.ASK_NONE:
            self.sent.append((machine.name, "echo" if probe.method == packets.ASK_ECHO else "arp"))
        if probe.method in self.answered and machine.name not in self.unplugged:
            self._report(machine, packets.GatewayAnswered(probe.rid))

    def _as_rival(self, machine: "Machine") -> packets.RivalSeen:
        return packets.RivalSeen(machine.guardian.last_epoch, self._ranks[machine.name])

    @staticmethod
    def _report(machine: "Machine", answer: packets.ProbeAnswer) -> None:
        machine.later(FRAME_NS, partial(machine.to_guardian, act.ProbeAnswered(answer)))
