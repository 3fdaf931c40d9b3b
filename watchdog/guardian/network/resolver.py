"""Asks by ARP or NDP which machines have a VIP, for the probes in `shell/probes`.

The request bypasses this host's routes, neighbour table and IP firewall, so it needs no address on
the interface. It never has a VIP as its sender, and the holder of the VIPs does not ask for them,
so it cannot cause a conflict. The sockets are read only when a request's time is over, so no
frame wakes the guardian.
"""

import contextlib
import socket
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from watchdog.child.packets import CLAIMS_MAX, AddressResolved, ResolveAddress
from watchdog.guardian.background_jobs import BackgroundJobs
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.network import arp
from watchdog.guardian.network.holders import source_for
from watchdog.guardian.network.link import FRAME_MAX, PACKET_OTHERHOST, attach_filter
from watchdog.plan.model import VipPlan
from watchdog.timing.instant import MS

REQUESTS_MAX: Final = 16
WAIT_MAX_MS: Final = 1000
FRAMES_MAX: Final = 512
"""More than fit into a socket's default buffer."""


class _Request(NamedTuple):
    interface: str
    packed: bytes
    answers: set[arp.VipClaim]


class AddressResolver:
    def __init__(
        self, loop: EventLoop, scheduling_class: str, reply: Callable[[AddressResolved], None]
    ) -> None:
        self._loop = loop
        self._reply = reply
        self._jobs = BackgroundJobs(loop, scheduling_class)
        self._sockets: dict[int, socket.socket] = {}
        self._filtered: dict[int, set[bytes]] = {}
        self._requests: dict[int, _Request] = {}

    def ask(self, asked: ResolveAddress, vips: tuple[VipPlan, ...], *, has_vips: bool) -> None:
        """Send one request for a VIP on its interface, and reply exactly once."""
        has_room = len(self._requests) < REQUESTS_MAX and asked.rid not in self._requests
        is_vip = any((x.interface, x.address) == (asked.interface, asked.address) for x in vips)
        if has_room and is_vip and not has_vips:
            with contextlib.suppress(OSError, ValueError):
                self._requests[asked.rid] = self._send(asked, {vip.address for vip in vips})
                wait_ns = min(asked.wait_ms, WAIT_MAX_MS) * MS
                self._loop.call_in(wait_ns, partial(self._finish, asked.rid))
                return
        self._reply(AddressResolved(asked.rid, was_sent=False, claims=()))

    def retire(self) -> None:
        """Close the sockets soon. Each would delay the exit of a killed holder by an RCU period."""
        if self._sockets:
            self._loop.call_in(WAIT_MAX_MS * MS, self._close)

    def _close(self) -> None:
        if self._requests or self._jobs.is_busy:
            return
        unused, self._sockets, self._filtered = self._sockets, {}, {}

        def close() -> str:
            for listener in unused.values():
                listener.close()
            return ""

        self._jobs.run(close, lambda _: None)

    def _send(self, asked: ResolveAddress, vips: set[str]) -> _Request:
        family = socket.AF_INET6 if ":" in asked.address else socket.AF_INET
        ether_type = arp.ETH_ARP if family == socket.AF_INET else arp.ETH_IPV6
        packed = socket.inet_pton(family, asked.address)
        source = source_for(asked.interface, packed, 0, is_routed=asked.is_routed)
        is_vip = socket.inet_ntop(family, source.packed) in vips
        frame = arp.request(source.mac, bytes(len(packed)) if is_vip else source.packed, packed)
        listener = self._listening(ether_type, packed)
        self._read()  # earlier frames are not answers to this request
        listener.sendto(frame, (asked.interface, ether_type))
        # The kernel reports frames with the primary name of their interface.
        primary = socket.if_indextoname(socket.if_nametoindex(asked.interface))
        return _Request(primary, packed, set())

    def _listening(self, ether_type: int, packed: bytes) -> socket.socket:
        if ether_type not in self._sockets:
            kind, protocol = socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.htons(ether_type)
            self._sockets[ether_type] = socket.socket(socket.AF_PACKET, kind, protocol)
        if packed not in self._filtered.get(ether_type, ()):
            awaited = (request.packed for request in self._requests.values())
            wanted = {packed, *(other for other in awaited if len(other) == len(packed))}
            attach_filter(self._sockets[ether_type], arp.claim_filter(list(wanted)))
            self._filtered[ether_type] = wanted
        return self._sockets[ether_type]

    def _read(self) -> None:
        for ether_type, listener in self._sockets.items():
            parse = arp.parse_claim if ether_type == arp.ETH_ARP else arp.parse_advertisement
            with contextlib.suppress(OSError):  # no frame is left
                for _ in range(FRAMES_MAX):
                    frame, (interface, _, packet_type, *_) = listener.recvfrom(FRAME_MAX)
                    if packet_type != PACKET_OTHERHOST and (claim := parse(frame)):
                        self._record(interface, claim)

    def _record(self, interface: str, claim: arp.VipClaim) -> None:
        for request in self._requests.values():
            is_answer = (request.interface, request.packed) == (interface, claim.packed)
            if is_answer and len(request.answers) < CLAIMS_MAX:
                request.answers.add(claim)

    def _finish(self, rid: int) -> None:
        self._read()
        claims = tuple(map(arp.key_of, self._requests.pop(rid).answers))
        self._reply(AddressResolved(rid, was_sent=True, claims=claims))
