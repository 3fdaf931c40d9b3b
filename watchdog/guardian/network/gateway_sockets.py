"""The packet sockets for the probes of `two_node = "gateway"` on one interface.

The frames bypass this host's routes, neighbour table and IP firewall. Nothing here blocks, except
that closing a packet socket waits for an RCU grace period.
"""

import contextlib
import socket
from collections.abc import Callable, Collection
from typing import Final

from watchdog.guardian.loop import EventLoop
from watchdog.guardian.network import gateway_frames
from watchdog.guardian.network.arp import ETH_ARP, ETH_IPV6
from watchdog.guardian.network.challenge import ETH_IP
from watchdog.guardian.network.link import (
    FRAME_MAX,
    PACKET_OTHERHOST,
    PACKET_OUTGOING,
    attach_filter,
)

BURST: Final = 64
_ETHER_TYPES: Final = ((ETH_ARP, 4), (ETH_IP, 4), (ETH_IPV6, 16), (gateway_frames.ETH_HOLDER, None))
"""Each type of frame, with the size of the addresses for which it is needed."""


class GatewaySockets:
    """Passes each frame to `received`, with True if it was unicast to this host."""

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
                attach_filter(
                    packet, gateway_frames.filter_for(ether_type, addresses, self._echo_id)
                )
                packet.bind((self._interface, ether_type))
        self._bound = wanted

    def _open(self, ether_type: int) -> socket.socket:
        # Protocol 0 receives nothing, so the filter is attached before the first frame arrives.
        flags = socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
        packet = self._sockets[ether_type] = socket.socket(socket.AF_PACKET, flags, 0)
        self._loop.watch(packet.fileno(), self.read)
        return packet

    def send(self, frame: bytes) -> None:
        """Raises OSError, after which `listen` binds the sockets again."""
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
