"""Sends and receives raw frames on a VIP's interface, and reads its settings.

`PacketSocket` announces and probes the VIPs, and detects other hosts that announce them. There is
one AF_PACKET socket per interface and family. It stays open, because closing it waits for an RCU
grace period. The MAC address is reread before each frame, because a bond or bridge may change it. A
socket filter passes only announcements of our VIPs. Frames sent by this host are ignored, even if
they return on another interface. So are frames that are not addressed to this host, such as those
of a foreign VLAN.

Whether an interface has IPv6 is checked before an address is added, because the kernel's errors
mislead: "permission denied" if IPv6 is disabled, "invalid argument" if the MTU is too small. See
netdevice(7).

`find_holders` tests whether the MAC addresses that answered for a VIP (*suspects*) really have it.
Module `arp` explains its challenges. The frames bypass this host's neighbour table and firewall. IP
replies are accepted on every interface, because the holder's route back may differ. The test
blocks, so it needs a background job.
"""

import contextlib
import ctypes
import fcntl
import os
import select
import socket
import struct
from collections import deque
from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple

from watchdog.guardian.network import arp
from watchdog.guardian.network.arp import ChallengeSource, HolderEvidence, ReplyKind, VipClaim
from watchdog.guardian.network.routes import dictates_source
from watchdog.system import procfs
from watchdog.timing import clock

SETTING_SIZE: Final = 16
SIOCGIFMTU: Final = 0x8921
IPV6_MTU_MIN: Final = 1280
"""The kernel disables IPv6 on an interface with a smaller MTU (RFC 8200, 5)."""


def why_ipv6_is_off(interface: str) -> str:
    """Return why an existing interface has no IPv6, or "" if it has."""
    setting = procfs.read(f"/proc/sys/net/ipv6/conf/{interface}/disable_ipv6", SETTING_SIZE)
    is_off = setting.strip() != b"0"
    if not setting:
        mtu = _mtu(interface)
        if 0 < mtu < IPV6_MTU_MIN:
            return f"its MTU is {mtu}, and IPv6 needs {IPV6_MTU_MIN}"
        return "the kernel of this machine runs without IPv6"
    return f"IPv6 is switched off there (net.ipv6.conf.{interface}.disable_ipv6)" if is_off else ""


def forwards_ipv6(interface: str) -> bool:
    """Return True if the kernel acts as an IPv6 router on the interface with this primary name."""
    setting = procfs.read(f"/proc/sys/net/ipv6/conf/{interface}/forwarding", SETTING_SIZE)
    return setting.strip() not in (b"", b"0")


def _mtu(interface: str) -> int:
    """Return the MTU of an interface, or 0 if it was just deleted."""
    request = struct.pack("@16s24x", interface.encode())
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as any_socket:
        try:
            answer = fcntl.ioctl(any_socket, SIOCGIFMTU, request)
        except OSError:
            return 0
    return int(struct.unpack_from("@i", answer, 16)[0])


# --- announcements and probes

SO_ATTACH_FILTER: Final = 26
SO_SNDBUFFORCE: Final = 32
SO_RCVBUFFORCE: Final = 33
BUFFER_SIZE: Final = 1 << 20
"""The size of the socket buffers, in bytes. It fits the announcements of 256 VIPs, or the answers
to a probe for all of them."""
SIOCGIFHWADDR: Final = 0x8927
PACKET_OTHERHOST: Final = 3
PACKET_OUTGOING: Final = 4
FRAME_MAX: Final = 2048
BURST: Final = 3
"""How many times each announcement is sent, because a frame may be lost."""
NEIGHBOURS_MAX: Final = 32
LOOPBACK_MAC: Final = bytes(6)
"""The MAC address of `lo`, which returns every frame to its sender. Those frames must not be
mistaken for answers of an ARP cache."""
MACS_MAX: Final = 8
"""Number of previous hardware addresses remembered, since frames sent with them may return."""


