"""The external observer process: `python -m tests.nemesis.observer SPEC`, with SPEC in JSON.

One loop reads the address events of all namespaces, serves the VIP on behalf of the nodes, acts as
a client, and probes every node (ARP, neighbour discovery, UDP) from a namespace that is never
partitioned. It drains the kernel events before it timestamps a reply, so every change that preceded
the reply has an earlier time. It exits when its standard input is closed.
"""

import json
import os
import select
import socket
import struct
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final

from tests.nemesis import frames
from watchdog.cli.demo import observer
from watchdog.cli.demo.lab import INTERFACE
from watchdog.cli.demo.observer import NICE, PORT, EchoService, Journal, VipClient, inside, now_ns

EVERY_MS: Final = 5
FLUSH_S: Final = 0.1
PRIORITY: Final = 20
"""Above that of the daemon, because late observations are worthless."""
ASK_PORT: Final = 7778
BURST_MAX: Final = 256
_NUMBER: Final = struct.Struct("!Q")


@dataclass(frozen=True, slots=True)
class Spec:
    """The configuration of the observer process."""

    journal: str
    network: str
    client: str
    judge: str
    """Namespaces of the bridge, of the client, and of the process that asks every node."""
    judge_addresses: tuple[str, str]
    vips: tuple[str, ...]
    nodes: list[tuple[int, str, str, str]]
    """(id of the namespace, node, namespace, MAC address)"""

    def to_json(self) -> str:
        """Convert it for the command line of the process."""
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> "Spec":
        """Reverse `to_json`."""
        said = json.loads(text)
        said["judge_addresses"] = tuple(said["judge_addresses"])
        said["vips"] = tuple(said["vips"])
        said["nodes"] = [tuple(one) for one in said["nodes"]]
        return cls(**said)


class Prober:
    """Sends probes to all nodes and reads the replies. `look` drains pending kernel events."""

    def __init__(self, spec: Spec, look: Callable[[], None]) -> None:
        self._spec = spec
        self._look = look
        self._by_mac = {bytes.fromhex(mac.replace(":", "")): name for _, name, _, mac in spec.nodes}
        self.arp = _packets(frames.ARP)
        self.neighbours = _packets(frames.IP6)
        self.udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.udp.bind((spec.judge_addresses[0], ASK_PORT))
        self.udp.setblocking(False)
        self._mac: bytes = self.arp.getsockname()[4]
        self._number = 0
        self.rounds: list[tuple[int, int]] = []
        self.answers: list[tuple[int, int, str, str]] = []
        self._fixed = [self._question(vip) for vip in spec.vips]
        source = spec.judge_addresses[0], ASK_PORT
        target = next(vip for vip in spec.vips if ":" not in vip), PORT
        self._headers = [
            frames.datagram(mac, self._mac, source, target, _NUMBER.pack(0))[: -_NUMBER.size]
            for mac in self._by_mac
        ]
        """No checksum covers the payload, so they are the same in every round."""
        self._unread = {one: _poller(one) for one in (self.arp, self.neighbours)}

    def _question(self, vip: str) -> bytes:
        four, six = self._spec.judge_addresses
        if ":" in vip:
            return frames.who_has6(self._mac, six, vip)
        return frames.who_has4(self._mac, four, vip)

    def ask(self) -> None:
        """One round: ask all machines for each VIP, and each node by its MAC address over the VIP.

        Earlier answers are read first, because otherwise they would count for this round.
        """
        self.hear_frames(self.arp)
        self.hear_frames(self.neighbours)
        self._number += 1
        self.rounds.append((self._number, now_ns()))
        data = _NUMBER.pack(self._number)
        for frame in self._fixed + [header + data for header in self._headers]:
            with suppress(OSError):  # the queue is full; an unanswered question does not prove much
                self.arp.send(frame)

    def hear_frames(self, of: socket.socket) -> None:
        """Read which machines answered. An answer counts for the newest round."""
        found = []
        for _ in range(BURST_MAX):
            if not self._unread[of].poll(0):
                break
            said = frames.answered(of.recv(2048))
            if said is not None and said[0] in self._by_mac and said[1] in self._spec.vips:
                found.append((self._number, self._by_mac[said[0]], said[1]))
        self._note(found)

    def hear_datagrams(self) -> None:
        """Read which node's service has answered which round."""
        found = []
        with suppress(OSError):
            for _ in range(BURST_MAX):
                data, sender = self.udp.recvfrom(512)
                number, node = _NUMBER.unpack_from(data)[0], data[_NUMBER.size :].decode()
                found.append((number, node, sender[0]))
        self._note(found)

    def _note(self, found: Sequence[tuple[int, str, str]]) -> None:
        """Timestamp the replies later than every address change that preceded them."""
        if found:
            self._look()
            t = now_ns()
            self.answers += [(number, t, node, vip) for number, node, vip in found]


