"""Sends the probes of `two_node = "gateway"`, and reports the answers to the node process.

In this mode, a node without its peer uses a router (gateway) as a tie-breaker. A *holder* has the
VIPs, a *contender* is about to take them, and their *rank* breaks a tie. A gateway is asked only on
an interface that has a VIP, and each request follows a broadcast on that interface. So its answer
shows that the network of the VIP works. A probe asks one gateway and for one VIP, however many
there are; it asks all gateways only after an unanswered request.

Every answer for that VIP counts, because a proxy may answer instead of forwarding the broadcast.
For the other VIPs, machines that are known to be outside the cluster are ignored.

A contender's request for a VIP carries its rank in a field that other hosts ignore. It goes to the
Ethernet broadcast address in both families, because the peer has not joined the VIP's multicast
group. A holder broadcasts a frame of its own type instead, which solicits no reply and does not
count toward ARP rate limits.

The frames bypass this host's routes, neighbour table and IP firewall. Nothing here blocks, except
that closing a packet socket waits for an RCU grace period.
"""

import contextlib
import os
import socket
import struct
from collections import Counter, deque
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from watchdog.child.packets import (
    ASK_ECHO,
    ASK_NONE,
    ContenderSeen,
    GatewayAnswered,
    ProbeAnswer,
    ProbeGateway,
    RivalSeen,
    VipAnswered,
)
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.network import arp
from watchdog.guardian.network.addresses import pack_ip
from watchdog.guardian.network.arp import (
    ETH_ARP,
    ETH_IP,
    ETH_IPV6,
    ICMPV6,
    ChallengeSource,
    FrameField,
    VipClaim,
    key_of,
)
from watchdog.guardian.network.link import (
    FRAME_MAX,
    PACKET_OTHERHOST,
    PACKET_OUTGOING,
    attach_filter,
    source_for,
)
from watchdog.guardian.network.vip import packed_of, text_of
from watchdog.guardian.rules import actions as act
from watchdog.plan.model import Plan, VipPlan

ETH_HOLDER: Final = 0x88B5
"""The EtherType of the frame in which a node states that it holds the VIPs. IEEE 802 reserves this
number for local use."""
_MAGIC: Final = 0x0271
_HOLDER: Final = struct.Struct(">6s6sHH17pQI15x")
_NONCE: Final = arp.ND_NONCE << 8 | 1
_SOLICITED: Final = 0x40
_ARP_BID: Final[list[FrameField]] = [(20, 2, arp.ARP_REQUEST), (32, 2, _MAGIC)]
_ND_BID: Final[list[FrameField]] = [
    (20, 1, ICMPV6),
    (54, 1, arp.ND_SOLICITATION),
    (78, 2, _NONCE),
    (80, 2, _MAGIC),
]
_ADVERTISEMENT: Final[list[FrameField]] = [(20, 1, ICMPV6), (54, 1, arp.ND_ADVERTISEMENT)]
_ECHO: Final[list[FrameField]] = [(14, 1, 0x45), (23, 1, 1), (34, 1, 0)]
_ECHO6: Final[list[FrameField]] = [(20, 1, ICMPV6), (54, 1, 129)]


class NeighbourFrame(NamedTuple):
    """An ARP or NDP frame that gives the MAC address for an IP address.

    `is_reply` is True if the frame answers a request.
    """

    claim: VipClaim
    is_reply: bool


class HolderFrame(NamedTuple):
    """A broadcast in which a node states that it holds a VIP in `epoch`."""

    claim: VipClaim
    epoch: int
    rank: int


class EchoReply(NamedTuple):
    sender: bytes
    number: int


class ContenderFrame(NamedTuple):
    """A request for `vip` from a node that is about to take it."""

    vip: bytes
    rank: int


def vip_request(mac: bytes, sender: bytes, vip: bytes, rank: int) -> bytes:
    mark = _MAGIC.to_bytes(2) + (rank & 0xFFFF_FFFF).to_bytes(4) if rank else arp.NOBODY
    return arp.BROADCAST + arp.request(mac, sender, vip, mark)[len(arp.BROADCAST) :]


def holder_frame(mac: bytes, vip: bytes, epoch: int, rank: int) -> bytes:
    return _HOLDER.pack(arp.BROADCAST, mac, ETH_HOLDER, _MAGIC, vip, epoch, rank & 0xFFFF_FFFF)


