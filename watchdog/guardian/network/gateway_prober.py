"""Sends the probes of `two_node = "gateway"`, and reports the answers to the node process.

A gateway is asked only on an interface that has a VIP, and each request follows a broadcast on
that interface. So its answer shows that the network of the VIP works. A probe asks one gateway and
for one VIP, however many there are; it asks all gateways only after an unanswered request.

Every answer for that VIP counts, because a proxy may answer instead of forwarding the broadcast.
For the other VIPs, machines that are known to be outside the cluster are ignored.
"""

import contextlib
import os
import socket
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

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
from watchdog.guardian.network import challenge, gateway_frames
from watchdog.guardian.network.arp import VipClaim, key_of
from watchdog.guardian.network.gateway_frames import (
    ContenderFrame,
    EchoReply,
    HolderFrame,
    NeighbourFrame,
)
from watchdog.guardian.network.gateway_sockets import GatewaySockets
from watchdog.guardian.network.holders import source_for
from watchdog.guardian.network.vip import packed_of, text_of
from watchdog.guardian.rules import actions as act
from watchdog.plan.model import Plan, VipPlan

ECHOES_MAX: Final = 4
REPORTS_MAX: Final = 8
"""How many frames of each type are reported per probe, so that no flood fills the socket.

One would not suffice: if the next probe is delayed in the guardian, the node process counts its
silence from before the later frames."""


@dataclass(eq=False, slots=True)
class _Gateway:
    packed: bytes
    interface: str = ""
    mac: bytes | None = None
    rid: int | None = None
    """The probe of the latest ARP or NDP request, until it is answered. Replies carry no ID."""
    misses: int = 0
    """How many ARP or NDP requests in a row were not answered."""
    source: bytes = b""
    """This host's address toward the gateway, as of the latest ARP or NDP request."""
    ignored_source: bytes | None = None
    """An address of this host with which only ARP requests without a sender were answered."""
    echoes: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=ECHOES_MAX))
    """The sequence number and the probe of the latest echo requests."""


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
        """The gateway that has answered, until two requests in a row remain unanswered."""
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
        """What the last probe broadcast as a holder on each interface, until a rival is seen."""
        self._error = ""
        self.follow(plan)

    def follow(self, plan: Plan) -> None:
        """Use the VIPs and gateways of `plan`. The mode may outlast its removal from the file."""
        self._vips = {packed_of(vip): vip for vip in plan.held_vips}
        self._firsts: dict[str, dict[int, bytes]] = {}
        """The first VIP of each family on each interface."""
        for packed, vip in self._vips.items():
            self._firsts.setdefault(vip.interface, {}).setdefault(vip.family, packed)
        known = {gateway.packed: gateway for gateway in self._gateways}
        listed = [_packed(text) for text in plan.node.gateway] or list(known)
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
        """Name the machines outside the cluster, from the next probe until the one after it."""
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
        """Build a request for the VIP that has just answered, or else for the first one.

        Every other request has no sender address. A host answers those whatever its routes and
        firewall say about this node, but a switch that inspects ARP may drop them.
        """
        vip = self._first_vip(interface)
        if claimed is not None and self._vips[claimed].interface == interface:
            vip = claimed if len(claimed) == len(vip) else vip
        # The route to an address of this host says nothing about the interface.
        toward = vip[:-1] + bytes([vip[-1] ^ 1]) if has_vips else vip
        source = source_for(interface, toward, 0, is_routed=len(vip) == 4)
        if has_vips and rank:
            frame = gateway_frames.holder_frame(source.mac, vip, self._held_epoch(), rank)
            self._holder_frames[interface] = frame
            return frame
        is_anonymous = source.packed in self._vips or (self._count % 2 and not has_vips)
        sender = bytes(len(vip)) if is_anonymous else source.packed
        return gateway_frames.vip_request(source.mac, sender, vip, rank)

    def _gateway_request(self, gateway: _Gateway, probe: ProbeGateway) -> bytes:
        source = source_for(gateway.interface, gateway.packed, self._echo_id, is_routed=True)
        if probe.method == ASK_ECHO and gateway.mac is not None:
            number = self._count & 0xFFFF
            gateway.echoes.append((number, probe.rid))
            return challenge.echo_request(source, VipClaim(gateway.mac, gateway.packed), number)
        misses, gateway.rid = gateway.misses, probe.rid
        gateway.misses += 1
        # A router may ignore a sender outside its subnet, and a switch may drop requests without
        # a sender. Keep to the form that was answered, and try the other one after two misses.
        gateway.source, tries_other = source.packed, misses > 0 and misses % 2 == 0
        if len(gateway.packed) == 4 and (source.packed == gateway.ignored_source) != tries_other:
            source = source._replace(packed=bytes(4))
        return gateway_frames.gateway_request(
            source, gateway.packed, None if misses else gateway.mac
        )

    # --- answers

    def on_claim(self, claim: VipClaim) -> None:
        """Handle an answer for any VIP, or its announcement by another host."""
        if not self._has_vips():
            self._vip_answered(claim)

    def _on_frame(self, frame: bytes, is_unicast: bool) -> None:
        match gateway_frames.parse(frame):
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
                        if gateway_frames.answers_anonymous_request(frame):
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
        self._report(frame_type, VipAnswered(detail, self._has_vips()))

    def _report(self, frame_type: type, answer: ProbeAnswer) -> None:
        if self._reported is not None and self._reported[frame_type] < REPORTS_MAX:
            self._reported[frame_type] += 1
            self._feed(act.ProbeAnswered(answer))


def _packed(text: str) -> bytes:
    return socket.inet_pton(socket.AF_INET6 if ":" in text else socket.AF_INET, text)


def _interface_of(gateway: bytes, vips: dict[bytes, VipPlan]) -> str:
    """Return the interface of the VIP whose address shares the longest prefix with `gateway`."""

    def distance(packed: bytes) -> tuple[bool, int]:
        differing = int.from_bytes(packed) ^ int.from_bytes(gateway)
        return (False, differing.bit_length()) if len(packed) == len(gateway) else (True, 0)

    return vips[min(vips, key=distance)].interface
