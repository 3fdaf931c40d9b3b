"""The privileged steps of resetting TCP connections after a VIP has moved.

See `shell/connection_reset`. The records come from an unprivileged process, so those that do not
belong to a VIP are ignored. Errors are ignored too: a client that is not reached is no worse off
than before.

The *gate* is the nftables filter that blocks VIP traffic without a lease.
"""

import contextlib
import socket
import struct
from collections.abc import Callable, Iterator
from typing import Final

from watchdog.guardian.network.arp import checksum_of
from watchdog.guardian.network.routes import RTA_DST, RTA_OIF, RTM_GETROUTE, RTM_NEWROUTE
from watchdog.guardian.network.vip import packed_of
from watchdog.plan.model import VipPlan
from watchdog.system import netlink, tcp_sockets
from watchdog.system.tcp_sockets import TcpEndpoints
from watchdog.timing.instant import MS

_HEADER: Final = struct.Struct(">HH8xHHH2x")
"""TCP header with both sequence numbers 0: ports, length and flags, window, checksum."""
_BARE_ACK: Final = 0x5010
_WINDOW: Final = 1024
_ROUTE: Final = struct.Struct("=BB5xB4x")
"""rtmsg: family, prefix length of the destination, type."""
RETRY_NS: Final = 5 * MS
RETRIES_MAX: Final = 100
WAITING_MAX: Final = 32


class TickleSender:
    """Sends tickle ACKs, which reset clients' stale TCP connections after a VIP has moved.

    A new IPv6 VIP becomes usable only after some milliseconds, so its ACKs are retried, one batch
    at a time to keep the event loop responsive. `vips()` returns the VIPs that this node now holds.
    """

    def __init__(
        self,
        vips: Callable[[], tuple[VipPlan, ...]],
        call_in: Callable[[int, Callable[[], None]], None],
    ) -> None:
        self._vips = vips
        self._call_in = call_in
        self._waiting: list[bytes] = []

    def send(self, records: bytes) -> None:
        if (unsent := tickle(self._vips(), records)) and len(self._waiting) < WAITING_MAX:
            self._waiting.append(unsent)
            if len(self._waiting) == 1:
                self._call_in(RETRY_NS, lambda: self._retry(RETRIES_MAX))

    def _retry(self, tries: int) -> None:
        if unsent := tickle(self._vips(), self._waiting.pop(0)):
            self._waiting.append(unsent)
        if tries == 1:
            self._waiting.clear()
        if self._waiting:
            self._call_in(RETRY_NS if unsent else MS, lambda: self._retry(tries - 1))


def tickle(vips: tuple[VipPlan, ...], records: bytes) -> bytes:
    """Send each client an out-of-window ACK. Call only while holding the VIPs.

    The client answers with its true sequence numbers (RFC 9293, 3.10.7.4). If this kernel does not
    know the connection, it replies with a reset that the client accepts. If it does, the answer is
    a harmless duplicate ACK. These packets pass the gate like all other VIP traffic.

    Return the records whose VIP the kernel has not activated yet.
    """
    unsent = b""
    for vip, connections in _by_vip(vips, records):
        family, kind = connections[0].family, socket.SOCK_RAW | socket.SOCK_NONBLOCK
        # Not kept open: a raw socket gets a copy of each TCP segment that arrives.
        with contextlib.suppress(OSError), socket.socket(family, kind, socket.IPPROTO_TCP) as raw:
            scope = (0, socket.if_nametoindex(vip.interface)) if vip.family == 6 else ()
            if scope and _lacks_local_route(connections[0].local, scope[1]):
                unsent += b"".join(connection.encode() for connection in connections)
                continue
            raw.bind((vip.address, 0, *scope))
            for connection in connections:
                client = socket.inet_ntop(family, connection.remote)
                with contextlib.suppress(OSError):
                    raw.sendto(_tickle_ack(connection), (client, 0, *scope))
            if scope:
                # An IPv6 client on this machine may keep its cached route to the former holder,
                # so that its answer never arrives here.
                tcp_sockets.abort_half_open_clients(connections, scope[1])
    return unsent


def _lacks_local_route(packed: bytes, interface: int) -> bool:
    """Return True if packets to this IPv6 address are not delivered locally. Raises OSError.

    A client's reply to a tickle ACK would then be lost, and Linux ignores further ones for 0.5 s.
    """
    body = _ROUTE.pack(socket.AF_INET6, 128, 0) + netlink.attribute(RTA_DST, packed)
    body += netlink.attribute(RTA_OIF, struct.pack("=I", interface))
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.send(netlink.request(RTM_GETROUTE, 0, 1, body))
        replies = netlink.messages(kernel.recv(netlink.RECEIVE_SIZE, socket.MSG_DONTWAIT))
    return not any(
        reply.kind == RTM_NEWROUTE
        and _ROUTE.unpack_from(reply.body)[2] == netlink.ROUTE_TYPES["local"]
        for reply in replies
    )


def abort(vips: tuple[VipPlan, ...], records: bytes) -> None:
    """Abort the local sockets of the TCP connections in `records`. Release the VIPs first."""
    for vip, connections in _by_vip(vips, records):
        with contextlib.suppress(OSError):
            interface = socket.if_nametoindex(vip.interface)
            for connection in connections:
                tcp_sockets.abort(connection, interface)


def _by_vip(
    vips: tuple[VipPlan, ...], records: bytes
) -> Iterator[tuple[VipPlan, list[TcpEndpoints]]]:
    connections = list(tcp_sockets.decode(records))
    for vip in vips:
        address = packed_of(vip)
        if matching := [one for one in connections if one.local == address]:
            yield vip, matching


def _tickle_ack(connection: TcpEndpoints) -> bytes:
    fields = connection.local_port, connection.remote_port, _BARE_ACK, _WINDOW
    # The pseudo-header of IPv6 has another layout, but the same sum.
    pseudo = connection.local + connection.remote + bytes((0, socket.IPPROTO_TCP, 0, _HEADER.size))
    return _HEADER.pack(*fields, checksum_of(pseudo + _HEADER.pack(*fields, 0)))