class PacketSocket:
    """An AF_PACKET socket for the VIPs of one family on one interface. Raises OSError."""

    def __init__(self, interface: str, addresses: list[bytes]) -> None:
        self.interface = interface
        self._addresses = addresses
        kind = arp.ETH_ARP if len(addresses[0]) == 4 else arp.ETH_IPV6
        # Protocol 0 receives nothing, so the filter is attached before the first frame arrives.
        packet = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_CLOEXEC, 0)
        try:
            packet.setblocking(False)
            enlarge_buffers(packet)
            attach_filter(packet, arp.claim_filter(addresses))
            packet.bind((interface, kind))
        except OSError:
            packet.close()
            raise
        self._socket = packet
        self._macs: deque[bytes] = deque([self.mac], maxlen=MACS_MAX)
        self._neighbours: dict[bytes, Callable[[], None] | None] = {}
        """The addresses asked for by `probe_neighbour`, each with its callback until it answers."""
        self.own_claims: set[arp.VipClaim] = set()
        """The received announcements of a VIP that carry this interface's own MAC address. They
        come from an ARP or NDP cache, or are our own frames that the network has reflected."""

    @property
    def fd(self) -> int:
        return self._socket.fileno()

    @property
    def mac(self) -> bytes:
        """The interface's current hardware address; empty if it has none."""
        mac: bytes = self._socket.getsockname()[4]
        return mac

    def set_vips(self, addresses: list[bytes]) -> None:
        if addresses != self._addresses:
            attach_filter(self._socket, arp.claim_filter(addresses, self._neighbours))
            self._addresses = addresses

    def announce(self) -> None:
        """Send gratuitous ARP or neighbour advertisements for the VIPs. Raises OSError."""
        mac = self._current_mac()
        # Read each time, as the setting may change. `self.interface` may be an alternative name.
        is_v6 = len(self._addresses[0]) == 16
        is_router = is_v6 and forwards_ipv6(self._socket.getsockname()[0])
        frames = [
            frame
            for packed in self._addresses
            for frame in arp.announcements(mac, packed, is_router=is_router)
        ]
        for frame in frames * BURST:
            self._socket.send(frame)

    def probe(self, only: Collection[bytes] | None = None) -> None:
        """Ask by ARP or NDP which host has the VIPs, or `only` these. Raises OSError."""
        mac = self._current_mac()
        for packed in self._addresses:
            if only is None or packed in only:
                self._socket.send(arp.probe(mac, packed))

    def probe_neighbour(self, sender: bytes, packed: bytes, answered: Callable[[], None]) -> None:
        """Send an ARP or NDP request for `packed`, which is not a VIP. Raises OSError.

        `answered` is called when the reply arrives.
        """
        if packed not in self._neighbours:
            if len(self._neighbours) >= NEIGHBOURS_MAX:
                del self._neighbours[next(iter(self._neighbours))]
            program = arp.claim_filter(self._addresses, [*self._neighbours, packed])
            attach_filter(self._socket, program)
        self._neighbours[packed] = answered
        self._socket.send(arp.request(self._current_mac(), sender, packed))

    def _current_mac(self) -> bytes:
        mac = self.mac
        if mac not in self._macs:
            self._macs.append(mac)
        return mac

    def claims(self) -> list[arp.VipClaim]:
        """Read waiting frames, and return those in which other hosts say that they have a VIP."""
        found = []
        for _ in range(16):
            try:
                frame, sender = self._socket.recvfrom(FRAME_MAX)
            except BlockingIOError:
                break
            claim = arp.parse_claim(frame)
            is_for_us = sender[2] not in (PACKET_OTHERHOST, PACKET_OUTGOING)
            answer = claim or arp.parse_advertisement(frame)  # an anycast router does not override
            if answer and is_for_us and (answered := self._neighbours.get(answer.packed)):
                self._neighbours[answer.packed] = None
                answered()
            if claim and claim.packed not in self._addresses:
                continue
            if claim and is_for_us and claim.mac not in self._macs:
                found.append(claim)
            elif claim and is_for_us and claim.mac == self._macs[-1] != LOOPBACK_MAC:
                self.own_claims.add(claim)
        own = _macs_of_machine(self._socket) if found else ()
        return [claim for claim in found if claim.mac not in own]

    def close(self) -> None:
        self._socket.close()


def _macs_of_machine(any_socket: socket.socket) -> set[bytes]:
    found = set()
    for _, name in socket.if_nameindex():
        with contextlib.suppress(OSError):  # the interface was just deleted
            found.add(hardware_address(any_socket, name))
    return found


def hardware_address(any_socket: socket.socket, interface: str) -> bytes:
    """Return the current 6-byte hardware address of an interface. Raises OSError."""
    request = struct.pack("@16s24x", interface.encode())
    return fcntl.ioctl(any_socket, SIOCGIFHWADDR, request)[18:24]