def gateway_request(source: ChallengeSource, gateway: bytes, mac: bytes | None) -> bytes:
    """Build an ARP or NDP request for `gateway`; unicast if its `mac` is given."""
    if mac is not None and len(gateway) == 16:
        return arp.neighbour_request(source, mac, gateway)
    frame = arp.request(source.mac, source.packed, gateway)
    return frame if mac is None else mac + frame[len(mac) :]


def filter_for(ether_type: int, addresses: Collection[bytes], echo_id: int) -> bytes:
    """Build a filter for contenders' requests, echo replies, and frames about `addresses`."""
    if ether_type == ETH_HOLDER:
        return arp.filter_of([[(14, 2, _MAGIC)]])
    if ether_type == ETH_IP:
        return arp.filter_of([[*_ECHO, (38, 2, echo_id)]])
    if ether_type == ETH_ARP:
        senders = [[(28, 4, int.from_bytes(one))] for one in addresses if len(one) == 4]
        return arp.filter_of([_ARP_BID, *senders])
    targets = [
        [*_ADVERTISEMENT, (74, 4, int.from_bytes(one[-4:]))] for one in addresses if len(one) == 16
    ]
    return arp.filter_of([_ND_BID, [*_ECHO6, (58, 2, echo_id)], *targets], [(20, 1, ICMPV6)])


def parse(frame: bytes) -> NeighbourFrame | HolderFrame | EchoReply | ContenderFrame | None:
    """Parse a frame that has passed `filter_for`; None if it is truncated."""
    ether_type = int.from_bytes(frame[12:14])
    if ether_type == ETH_HOLDER and len(frame) >= _HOLDER.size:
        _, mac, _, _, vip, epoch, rank = _HOLDER.unpack_from(frame)
        return HolderFrame(VipClaim(mac, vip), epoch, rank)
    if ether_type == ETH_IP and len(frame) >= 42:
        return EchoReply(frame[26:30], int.from_bytes(frame[40:42]))
    if ether_type == ETH_ARP and (claim := arp.parse_claim(frame)):
        if _matches(frame, _ARP_BID):
            return ContenderFrame(frame[38:42], int.from_bytes(frame[34:38]))
        return NeighbourFrame(claim, int.from_bytes(frame[20:22]) == arp.ARP_REPLY)
    if ether_type != ETH_IPV6 or len(frame) < 62:
        return None
    if _matches(frame, _ECHO6):
        return EchoReply(frame[22:38], int.from_bytes(frame[60:62]))
    if _matches(frame, _ND_BID) and len(frame) >= 86:
        return ContenderFrame(frame[62:78], int.from_bytes(frame[82:86]))
    claim = arp.parse_advertisement(frame) if _matches(frame, _ADVERTISEMENT) else None
    return claim and NeighbourFrame(claim, bool(frame[58] & _SOLICITED))


def answers_anonymous_request(frame: bytes) -> bool:
    """Return True if `frame` is the reply to an ARP request without a sender address."""
    return _matches(frame, [(12, 2, ETH_ARP), (20, 2, arp.ARP_REPLY), (38, 4, 0)])


def _matches(frame: bytes, fields: list[FrameField]) -> bool:
    return all(frame[at : at + size] == value.to_bytes(size) for at, size, value in fields)


BURST: Final = 64
_ETHER_TYPES: Final = ((ETH_ARP, 4), (ETH_IP, 4), (ETH_IPV6, 16), (ETH_HOLDER, None))
"""The EtherTypes to listen for. Each is paired with the address size (4 for IPv4, 16 for IPv6) for
which it is needed, or with None if it is always needed."""


