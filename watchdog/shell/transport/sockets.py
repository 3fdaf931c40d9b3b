"""Opens the TCP sockets between nodes, by listening and by dialling.

`PeerListener` accepts TCP connections from peers and limits concurrent handshakes. The listener
yields to other tasks after each connection, so that a flood does not delay lease renewal. When the
process runs out of file descriptors, it uses a few spare ones to accept and close the waiting
connections, then pauses for 100 ms.

`connect` opens a TCP connection to a peer, over whichever link answers first.
"""

import asyncio
import errno
import ipaddress
import os
import socket
import struct
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple

from ipc.reserve import Reserve, next_connection
from watchdog.conditions.text import Text
from watchdog.shell.transport.connection import Connection, set_options
from watchdog.shell.transport.refusals import RefusalCounter, RefusalKind

FILTERED: Final = (errno.EHOSTUNREACH, errno.ENETUNREACH, errno.EACCES, errno.ENOPROTOOPT)
"""What a firewall's ICMP replies cause, unlike a local lack of descriptors, ports or memory."""
TOTAL_MAX: Final = 64
PER_ADDRESS_MAX: Final = 4
STRANGERS_MIN: Final = 4
BACKLOG: Final = 1024
"""Listen backlog, large enough that a peer is queued instead of refused during a flood."""
PAUSE_S: Final = 0.1
_EXHAUSTED: Final = {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}
_IP_FREEBIND: Final = 15
_IPV6_FREEBIND: Final = 78


class HandshakeLimiter:
    """Counts and limits incoming connections that have not completed their TLS handshake.

    Member addresses have reserved slots, so that other hosts cannot lock out a member. A spoofed or
    shared address (as on loopback) can still use up a member's slots. This node's own outgoing
    connection to that member then still succeeds, and one connection is enough.
    """

    def __init__(self, members: Collection[str]) -> None:
        self._by_address: Counter[str] = Counter()
        self.reserve_for(members)

    def reserve_for(self, members: Collection[str]) -> None:
        self._members = frozenset(members)
        reserved = PER_ADDRESS_MAX * len(self._members)
        self._strangers_max = max(STRANGERS_MIN, TOTAL_MAX - reserved)
        self._strangers = sum(n for at, n in self._by_address.items() if at not in self._members)

    @property
    def total(self) -> int:
        return self._by_address.total()

    def admit(self, address: str) -> bool:
        """Take a handshake slot for `address`. Return False if none is available."""
        is_stranger = address not in self._members
        if self._by_address[address] >= PER_ADDRESS_MAX:
            return False
        if is_stranger and self._strangers >= self._strangers_max:
            return False
        self._by_address[address] += 1
        self._strangers += is_stranger
        return True

    def release(self, address: str) -> None:
        """Free a handshake slot. Call once for every `admit` that returned True."""
        assert self._by_address[address] > 0, address
        self._by_address[address] -= 1
        if not self._by_address[address]:
            del self._by_address[address]
        self._strangers -= address not in self._members


class ListenError(Exception):
    """The peer port cannot be opened; the message gives the cause and the remedy."""

    def __init__(self, text: Text) -> None:
        super().__init__(text)
        self.text = text


def canonical(address: str) -> str:
    """Return the canonical form of a numeric IP address, for comparisons."""
    return str(ipaddress.ip_address(address))


def family_of(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def covers(listen: str, address: str) -> bool:
    """Return whether a socket that is bound to `listen` also receives what is sent to `address`."""
    bound, wanted = ipaddress.ip_address(listen), ipaddress.ip_address(address)
    return bound == wanted or (bound.is_unspecified and bound.version == wanted.version)


def bound_socket(address: str, port: int, kind: socket.SocketKind) -> socket.socket:
    """Return a non-blocking socket bound to `address`, even if no interface has it yet."""
    sock = socket.socket(family_of(address), kind | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, int(kind is socket.SOCK_STREAM))
        if sock.family is socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, _IPV6_FREEBIND, 1)
            # Otherwise the wildcard would also occupy the port of a second address with IPv4.
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        else:
            sock.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
        sock.bind((address, port))
        if kind is socket.SOCK_STREAM:
            sock.listen(BACKLOG)
    except OSError as error:
        sock.close()
        hint = ""
        if error.errno == errno.EADDRINUSE:
            hint = "; another daemon runs {here}, or set [cluster] port to a free one on all nodes"
        elif error.errno == errno.EACCES:
            hint = "; ports below 1024 need root: set [cluster] port"
        reason = (error.strerror or str(error)).lower()
        fields = {"address": address, "port": str(port), "reason": reason}
        text = Text("cannot listen on {address} port {port}: {reason}" + hint, fields)
        raise ListenError(text) from error
    return sock