def enlarge_buffers(packet: socket.socket) -> None:
    """Raise both buffer limits. Without CAP_NET_ADMIN on the host, the sysctl maximums apply."""
    for forced, plain in ((SO_SNDBUFFORCE, socket.SO_SNDBUF), (SO_RCVBUFFORCE, socket.SO_RCVBUF)):
        try:
            packet.setsockopt(socket.SOL_SOCKET, forced, BUFFER_SIZE)
        except PermissionError:
            packet.setsockopt(socket.SOL_SOCKET, plain, BUFFER_SIZE)


def attach_filter(packet: socket.socket, program: bytes) -> None:
    steps = ctypes.create_string_buffer(program)
    packet.setsockopt(
        socket.SOL_SOCKET,
        SO_ATTACH_FILTER,
        struct.pack("@HP", len(program) // 8, ctypes.addressof(steps)),
    )


# --- verifying answers

ROUNDS: Final = 4
"""How often each request to a suspect is sent, because frames may be lost."""
ROUND_S: Final = 0.09
ALL_HOSTS: Final = {
    socket.AF_INET: socket.inet_aton("224.0.0.1"),
    socket.AF_INET6: socket.inet_pton(socket.AF_INET6, "ff02::1"),
}
"""The all-hosts multicast address of each family. Connecting a socket to it makes the kernel choose
a source address of the interface, regardless of the routing table."""
FRAMES_MAX: Final = 8192
FRAMES_PER_SUSPECT: Final = 16 * ROUNDS
"""How many more frames `find_holders` accepts for each suspect, on top of FRAMES_MAX. In each round
of requests, a host and a cache may each answer four of them."""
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
    """Return the MAC and IP address from which to send a frame to `packed`. Raises OSError.

    With `is_routed`, the IP address is the one that the kernel would choose. Otherwise, or if there
    is no route, it is 0.0.0.0 or the link-local address. The `src` option of a route that quorumdog
    has added is ignored: it may be a VIP, and if two nodes have that VIP, the reply may go to the
    other node.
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
    """One run of `find_holders`: sends the challenges and counts the replies."""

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
        """Maps each VIP to the indexes in `_suspects` of the machines that answered for it."""
        for number, (_, claim) in enumerate(suspects):
            self._numbers.setdefault(claim.packed, []).append(number)
        self._is_decoy = True
        self._frames = 0
        self._poll = select.poll()
        self._poll.register(packet, select.POLLIN)

    def run(self, *, by_ip: bool) -> list[HolderEvidence]:
        """Send the requests to an unused MAC address (the decoy), and then to each suspect.

        The replies look the same, so the two phases must not overlap.
        """
        sources = [self._source(interface, claim.packed) for interface, claim in self._suspects]
        if by_ip and any(one.packed in self._numbers or not any(one.packed) for one in sources):
            raise OSError("this node has no address of its own on that network")
        decoy = b"\x02" + os.urandom(5)
        self._socket.setblocking(False)
        enlarge_buffers(self._socket)
        attach_filter(self._socket, arp.reply_filter(self._own_port))
        with contextlib.suppress(BlockingIOError):
            for _ in range(FRAMES_MAX):
                self._socket.recv(1)  # it arrived before the filter was attached
        for round_number in range(2 * ROUNDS):
            self._is_decoy = round_number < ROUNDS
            end_s = clock.boot_s() + ROUND_S
            for number, (interface, claim) in enumerate(self._suspects):
                source, mac = sources[number], decoy if self._is_decoy else claim.mac
                frames = [arp.neighbour_request(source, mac, claim.packed)]
                if by_ip and len(claim.packed) == 4:
                    # Tell the suspect our MAC address. A holder ignores ARP requests from its VIP.
                    frames = [
                        mac + arp.request(source.mac, source.packed, claim.packed)[len(mac) :]
                    ]
                if self._port and not self._evidence[number].has_ip_reply:
                    frames += arp.ip_requests(source, claim, number, self._port)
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
                reply = arp.parse_reply(frame, self._own_port)
                if reply and packet_type != PACKET_OTHERHOST:
                    self._record(reply, interface, is_outgoing=packet_type == PACKET_OUTGOING)

    def _record(self, reply: arp.ChallengeReply, interface: str, *, is_outgoing: bool) -> None:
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
