"""Tests whether the MAC addresses that answered for a VIP really have it (see `challenge`).

The frames bypass this host's neighbour table and firewall. IP replies are accepted on every
interface, because the holder's route back may differ. Everything here blocks: use a background job.
"""

import contextlib
import os
import select
import socket
from collections.abc import Sequence
from typing import Final, NamedTuple

from watchdog.guardian.network import arp, challenge
from watchdog.guardian.network.arp import VipClaim
from watchdog.guardian.network.challenge import ChallengeSource, HolderEvidence, ReplyKind
from watchdog.guardian.network.link import (
    FRAME_MAX,
    PACKET_OTHERHOST,
    PACKET_OUTGOING,
    attach_filter,
    enlarge_buffers,
    hardware_address,
)
from watchdog.guardian.network.routes import dictates_source
from watchdog.timing import clock

ROUNDS: Final = 4
"""Copies of each decoy and of each direct request, because frames may be lost."""
ROUND_S: Final = 0.09
ALL_HOSTS: Final = {
    socket.AF_INET: socket.inet_aton("224.0.0.1"),
    socket.AF_INET6: socket.inet_pton(socket.AF_INET6, "ff02::1"),
}
"""Destinations for which the kernel selects an address of the interface, whatever the routes."""
FRAMES_MAX: Final = 8192
FRAMES_PER_SUSPECT: Final = 16 * ROUNDS
"""Added to FRAMES_MAX: in each round, a host and a cache may each answer four requests."""
_ETH_ALL: Final = 3


class Suspect(NamedTuple):
    """An ARP or NDP answer for a VIP, and the interface on which the VIP is configured."""

    interface: str
    claim: VipClaim


def find_holders(
    suspects: Sequence[Suspect], port: int | None, *, by_ip: bool = False
) -> list[Suspect]:
    """Return the ARP or NDP answers from real VIP holders, not caches or proxies. Raises OSError.

    The test includes pings and a TCP SYN to `port`. If `port` is None, no IP packet is sent. That
    predicts how another node would judge answers with this host's MAC address after this host died.
    With `by_ip`, only an IP packet from the VIP counts as evidence.
    """
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ETH_ALL)) as packet:
        evidence = _Examination(packet, suspects, port).run(by_ip=by_ip)
    return [
        suspect
        for suspect, found in zip(suspects, evidence, strict=True)
        if (found.has_ip_reply if by_ip else found.is_holder)
    ]


def source_for(interface: str, packed: bytes, port: int, *, is_routed: bool) -> ChallengeSource:
    """Return the source addresses that the kernel would use to reach `packed`. Raises OSError.

    Unless `is_routed`, or without a route, the IP address is 0.0.0.0 or the link-local one. The
    `src` of a VIP's route is ignored: if two nodes have that VIP, the reply may go to the other.
    """
    family = socket.AF_INET if len(packed) == 4 else socket.AF_INET6
    target = socket.inet_ntop(family, packed)
    with socket.socket(family, socket.SOCK_DGRAM) as udp:
        udp.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, interface.encode())
        is_routed = is_routed and not udp.connect_ex((target, 9))
        if not is_routed and family == socket.AF_INET6:
            udp.connect(("ff02::1", 9))  # selects the link-local address
        address = socket.inet_pton(family, udp.getsockname()[0].partition("%")[0])
        if (
            is_routed
            and packed != ALL_HOSTS[family]
            and dictates_source(target, interface, address)
        ):
            return source_for(interface, ALL_HOSTS[family], port, is_routed=True)
        return ChallengeSource(hardware_address(udp, interface), address, port)


