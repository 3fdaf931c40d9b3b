"""Probe `ping`: at least one of several addresses answers an ICMP echo.

Rule: an echo goes to all addresses at once and again every 0.5 s; one answer is enough. The run
has no time limit of its own: the caller cancels it, and `doing` names the addresses.
"""

import asyncio
import os
import socket
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final

from lifecheck.probes import PingSockets, ProbeOutcome, icmp, messages
from lifecheck.probes.echoes import EchoSocket

AGAIN_S: Final = 0.5
ADDRESSES_MAX: Final = 64
FAMILIES: Final = {4: socket.AF_INET, 6: socket.AF_INET6}
PROTOCOLS: Final = {4: socket.IPPROTO_ICMP, 6: socket.IPPROTO_ICMPV6}
NO_SOCKET: Final = (
    "no socket for ICMP version {}: the guardian handed none over (it needs CAP_NET_RAW), "
    "and our group is not in net.ipv4.ping_group_range"
)


class PingProbe:
    """Sends echoes to a list of addresses."""

    def __init__(self, addresses: Sequence[str], ping_sockets: PingSockets) -> None:
        self._addresses, self._ping_sockets = addresses, ping_sockets
        self._own: dict[int, EchoSocket] = {}
        self._sequence = 0
        self.doing = f"waiting for an answer of {messages.clean(', '.join(addresses), 120)}"

    async def run(self) -> ProbeOutcome:
        """Send echoes until one address answers."""
        loop = asyncio.get_running_loop()
        start_s = loop.time()
        first: asyncio.Future[str] = loop.create_future()
        asked: dict[bytes, tuple[EchoSocket, str]] = {}
        try:
            faults = self._expect(asked, first)
            while True:  # until the caller cancels the run
                faults += self._send(asked)
                if not asked:
                    return ProbeOutcome(False, messages.clean("; ".join(faults)))
                await asyncio.wait({first}, timeout=AGAIN_S)
                if first.done():
                    took = (loop.time() - start_s) * 1000
                    return ProbeOutcome(True, f"{first.result()} answered in {took:.1f} ms")
        finally:
            for nonce, (echoes, _) in asked.items():
                echoes.forget(nonce)

    def close(self) -> None:
        """Close the unprivileged sockets; the shared ones stay open."""
        for echoes in self._own.values():
            echoes.close()
        self._own.clear()

    def _expect(
        self, asked: dict[bytes, tuple[EchoSocket, str]], first: "asyncio.Future[str]"
    ) -> list[str]:
        """Wait for answers, before anything is sent. Return the errors."""
        faults = []
        for address in self._addresses:
            version = _version(address)
            try:
                echoes = self._echoes(version)
            except OSError:
                faults.append(NO_SOCKET.format(version))
                continue
            nonce = os.urandom(icmp.NONCE_BYTES)
            echoes.expect(nonce, partial(_settle, first, address))
            asked[nonce] = (echoes, address)
        return faults

    def _send(self, asked: dict[bytes, tuple[EchoSocket, str]]) -> list[str]:
        """Send to all addresses. One that fails is left out for the rest of this run."""
        self._sequence += 1
        faults = []
        for nonce, (echoes, address) in list(asked.items()):
            try:
                echoes.send(self._sequence, nonce, address)
            except BlockingIOError:  # it is sent again in the next round
                continue
            except OSError as error:
                faults.append(messages.fault(error, address))
                del asked[nonce]
                echoes.forget(nonce)
        return faults

    def _echoes(self, version: int) -> EchoSocket:
        """Return the shared raw socket of this IP version, or else an unprivileged one."""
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
    """Options: addresses (literals; IPv6 ones may have a %interface)."""
    addresses = tuple(options["addresses"])
    if not 0 < len(addresses) <= ADDRESSES_MAX:
        raise ValueError(f"ping: between 1 and {ADDRESSES_MAX} addresses")
    for address in addresses:
        try:
            socket.inet_pton(FAMILIES[_version(address)], address.partition("%")[0])
        except OSError:
            raise ValueError(f"ping: {address!r} is no address") from None
    return PingProbe(addresses, ping_sockets)