class PeerListener:
    """Accepts peer connections and wraps each one using `make`. Call `open`, then `run`."""

    def __init__(
        self,
        address: str,
        port: int,
        admission: HandshakeLimiter,
        refusals: RefusalCounter,
        make: Callable[[str], Connection],
        user_timeout_ms: int,
    ) -> None:
        self._address = address
        self._port = port
        self._admission = admission
        self._refusals = refusals
        self._make = make
        self._user_timeout_ms = user_timeout_ms
        self._socket: socket.socket | None = None
        self._reserve = Reserve(0)
        self.exhausted = 0

    def open(self) -> None:
        if self._socket is None:
            self._socket = bound_socket(self._address, self._port, socket.SOCK_STREAM)
            self._reserve = Reserve()

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None
            self._reserve.close()

    async def run(self) -> None:
        self.open()
        assert self._socket is not None
        while True:
            try:
                sock, address = await next_connection(self._socket)
            except OSError as error:
                if error.errno in _EXHAUSTED:
                    self.exhausted += 1
                    self._close_waiting(self._socket)
                    await asyncio.sleep(PAUSE_S)
                else:
                    await asyncio.sleep(0)
                continue
            await self._accept(sock, address)
            await asyncio.sleep(0)

    def _close_waiting(self, listener: socket.socket) -> None:
        """Accept and close all waiting connections, so that their peers redial promptly."""
        for _, address in self._reserve.turn_away(listener):
            self._refusals.record(RefusalKind.TOO_MANY, address, "no free descriptor")

    async def _accept(self, sock: socket.socket, address: str) -> None:
        if not self._admission.admit(address):
            sock.close()
            self._refusals.record(
                RefusalKind.TOO_MANY, address, "too many unauthenticated connections"
            )
            return
        try:
            set_options(sock, self._user_timeout_ms)
        except OSError:  # the peer has already closed the connection
            sock.close()
            self._admission.release(address)
            return
        loop = asyncio.get_running_loop()
        await loop.connect_accepted_socket(lambda: self._make(address), sock)


CONNECT_TIMEOUT_S: Final = 2.0
HEAD_START_S: Final = 0.05
"""How long a link is tried alone before the next one is tried as well (RFC 8305, section 5)."""


class Route(NamedTuple):
    """The two ends of a link. Peers accept a connection only from the configured source."""

    source: str
    address: str
    port: int


class DialError(Exception):
    """No connection could be opened. The message gives the reason for each link."""


async def connect(routes: Sequence[Route]) -> tuple[socket.socket, Route]:
    """Return a connected socket and its route, preferring earlier routes. Raises DialError."""
    connected: list[tuple[socket.socket, Route]] = []
    errors: dict[Route, str] = {}
    attempts: list[asyncio.Task[None]] = []

    async def attempt(route: Route, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        try:
            connected.append((await _connect(route), route))
        except OSError as error:
            errors[route] = error_text(route, error)
            return
        for other in attempts:
            if other is not asyncio.current_task():
                other.cancel()

    try:
        async with asyncio.TaskGroup() as tasks:
            for number, route in enumerate(routes):
                attempts.append(tasks.create_task(attempt(route, number * HEAD_START_S)))
        if not connected:
            raise DialError("; ".join(errors[route] for route in sorted(routes)))
        return connected.pop(0)
    finally:
        for sock, _ in connected:
            sock.close()


def hide_from_server(sock: socket.socket) -> None:
    """Make `sock` hold back the last ACK of its handshake, and send a reset when it is closed."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


async def is_closed(route: Route) -> bool:
    """Return whether a new connection is rejected or dropped. The peer's process sees nothing."""
    try:
        (await _connect(route, is_probe=True)).close()
    except OSError as error:
        return isinstance(error, ConnectionError | TimeoutError) or error.errno in FILTERED
    return False


async def _connect(route: Route, *, is_probe: bool = False) -> socket.socket:
    kind = socket.SOCK_STREAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
    sock = socket.socket(family_of(route.address), kind)
    try:
        if is_probe:
            hide_from_server(sock)
        sock.bind((route.source, 0))
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            await asyncio.get_running_loop().sock_connect(sock, (route.address, route.port))
    except (OSError, asyncio.CancelledError):
        sock.close()
        raise
    return sock


def error_text(route: Route, error: OSError) -> str:
    where = f"{route.address}:{route.port}"
    match error:
        case ConnectionRefusedError():
            return f"connection refused by {where}"
        case TimeoutError():
            return f"timed out: no answer from {where}"
        case _ if error.errno == errno.EADDRNOTAVAIL:
            return f"our address {route.source} is not on this machine"
        case _:  # asyncio replaces the system's text with its own
            what = os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)
            return f"{what.lower()}: {where}"