class _Examination:
    def __init__(
        self, packet: socket.socket, suspects: Sequence[Suspect], port: int | None
    ) -> None:
        self._socket = packet
        self._port = port
        self._own_port = 0xF000 | int.from_bytes(os.urandom(2))  # above the ephemeral ports
        # The kernel reports frames with the primary name of their interface.
        self._suspects = [
            Suspect(socket.if_indextoname(socket.if_nametoindex(name)), claim)
            for name, claim in suspects
        ]
        self._evidence = [HolderEvidence() for _ in suspects]
        self._claims = {claim for _, claim in suspects}
        self._numbers: dict[bytes, list[int]] = {}
        """The positions in `_suspects` for each VIP."""
        for number, (_, claim) in enumerate(suspects):
            self._numbers.setdefault(claim.packed, []).append(number)
        self._is_decoy = True
        self._frames = 0
        self._poll = select.poll()
        self._poll.register(packet, select.POLLIN)

    def run(self, *, by_ip: bool) -> list[HolderEvidence]:
        """Query an unused MAC address, then the tested ones; only timing tells replies apart."""
        sources = [self._source(interface, claim.packed) for interface, claim in self._suspects]
        if by_ip and any(one.packed in self._numbers or not any(one.packed) for one in sources):
            raise OSError("this node has no address of its own on that network")
        decoy = b"\x02" + os.urandom(5)
        self._socket.setblocking(False)
        enlarge_buffers(self._socket)
        attach_filter(self._socket, challenge.reply_filter(self._own_port))
        with contextlib.suppress(BlockingIOError):
            for _ in range(FRAMES_MAX):
                self._socket.recv(1)  # it arrived before the filter was attached
        for round_number in range(2 * ROUNDS):
            self._is_decoy = round_number < ROUNDS
            end_s = clock.boot_s() + ROUND_S
            for number, (interface, claim) in enumerate(self._suspects):
                source, mac = sources[number], decoy if self._is_decoy else claim.mac
                frames = [challenge.neighbour_request(source, mac, claim.packed)]
                if by_ip and len(claim.packed) == 4:
                    # Tell the suspect our MAC address. A holder ignores ARP requests from its VIP.
                    frames = [
                        mac + arp.request(source.mac, source.packed, claim.packed)[len(mac) :]
                    ]
                if self._port and not self._evidence[number].has_ip_reply:
                    frames += challenge.ip_requests(source, claim, number, self._port)
                for frame in frames:
                    self._socket.sendto(frame, (interface, int.from_bytes(frame[12:14])))
                self._receive(0)  # the replies for many VIPs would overflow the socket
            self._receive(end_s)
        return self._evidence

    def _source(self, interface: str, vip: bytes) -> ChallengeSource:
        source = source_for(interface, vip, self._own_port, is_routed=bool(self._port))
        if source.packed != vip or not self._port:
            return source
        # This host has the VIP too, and the suspect would not reply to its own address.
        beside = vip[:-1] + bytes([vip[-1] ^ 1])
        return source_for(interface, beside, self._own_port, is_routed=True)

    def _receive(self, end_s: float) -> None:
        while self._poll.poll(max(0.0, end_s - clock.boot_s()) * 1000):
            self._frames += 1
            if self._frames > FRAMES_MAX + FRAMES_PER_SUSPECT * len(self._suspects):
                raise OSError("too many frames arrive")
            with contextlib.suppress(BlockingIOError):
                frame, (interface, _, packet_type, *_) = self._socket.recvfrom(FRAME_MAX)
                reply = challenge.parse_reply(frame, self._own_port)
                if reply and packet_type != PACKET_OTHERHOST:
                    self._record(reply, interface, is_outgoing=packet_type == PACKET_OUTGOING)

    def _record(
        self, reply: challenge.ChallengeReply, interface: str, *, is_outgoing: bool
    ) -> None:
        for number in self._numbers.get(reply.claim.packed, ()):
            suspect, found = self._suspects[number], self._evidence[number]
            if reply.kind is ReplyKind.NEIGHBOUR:
                # A bridge may send this host's own replies back to it; these cancel out.
                count = (suspect == (interface, reply.claim)) * (-1 if is_outgoing else 1)
                if self._is_decoy:
                    found.decoy_replies = max(0, found.decoy_replies + count)
                else:
                    found.direct_replies += count
            elif is_outgoing or not self._port:
                return
            elif reply.kind is ReplyKind.FORWARDED:
                found.is_forwarder |= number == reply.number
            else:
                # A reply that came through a router may be from any of the suspects.
                found.has_ip_reply |= (
                    reply.claim == suspect.claim or reply.claim not in self._claims
                )
