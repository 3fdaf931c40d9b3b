"""Sends messages to peers by UDP, TCP or both, as `wire.transports` chooses.

A message is packed once for all peers and both ways. Each peer gets a number of its own, the same
in both copies. If a message cannot go by UDP (too long, no room in the kernel, no route), it goes
by TCP.
"""

from collections.abc import Callable

from watchdog.core.messages import Message
from watchdog.shell.transport.datagram_paths import DatagramPaths
from watchdog.shell.transport.datagrams import Datagrams
from watchdog.shell.transport.peers import Peers
from watchdog.wire.codec import Packed, pack


class MessageRouter:
    """Sends to all peers. It never waits, and never raises."""

    def __init__(
        self, peers: Peers, datagrams: Datagrams, paths: DatagramPaths, now_ns: Callable[[], int]
    ) -> None:
        self._peers = peers
        self._datagrams = datagrams
        self._paths = paths
        self._now_ns = now_ns
        self._last: tuple[Message | None, Packed] = (None, Packed(b"", b""))

    def send(self, peer: str, message: Message) -> None:
        """Send `message` to `peer`. If there is no way, it is dropped and counted."""
        if peer not in self._paths:
            return  # it has left the cluster
        path, now_ns = self._paths.to(peer), self._now_ns()
        payload = self._packed(message).numbered(path.ways.next_seq())
        choice = path.choose(message, now_ns)
        is_gone = choice.udp and self._datagrams.send(path, payload, now_ns)
        if choice.tcp or not is_gone:
            self._peers.send(peer, message, payload)

    def close(self, peer: str, why: str) -> None:
        """Close the connection. The peer is dialled again after a delay."""
        if peer in self._paths:
            self._peers.close(peer, why)

    def _packed(self, message: Message) -> Packed:
        """Pack a message once for all its peers."""
        last, packed = self._last
        if last is not message:
            packed = pack(message)
            self._last = (message, packed)
        return packed