class GatewaySockets:
    """The packet sockets of one interface. Calls `received(frame, is_unicast)` for each frame."""

    def __init__(
        self, interface: str, loop: EventLoop, echo_id: int, received: Callable[[bytes, bool], None]
    ) -> None:
        self._interface = interface
        self._loop = loop
        self._echo_id = echo_id
        self._received = received
        self._sockets: dict[int, socket.socket] = {}
        self._bound: tuple[int, frozenset[bytes]] | None = None

    def listen(self, addresses: Collection[bytes]) -> None:
        """Receive frames about `addresses`, also if the interface was recreated. Raises OSError."""
        wanted = socket.if_nametoindex(self._interface), frozenset(addresses)
        if wanted == self._bound:
            return
        sizes = {len(packed) for packed in addresses}
        for ether_type, size in _ETHER_TYPES:
            if size is None or size in sizes:
                packet = self._sockets.get(ether_type) or self._open(ether_type)
                attach_filter(packet, filter_for(ether_type, addresses, self._echo_id))
                packet.bind((self._interface, ether_type))
        self._bound = wanted

    def _open(self, ether_type: int) -> socket.socket:
        # Protocol 0 receives nothing, so the filter is attached before the first frame arrives.
        flags = socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
        packet = self._sockets[ether_type] = socket.socket(socket.AF_PACKET, flags, 0)
        self._loop.watch(packet.fileno(), self.read)
        return packet

    def send(self, frame: bytes) -> None:
        """Send a frame. Raises OSError, after which `listen` binds the sockets again."""
        bound, self._bound = self._bound, None
        self._sockets[int.from_bytes(frame[12:14])].send(frame)
        self._bound = bound

    def read(self) -> None:
        for packet in self._sockets.values():
            with contextlib.suppress(OSError):  # no frame is left, or the interface went down
                for _ in range(BURST):
                    frame, (_, _, packet_type, *_) = packet.recvfrom(FRAME_MAX)
                    if packet_type not in (PACKET_OTHERHOST, PACKET_OUTGOING):
                        self._received(frame, packet_type == socket.PACKET_HOST)

    def close(self) -> None:
        for packet in self._sockets.values():
            self._loop.forget(packet.fileno())
            packet.close()


ECHOES_MAX: Final = 4
REPORTS_MAX: Final = 8
"""The most frames of each type that are reported to the node process per probe.

The limit keeps a flood from filling the socket. Reporting only the first frame would not be enough:
if the next probe is delayed, the node process would wrongly conclude that nothing has answered
since that frame.
"""


@dataclass(eq=False, slots=True)
class _Gateway:
    packed: bytes
    interface: str = ""
    mac: bytes | None = None
    rid: int | None = None
    """The ID of the probe whose ARP or NDP request is unanswered; None if there is none. It is
    stored because the reply carries no ID."""
    misses: int = 0
    """How many ARP or NDP requests in a row were not answered."""
    source: bytes = b""
    """This host's address toward the gateway, as of the latest ARP or NDP request."""
    ignored_source: bytes | None = None
    """A source address of this host that the gateway seems to ignore, because it answered only a
    request from 0.0.0.0. While this host has that address, requests from 0.0.0.0 are preferred."""
    echoes: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=ECHOES_MAX))
    """(ICMP sequence number, probe ID) of the latest unanswered pings."""


