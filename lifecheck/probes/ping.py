"""Probe `ping`: checks that at least one of several addresses answers an ICMP echo request.

Requests go to all addresses in parallel and are repeated every 0.5 s; one reply is enough. The
probe has no timeout of its own, and runs until a reply arrives or the caller cancels it.
"""

import asyncio
import contextlib
import os
import socket
import struct
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from lifecheck.probes import PingSockets, ProbeOutcome, icmp, outcomes

PACKETS_AT_ONCE: Final = 64
BACKLOG_MAX: Final = 4096
PACKET_MAX: Final = 2048
SOL_RAW: Final = 255
FILTER: Final = 1
"""The option number of ICMP_FILTER and ICMP6_FILTER, a bit mask of packet types to drop."""
RESEND_S: Final = 0.5
ADDRESSES_MAX: Final = 64
FAMILIES: Final = {4: socket.AF_INET, 6: socket.AF_INET6}
PROTOCOLS: Final = {4: socket.IPPROTO_ICMP, 6: socket.IPPROTO_ICMPV6}
NO_SOCKET: Final = (
    "no socket for ICMP version {}: the guardian provided none (it needs CAP_NET_RAW), "
    "and our group is not in net.ipv4.ping_group_range"
)


class EchoSocket:
    """Sends ICMP echo requests and dispatches the replies to callbacks by nonce.

    A single reader passes each echo reply to the probe that sent its nonce and drops all other
    packets. The reader runs only while some probe is waiting.
    """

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
        """Send one ICMP echo request. Raises OSError if it cannot be sent."""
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


class PingProbe:
    def __init__(self, addresses: Sequence[str], ping_sockets: PingSockets) -> None:
        self._addresses, self._ping_sockets = addresses, ping_sockets
        self._own: dict[int, EchoSocket] = {}
        self._sequence = 0
        self.doing = f"waiting for an answer of {outcomes.clean(', '.join(addresses), 120)}"

    async def run(self) -> ProbeOutcome:
        loop = asyncio.get_running_loop()
        start_s = loop.time()
        first: asyncio.Future[str] = loop.create_future()
        pending: dict[bytes, tuple[EchoSocket, str]] = {}
        try:
            errors = self._expect(pending, first)
            while True:  # until the caller cancels the run
                errors += self._send(pending)
                if not pending:
                    return ProbeOutcome(False, outcomes.clean("; ".join(errors)))
                await asyncio.wait({first}, timeout=RESEND_S)
                if first.done():
                    took = (loop.time() - start_s) * 1000
                    return ProbeOutcome(True, f"{first.result()} answered in {took:.1f} ms")
        finally:
            for nonce, (echoes, _) in pending.items():
                echoes.forget(nonce)

    def close(self) -> None:
        """Close this probe's unprivileged sockets; the shared raw sockets stay open."""
        for echoes in self._own.values():
            echoes.close()
        self._own.clear()

    def _expect(
        self, pending: dict[bytes, tuple[EchoSocket, str]], first: "asyncio.Future[str]"
    ) -> list[str]:
        """Prepare to receive an echo reply from each address, and return any error messages.

        Each address gets a random payload (nonce), which is added to `pending`. The first address
        that replies becomes the result of the future `first`.
        """
        errors = []
        for address in self._addresses:
            version = _version(address)
            try:
                echoes = self._echoes(version)
            except OSError:
                errors.append(NO_SOCKET.format(version))
                continue
            nonce = os.urandom(icmp.NONCE_BYTES)
            echoes.expect(nonce, partial(_settle, first, address))
            pending[nonce] = (echoes, address)
        return errors

    def _send(self, pending: dict[bytes, tuple[EchoSocket, str]]) -> list[str]:
        """Send a request to each address; return the errors and drop the failed addresses."""
        self._sequence += 1
        errors = []
        for nonce, (echoes, address) in list(pending.items()):
            try:
                echoes.send(self._sequence, nonce, address)
            except BlockingIOError:  # retried with the next batch
                continue
            except OSError as error:
                errors.append(outcomes.describe_error(error, address))
                del pending[nonce]
                echoes.forget(nonce)
        return errors

    def _echoes(self, version: int) -> EchoSocket:
        """Return the shared raw socket for an IP version, or else an unprivileged one."""
        raw = self._ping_sockets.icmp if version == 4 else self._ping_sockets.icmp6
        if raw is not None:
            shared = self._ping_sockets.shared.get(raw.fileno())
            if not isinstance(shared, EchoSocket):
                shared = self._ping_sockets.shared[raw.fileno()] = EchoSocket(
                    version, raw, raw=True
                )
            return shared
        if version not in self._own:
            sock = socket.socket(FAMILIES[version], socket.SOCK_DGRAM, PROTOCOLS[version])
            self._own[version] = EchoSocket(version, sock, raw=False)
        return self._own[version]


def _settle(first: "asyncio.Future[str]", address: str) -> None:
    if not first.done():
        first.set_result(address)


def _version(address: str) -> int:
    return 6 if ":" in address else 4


def make(options: Mapping[str, Any], ping_sockets: PingSockets) -> PingProbe:
    addresses = tuple(options["addresses"])
    if not 0 < len(addresses) <= ADDRESSES_MAX:
        raise ValueError(f"ping: between 1 and {ADDRESSES_MAX} addresses")
    for address in addresses:
        try:
            socket.inet_pton(FAMILIES[_version(address)], address.partition("%")[0])
        except OSError:
            raise ValueError(f"ping: {address!r} is not an IP address") from None
    return PingProbe(addresses, ping_sockets)
