"""One raw socket, used by many pings at the same time."""

import asyncio
import os
import socket

import pytest

from lifecheck.probes import icmp
from lifecheck.probes.echoes import EchoSocket
from tests.integration.namespaces import private_network

pytestmark = pytest.mark.root


def _raw() -> socket.socket:
    return socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)


def test_each_nonce_has_its_own_answer() -> None:
    """All packets have the same number. Only the payload differs."""

    async def story(line: socket.socket) -> None:
        echoes = EchoSocket(4, line, raw=True)
        nonces = [os.urandom(icmp.NONCE_BYTES) for _ in range(50)]
        events = [asyncio.Event() for _ in nonces]
        for nonce, event in zip(nonces, events, strict=True):
            echoes.expect(nonce, event.set)
            echoes.send(1, nonce, "127.0.0.1")
        async with asyncio.timeout(5):
            for nonce, event in zip(nonces, events, strict=True):
                await event.wait()
                echoes.forget(nonce)
        assert not asyncio.get_running_loop().remove_reader(line), "nobody waits"

    with _raw() as line:
        asyncio.run(story(line))


def test_answers_from_before_the_ping_are_dropped() -> None:
    """A raw socket gets all answers for this machine. If it were full, ours would be lost."""

    async def story(line: socket.socket, other: socket.socket) -> None:
        echoes = EchoSocket(4, line, raw=True)
        packet = icmp.echo(4, 1, 1, bytes(icmp.NONCE_BYTES))
        for _ in range(2000):
            other.sendto(packet, ("127.0.0.1", 0))
        event, nonce = asyncio.Event(), os.urandom(icmp.NONCE_BYTES)
        echoes.expect(nonce, event.set)
        echoes.send(1, nonce, "127.0.0.1")
        async with asyncio.timeout(5):
            await event.wait()
        echoes.forget(nonce)

    # In the network of the machine, the packets would fill the raw sockets of other tests.
    with private_network(), _raw() as line, _raw() as other:
        asyncio.run(story(line, other))


def test_a_missing_interface_is_a_send_error() -> None:
    """It may be created later, so the probe must exist already."""
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as line:
        echoes = EchoSocket(6, line, raw=True)
        with pytest.raises(OSError, match="interface"):
            echoes.send(1, bytes(16), "fe80::1%nothing")
