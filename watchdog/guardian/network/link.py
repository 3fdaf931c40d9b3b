"""Announces and probes the VIPs on one interface, and detects other hosts that announce them.

There is one AF_PACKET socket per interface and family. It stays open, because closing it waits for
an RCU grace period. The MAC address is reread before each frame, because a bond or bridge may
change it. A socket filter passes only announcements of our VIPs. Frames sent by this host are
ignored, even if they return on another interface. So are frames that are not addressed to this
host, such as those of a foreign VLAN.
"""

import contextlib
import ctypes
import fcntl
import socket
import struct
from collections import deque
from collections.abc import Callable, Collection
from typing import Final

from watchdog.guardian.network import arp, ipv6

SO_ATTACH_FILTER: Final = 26
SO_SNDBUFFORCE: Final = 32
SO_RCVBUFFORCE: Final = 33
BUFFER_SIZE: Final = 1 << 20
"""Room for the announcements of 256 VIPs, or for the answers to a probe of them."""
SIOCGIFHWADDR: Final = 0x8927
PACKET_OTHERHOST: Final = 3
PACKET_OUTGOING: Final = 4
FRAME_MAX: Final = 2048
BURST: Final = 3
"""Copies of each announcement, because a frame may be lost."""
NEIGHBOURS_MAX: Final = 32
LOOPBACK_MAC: Final = bytes(6)
"""`lo` returns every frame to its sender, which is no sign of a cache."""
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
        """The other addresses that pass the filter, and what to call at their next answer."""
        self.own_claims: set[arp.VipClaim] = set()
        """Received claims with this interface's MAC address: from a cache, or reflected frames."""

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
        is_router = is_v6 and ipv6.is_forwarding(self._socket.getsockname()[0])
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
        """Ask for an address that is not a VIP, as a client would. Raises OSError."""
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
