"""Announces and probes the VIPs on one interface, and reads claims of other machines.

There is one AF_PACKET socket per interface and family. It stays open, because closing one waits for
the kernel (RCU). The hardware address is read before each frame, because that of a bond or a bridge
may change. A kernel filter passes only claims of our VIPs. Frames that this machine has sent itself
are ignored, on whichever interface they come back, and so are frames that are not for it (of a VLAN
that it does not have, for example).
"""

import contextlib
import ctypes
import fcntl
import socket
import struct
from collections import deque
from typing import Final

from watchdog.guardian.network import arp

SO_ATTACH_FILTER: Final = 26
SIOCGIFHWADDR: Final = 0x8927
PACKET_OTHERHOST: Final = 3
PACKET_OUTGOING: Final = 4
FRAME_MAX: Final = 2048
BURST: Final = 3
"""Copies of an announcement: a frame may be lost, and switches learn from any copy."""
MACS_MAX: Final = 8
"""Earlier hardware addresses of the interface: a frame sent with one may still come back."""


class PacketSocket:
    """VIPs of one family on one interface. Raises OSError if the interface cannot be used."""

    def __init__(self, interface: str, addresses: list[bytes]) -> None:
        self.interface = interface
        self._addresses = addresses
        kind = arp.ETH_ARP if len(addresses[0]) == 4 else arp.ETH_IPV6
        # Protocol 0 receives nothing. So the filter is in place before the first frame comes.
        packet = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_CLOEXEC, 0)
        try:
            packet.setblocking(False)
            attach_filter(packet, arp.claim_filter(addresses))
            packet.bind((interface, kind))
        except OSError:
            packet.close()
            raise
        self._socket = packet
        self._macs: deque[bytes] = deque([self.mac], maxlen=MACS_MAX)

    @property
    def fd(self) -> int:
        """Readable when another machine claims one of the addresses."""
        return self._socket.fileno()

    @property
    def mac(self) -> bytes:
        """The present hardware address of the interface; empty if there is none."""
        mac: bytes = self._socket.getsockname()[4]
        return mac

    def follow(self, addresses: list[bytes]) -> None:
        """Serve other addresses of the same family from now on. Raises OSError."""
        if addresses != self._addresses:
            attach_filter(self._socket, arp.claim_filter(addresses))
            self._addresses = addresses

    def announce(self) -> None:
        """Announce the addresses. Raises OSError."""
        mac = self._current_mac()
        for packed in self._addresses * BURST:
            for frame in arp.announcements(mac, packed):
                self._socket.send(frame)

    def probe(self) -> None:
        """Ask which machine has the addresses. Raises OSError."""
        mac = self._current_mac()
        for packed in self._addresses:
            self._socket.send(arp.probe(mac, packed))

    def _current_mac(self) -> bytes:
        mac = self.mac
        if mac not in self._macs:
            self._macs.append(mac)
        return mac

    def claims(self) -> list[arp.VipClaim]:
        """Claims of other machines since the last call; at most 16, the rest at the next call."""
        found = []
        for _ in range(16):
            try:
                frame, sender = self._socket.recvfrom(FRAME_MAX)
            except BlockingIOError:
                break
            claim = arp.parse_claim(frame)
            is_for_us = sender[2] not in (PACKET_OTHERHOST, PACKET_OUTGOING)
            if claim and is_for_us and claim.mac not in self._macs:
                found.append(claim)
        own = _macs_of_machine(self._socket) if found else ()
        return [claim for claim in found if claim.mac not in own]

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()


def _macs_of_machine(any_socket: socket.socket) -> set[bytes]:
    """Hardware addresses of all interfaces here. Two may be on the same network."""
    found = set()
    for _, name in socket.if_nameindex():
        with contextlib.suppress(OSError):  # it has just gone
            found.add(hardware_address(any_socket, name))
    return found


def hardware_address(any_socket: socket.socket, interface: str) -> bytes:
    """The present hardware address of an interface, 6 bytes. Raises OSError."""
    request = struct.pack("@16s24x", interface.encode())
    return fcntl.ioctl(any_socket, SIOCGIFHWADDR, request)[18:24]


def attach_filter(packet: socket.socket, program: bytes) -> None:
    """Have the kernel drop what a classic BPF program does not pass. Raises OSError."""
    steps = ctypes.create_string_buffer(program)
    packet.setsockopt(
        socket.SOL_SOCKET,
        SO_ATTACH_FILTER,
        struct.pack("@HP", len(program) // 8, ctypes.addressof(steps)),
    )
