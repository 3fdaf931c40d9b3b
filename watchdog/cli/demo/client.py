"""A client that probes the VIP, and an echo service that replies with its node's name.

The client sends a datagram every few milliseconds and records which node answered, and when. The
service binds to the VIP in every node's namespace, even while the address is absent (IP_FREEBIND).
Datagrams reach only the node that holds the VIP.
"""

import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

PORT: Final = 7777
_IP_FREEBIND: Final = 15
_SEQ: Final = struct.Struct("!Q")
_BURST_MAX: Final = 256


class EchoService:
    """Replies to probes on the VIP with its node's name. Create it in that node's namespace."""

    def __init__(self, vip: str, node: str) -> None:
        self.node = node
        self._socket = _udp(vip)
        self._socket.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
        self._socket.bind((vip, PORT))

    def fileno(self) -> int:
        return self._socket.fileno()

    def answer(self) -> None:
        for data, sender in _receive(self._socket):
            try:
                self._socket.sendto(data[: _SEQ.size] + self.node.encode(), sender)
            except OSError:  # the VIP was removed before the answer
                continue


class VipClient:
    """A client that sends numbered UDP probes to the VIP. Create it in the bridge's namespace."""

    def __init__(self, vip: str) -> None:
        self._vip = vip
        self._socket = _udp(vip)
        self.asked = 0

    def fileno(self) -> int:
        return self._socket.fileno()

    def ask(self) -> int:
        """Send the next probe and return its number. A send error counts as an unanswered probe."""
        self.asked += 1
        with suppress(OSError):  # no node has the address, so the neighbour lookup failed
            self._socket.sendto(_SEQ.pack(self.asked), (self._vip, PORT))
        return self.asked

    def answers(self) -> Iterator[tuple[int, str]]:
        """Yield (probe number, node name) for each pending reply."""
        for data, _ in _receive(self._socket):
            if len(data) > _SEQ.size:
                yield _SEQ.unpack_from(data)[0], data[_SEQ.size :].decode(errors="replace")


def _udp(address: str) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_DGRAM)
    sock.setblocking(False)
    return sock


def _receive(source: socket.socket) -> Iterator[tuple[bytes, tuple[str, int]]]:
    for _ in range(_BURST_MAX):
        try:
            yield source.recvfrom(512)
        except OSError:  # no datagram, or an ICMP error for an earlier probe
            return
