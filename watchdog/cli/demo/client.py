"""A client that asks the VIP, and a small service behind the VIP that answers with its node's name.

The client sends a datagram every few milliseconds and records who answered each one, and when.
The service listens on the VIP in the namespace of every node, even before the address is there
(IP_FREEBIND). Datagrams arrive only at the node that has the VIP.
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
    """Answers on the VIP with the name of its node; created in the namespace of that node."""

    def __init__(self, vip: str, node: str) -> None:
        self.node = node
        self._socket = _udp(vip)
        self._socket.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
        self._socket.bind((vip, PORT))

    def fileno(self) -> int:
        """Return the descriptor for select."""
        return self._socket.fileno()

    def answer(self) -> None:
        """Answer all waiting datagrams."""
        for data, sender in _receive(self._socket):
            try:
                self._socket.sendto(data[: _SEQ.size] + self.node.encode(), sender)
            except OSError:  # the VIP was removed before the answer
                continue


class VipClient:
    """Sends questions to the VIP; created in the namespace of the network."""

    def __init__(self, vip: str) -> None:
        self._vip = vip
        self._socket = _udp(vip)
        self.asked = 0

    def fileno(self) -> int:
        """Return the descriptor for select."""
        return self._socket.fileno()

    def ask(self) -> int:
        """Send the next question and return its number. Network errors count as no answer."""
        self.asked += 1
        with suppress(OSError):  # no node has the address, so the neighbour lookup failed
            self._socket.sendto(_SEQ.pack(self.asked), (self._vip, PORT))
        return self.asked

    def answers(self) -> Iterator[tuple[int, str]]:
        """Yield (number of the question, name of the node) for each waiting answer."""
        for data, _ in _receive(self._socket):
            if len(data) > _SEQ.size:
                yield _SEQ.unpack_from(data)[0], data[_SEQ.size :].decode(errors="replace")


def _udp(address: str) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    made = socket.socket(family, socket.SOCK_DGRAM)
    made.setblocking(False)
    return made


def _receive(source: socket.socket) -> Iterator[tuple[bytes, tuple[str, int]]]:
    for _ in range(_BURST_MAX):
        try:
            yield source.recvfrom(512)
        except OSError:  # no datagram, or an ICMP error for an earlier question
            return