class GatewayProber:
    def __init__(
        self,
        plan: Plan,
        loop: EventLoop,
        log: GuardianLog,
        feed: Callable[[act.Input], None],
        held_epoch: Callable[[], int],
    ) -> None:
        self._loop = loop
        self._log = log
        self._feed = feed
        self._held_epoch = held_epoch
        self._echo_id = int.from_bytes(os.urandom(2))
        self._sockets: dict[str, GatewaySockets] = {}
        self._gateways: list[_Gateway] = []
        self._answering: _Gateway | None = None
        """The gateway that answered most recently. No other gateway is probed until this gateway
        misses two requests in a row."""
        self._unanswered = 0
        self._claimed: bytes | None = None
        """The VIP for which another machine has answered since the last probe."""
        self._outsiders: tuple[bytes, ...] = ()
        self._next_outsiders: tuple[bytes, ...] = ()
        self._count = 0
        self._own_rank = 0
        self._reported: Counter[type] | None = None
        """How many frames of each type were reported since the last probe; None before any."""
        self._holder_frames: dict[str, bytes] = {}
        """The frame "this node holds the VIPs" that the last probe sent on each interface. It is
        sent once more if another node also claims to hold them."""
        self._error = ""
        self.follow(plan)

    def follow(self, plan: Plan) -> None:
        """Switch to the VIPs and gateways of a reloaded configuration.

        If it lists no gateway, the old ones are kept, because the cluster may still be in gateway
        mode.
        """
        self._vips = {packed_of(vip): vip for vip in plan.held_vips}
        self._firsts: dict[str, dict[int, bytes]] = {}
        """The first VIP of each family on each interface."""
        for packed, vip in self._vips.items():
            self._firsts.setdefault(vip.interface, {}).setdefault(vip.family, packed)
        known = {gateway.packed: gateway for gateway in self._gateways}
        listed = [pack_ip(text) for text in plan.node.gateway] or list(known)
        self._gateways = [known.get(packed) or _Gateway(packed) for packed in listed]
        for gateway in self._gateways if self._vips else ():
            gateway.interface = _interface_of(gateway.packed, self._vips)
        self._answering = self._claimed = None
        self._holder_frames = {}
        for interface in self._sockets.keys() - self._firsts.keys():
            self._sockets.pop(interface).close()

    def _has_vips(self) -> bool:
        return self._held_epoch() > 0

    # --- requests

    def ignore(self, outsiders: tuple[bytes, ...]) -> None:
        """Set the hosts outside the cluster whose answers the next probe may ignore."""
        self._next_outsiders = outsiders

    def send(self, probe: ProbeGateway, *, has_vips: bool) -> None:
        if not self._vips:
            return
        for sockets in self._sockets.values():
            sockets.read()  # an earlier reply must not count for this probe
        self._outsiders, self._next_outsiders = self._next_outsiders, ()
        claimed, self._claimed, self._reported = self._claimed, None, Counter()
        self._holder_frames = {}
        self._own_rank = probe.rank or self._own_rank
        self._count += 1
        if self._unanswered > 1:
            self._answering = None
        asked = [self._answering] if self._answering else self._gateways
        self._unanswered += probe.method != ASK_NONE
        error = ""
        for interface in dict.fromkeys(gateway.interface for gateway in asked):
            try:
                sockets = self._listening(interface)
                sockets.send(self._vip_frame(interface, claimed, probe.rank, has_vips=has_vips))
                for gateway in asked:
                    if gateway.interface == interface and probe.method != ASK_NONE:
                        sockets.send(self._gateway_request(gateway, probe))
            except OSError as problem:
                error = f"cannot probe the gateway on {interface}: {problem.strerror or problem}"
        if error and error != self._error:
            self._log.warning("probe_failed", why=error)
        self._error = error

    def _listening(self, interface: str) -> GatewaySockets:
        if interface not in self._sockets:
            sockets = GatewaySockets(interface, self._loop, self._echo_id, self._on_frame)
            self._sockets[interface] = sockets
        gateways = [gateway.packed for gateway in self._gateways if gateway.interface == interface]
        self._sockets[interface].listen([*gateways, *self._firsts[interface].values()])
        return self._sockets[interface]

    def _first_vip(self, interface: str) -> bytes:
        firsts = self._firsts[interface]
        return firsts.get(4) or firsts[6]

    def _vip_frame(
        self, interface: str, claimed: bytes | None, rank: int, *, has_vips: bool
    ) -> bytes:
        """Build the broadcast of one probe: a request for a VIP, or a holder's announcement.

        The frame names `claimed`, the VIP for which another host has just answered, or else the
        interface's first VIP. Every second request has no sender address. A host answers such
        requests regardless of its routes and firewall, but a switch that inspects ARP may drop
        them.
        """
        vip = self._first_vip(interface)
        if claimed is not None and self._vips[claimed].interface == interface:
            vip = claimed if len(claimed) == len(vip) else vip
        # The route to an address of this host says nothing about the interface.
        toward = vip[:-1] + bytes([vip[-1] ^ 1]) if has_vips else vip
        source = source_for(interface, toward, 0, is_routed=len(vip) == 4)
        if has_vips and rank:
            frame = holder_frame(source.mac, vip, self._held_epoch(), rank)
            self._holder_frames[interface] = frame
            return frame
        is_anonymous = source.packed in self._vips or (self._count % 2 and not has_vips)
        sender = bytes(len(vip)) if is_anonymous else source.packed
        return vip_request(source.mac, sender, vip, rank)

    def _gateway_request(self, gateway: _Gateway, probe: ProbeGateway) -> bytes:
        source = source_for(gateway.interface, gateway.packed, self._echo_id, is_routed=True)
        if probe.method == ASK_ECHO and gateway.mac is not None:
            number = self._count & 0xFFFF
            gateway.echoes.append((number, probe.rid))
            return arp.echo_request(source, VipClaim(gateway.mac, gateway.packed), number)
        misses, gateway.rid = gateway.misses, probe.rid
        gateway.misses += 1
        # A router may ignore a sender outside its subnet, and a switch may drop requests without
        # a sender. Keep to the form that was answered, and try the other one after two misses.
        gateway.source, tries_other = source.packed, misses > 0 and misses % 2 == 0
        if len(gateway.packed) == 4 and (source.packed == gateway.ignored_source) != tries_other:
            source = source._replace(packed=bytes(4))
        return gateway_request(source, gateway.packed, None if misses else gateway.mac)

    # --- answers

    def on_claim(self, claim: VipClaim) -> None:
        """Handle an answer for any VIP, or its announcement by another host."""
        if not self._has_vips():
            self._vip_answered(claim)

    def _on_frame(self, frame: bytes, is_unicast: bool) -> None:
        match parse(frame):
            case ContenderFrame(vip, rank):
                if vip in self._vips and rank not in (0, self._own_rank) and not self._has_vips():
                    self._report(ContenderFrame, ContenderSeen(rank))
            case HolderFrame() as holder:
                if holder.claim.packed in self._vips:
                    self._holder_seen(holder)
            case NeighbourFrame(claim, is_reply) if claim.packed in self._vips:
                # A bridge may reflect this host's own announcements.
                if (is_reply and is_unicast) or not self._has_vips():
                    self._vip_answered(claim)
            case NeighbourFrame(claim, is_reply):
                for gateway in self._with_address(claim.packed):
                    gateway.mac = claim.mac
                    if is_reply and is_unicast and gateway.rid is not None:
                        self._gateway_answered(gateway, gateway.rid)
                        gateway.rid, gateway.misses = None, 0
                        if answers_anonymous_request(frame):
                            gateway.ignored_source = gateway.source
                        elif gateway.ignored_source == gateway.source:
                            gateway.ignored_source = None
            case EchoReply(sender, number):
                for gateway in self._with_address(sender):
                    if (rid := dict(gateway.echoes).get(number)) is not None:
                        gateway.echoes.remove((number, rid))
                        self._gateway_answered(gateway, rid)
            case None:
                pass

    def _holder_seen(self, holder: HolderFrame) -> None:
        if not self._has_vips():
            self._vip_answered(holder.claim, HolderFrame)
        elif self._holder_frames and holder.rank != self._own_rank:
            # If this node yields, the rival must still learn of it, to announce the VIPs again.
            frames, self._holder_frames = self._holder_frames, {}
            for interface, frame in frames.items():
                with contextlib.suppress(OSError):  # the next probe logs it
                    self._sockets[interface].send(frame)
            self._report(HolderFrame, RivalSeen(holder.epoch, holder.rank))

    def _with_address(self, packed: bytes) -> list[_Gateway]:
        return [gateway for gateway in self._gateways if gateway.packed == packed]

    def _gateway_answered(self, gateway: _Gateway, rid: int) -> None:
        self._answering, self._unanswered = gateway, 0
        self._feed(act.ProbeAnswered(GatewayAnswered(rid)))

    def _vip_answered(self, claim: VipClaim, frame_type: type = NeighbourFrame) -> None:
        is_outsider = frame_type is NeighbourFrame and key_of(claim) in self._outsiders
        probed = (self._first_vip(gateway.interface) for gateway in self._gateways)
        if is_outsider and self._vips and claim.packed not in probed:
            return
        self._claimed = claim.packed if claim.packed in self._vips else None
        detail = f"{text_of(claim.packed)} at {claim.mac.hex(':')}"
        answer = VipAnswered(detail, self._has_vips())
        self._report(frame_type, answer, key_of(claim) if answer.has_vips else b"")

    def _report(self, frame_type: type, answer: ProbeAnswer, claim: bytes = b"") -> None:
        if self._reported is not None and self._reported[frame_type] < REPORTS_MAX:
            self._reported[frame_type] += 1
            self._feed(act.ProbeAnswered(answer, claim))


def _interface_of(gateway: bytes, vips: dict[bytes, VipPlan]) -> str:
    """Return the interface of the VIP whose address shares the longest prefix with `gateway`."""

    def distance(packed: bytes) -> tuple[bool, int]:
        differing = int.from_bytes(packed) ^ int.from_bytes(gateway)
        return (False, differing.bit_length()) if len(packed) == len(gateway) else (True, 0)

    return vips[min(vips, key=distance)].interface