def _poller(source: socket.socket) -> "select.poll":
    """Polling costs less than a read that fails. It also reports errors, such as an overflow."""
    poller = select.poll()
    poller.register(source, select.POLLIN)
    return poller


def _packets(protocol: int) -> socket.socket:
    made = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(protocol))
    made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
    made.bind((INTERFACE, protocol))
    made.setblocking(False)
    return made


class Observer:
    """The observer's sockets and event loop."""

    def __init__(self, spec: Spec) -> None:
        self._spec = spec
        self._journal = Journal(Path(spec.journal))
        self._names = {nsid: name for nsid, name, _, _ in spec.nodes}
        four = next(vip for vip in spec.vips if ":" not in vip)
        self._kernel: socket.socket = inside(spec.network, observer.listen)
        self._unread = _poller(self._kernel)
        self._client = inside(spec.client, lambda: VipClient(four))
        self._asker = inside(spec.judge, lambda: Prober(spec, self._changes))
        self._services = [self._service(four, name, space) for _, name, space, _ in spec.nodes]
        self._asked: list[int] = []
        self._served: list[tuple[int, str]] = []

    @staticmethod
    def _service(vip: str, name: str, space: str) -> EchoService:
        return inside(space, lambda: EchoService(vip, name))

    def run(self) -> None:
        """Observe until standard input is closed."""
        asker = self._asker
        handlers: dict[int, Callable[[], None]] = {s.fileno(): s.answer for s in self._services}
        handlers[self._client.fileno()] = self._served_client
        handlers[asker.udp.fileno()] = asker.hear_datagrams
        handlers[asker.arp.fileno()] = lambda: asker.hear_frames(asker.arp)
        handlers[asker.neighbours.fileno()] = lambda: asker.hear_frames(asker.neighbours)
        poll = select.poll()
        for descriptor in (0, self._kernel.fileno(), *handlers):
            poll.register(descriptor, select.POLLIN)
        sys.stdout.write("ready\n")
        sys.stdout.flush()
        due = flush = time.monotonic()
        while True:
            ready = {d for d, _ in poll.poll(max(0.0, due - time.monotonic()) * 1000)}
            self._changes()
            if 0 in ready:
                return
            for descriptor in ready & handlers.keys():
                handlers[descriptor]()
            now = time.monotonic()
            if now >= due:
                due = max(due + EVERY_MS / 1000, now)
                asker.ask()
                self._asked.append(now_ns())
                self._client.ask()
            if now >= flush:
                flush = now + FLUSH_S
                self._flush()

    def _served_client(self) -> None:
        self._served += [(now_ns(), node) for _, node in self._client.answers()]

    def _flush(self) -> None:
        asker = self._asker
        self._journal.write("probes", rounds=asker.rounds)
        self._journal.write("heard", answers=asker.answers)
        self._journal.write("client", asked=self._asked, answers=self._served)
        asker.rounds, asker.answers, self._asked, self._served = [], [], [], []

    def _changes(self) -> None:
        if not self._unread.poll(0):
            return
        seen = now_ns()
        self._journal.write_all(
            self._change(seen, change) for change in observer.receive(self._kernel)
        )

    def _change(self, seen: int, change: observer.AddressChange | None) -> dict[str, Any]:
        if change is None:
            return {"t": seen, "kind": "lost"}
        return {
            "t": seen,
            "kind": "address",
            "node": self._names.get(change.nsid, ""),
            "address": change.address,
            "up": change.is_up,
        }


def main() -> None:
    with suppress(OSError):  # not permitted: observations may be late, but never too early
        os.setpriority(os.PRIO_PROCESS, 0, NICE)
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(PRIORITY))
    Observer(Spec.from_json(sys.argv[1])).run()


if __name__ == "__main__":
    main()
