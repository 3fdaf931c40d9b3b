"""Sends messages to peers over UDP, TCP or both, depending on whether UDP is getting through.

A message is encoded once for all peers and both transports. Messages are numbered per peer, and the
UDP and TCP copies of a message have the same number. A message that cannot be sent over UDP (too
long, buffer full, no route) is sent over TCP.
"""

from collections.abc import Callable

from watchdog.core.messages import Message
from watchdog.shell.transport.datagram_paths import DatagramPaths
from watchdog.shell.transport.datagrams import Datagrams
from watchdog.shell.transport.peers import Peers
from watchdog.wire.codec import Packed, pack


class MessageRouter:
    def __init__(
        self, peers: Peers, datagrams: Datagrams, paths: DatagramPaths, now_ns: Callable[[], int]
    ) -> None:
        self._peers = peers
        self._datagrams = datagrams
        self._paths = paths
        self._now_ns = now_ns
        self._last: tuple[Message | None, Packed] = (None, Packed(b"", b""))

    def send(self, peer: str, message: Message) -> None:
        """Send `message` to `peer`, or drop and count it if neither UDP nor TCP is usable."""
        if peer not in self._paths:
            return  # the peer has left the cluster
        path, now_ns = self._paths.to(peer), self._now_ns()
        payload = self._packed(message).numbered(path.selector.next_seq())
        choice = path.choose(message, now_ns)
        is_sent = choice.udp and self._datagrams.send(path, payload, now_ns)
        if choice.tcp or not is_sent:
            self._peers.send(peer, message, payload)

    def close(self, peer: str, why: str) -> None:
        if peer in self._paths:
            self._peers.close(peer, why)

    def _packed(self, message: Message) -> Packed:
        last, packed = self._last
        if last is not message:
            packed = pack(message)
            self._last = (message, packed)
        return packed
