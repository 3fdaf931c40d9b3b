"""An ICMP socket shared by several ping probes.

A single reader passes each echo reply to the probe that sent its nonce and drops all other packets.
The reader runs only while some probe is waiting.
"""

import asyncio
import contextlib
import os
import socket
import struct
from collections.abc import Callable
from typing import Any, Final

from lifecheck.probes import icmp

PACKETS_AT_ONCE: Final = 64
BACKLOG_MAX: Final = 4096
PACKET_MAX: Final = 2048
SOL_RAW: Final = 255
FILTER: Final = 1
"""The option number of ICMP_FILTER and ICMP6_FILTER, a bit mask of packet types to drop."""


class EchoSocket:
    """Sends ICMP echo requests and dispatches the replies to callbacks by nonce."""

    def __init__(self, version: int, sock: socket.socket, *, raw: bool) -> None:
        self._version, self._socket, self._raw = version, sock, raw
        self._waiting: dict[bytes, Callable[[], None]] = {}
        sock.setblocking(False)
        if raw:
            # The filter is only an optimization; without it, the reader drops more packets.
            with contextlib.suppress(OSError):
                _keep_replies_only(version, sock)

    def expect(self, nonce: bytes, answered: Callable[[], None]) -> None:
        if not self._waiting:
            self._drain(BACKLOG_MAX)  # discard packets from while no probe was waiting
            asyncio.get_running_loop().add_reader(self._socket, self._drain, PACKETS_AT_ONCE)
        self._waiting[nonce] = answered

    def forget(self, nonce: bytes) -> None:
        if self._waiting.pop(nonce, None) and not self._waiting:
            asyncio.get_running_loop().remove_reader(self._socket)

    def send(self, sequence: int, nonce: bytes, address: str) -> None:
        """Send one echo request; OSError if it cannot be sent."""
        packet = icmp.echo(self._version, os.getpid() & 0xFFFF, sequence, nonce)
        self._socket.sendto(packet, _socket_address(address))

    def close(self) -> None:
        self._socket.close()

    def _drain(self, packets_max: int) -> None:
        for _ in range(packets_max):
            try:
                packet = self._socket.recv(PACKET_MAX)
            except BlockingIOError:
                return
            except OSError:  # an error report about an earlier echo
                continue
            nonce = icmp.answered(self._version, packet, raw=self._raw)
            if nonce is not None and nonce in self._waiting:
                self._waiting[nonce]()


def _socket_address(address: str) -> tuple[Any, ...]:
    """Convert an IP literal to a socket address. Raises OSError for an unknown %interface."""
    host, _, interface = address.partition("%")
    if ":" not in host:
        return host, 0
    scope = interface if interface.isdigit() else socket.if_nametoindex(interface or "lo")
    return host, 0, 0, int(scope) if interface else 0


def _keep_replies_only(version: int, sock: socket.socket) -> None:
    if version == 4:
        mask = struct.pack("=I", 0xFFFFFFFF ^ 1 << icmp.REPLY[4])
        sock.setsockopt(SOL_RAW, FILTER, mask)
        return
    words = [0xFFFFFFFF] * 8
    words[icmp.REPLY[6] >> 5] ^= 1 << (icmp.REPLY[6] & 31)
    sock.setsockopt(socket.IPPROTO_ICMPV6, FILTER, struct.pack("=8I", *words))
