"""The probe `ping` with raw sockets on loopback. tests/system has datagram sockets."""

import asyncio
import os
import socket
from collections.abc import Iterator

import pytest

from lifecheck.probes import PingSockets, icmp
from lifecheck.probes.ping import EchoSocket
from tests.integration.namespaces import private_network
from tests.integration.probing import NO_PING_SOCKETS, cancelled, look, once, probe

pytestmark = pytest.mark.needs("raw_sockets", "ipv6")
NOBODY = "203.0.113.1"
"""An address for documentation (RFC 5737). No machine answers for it."""


@pytest.fixture
def ping_sockets() -> Iterator[PingSockets]:
    """The two sockets from the guardian."""
    with (
        socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as four,
        socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as six,
    ):
        yield PingSockets(four, six)


@pytest.mark.parametrize("address", ["127.0.0.1", "127.0.0.2", "::1", "::1%lo"])
def test_loopback_answers_a_ping(ping_sockets: PingSockets, address: str) -> None:
    """IPv4 and IPv6. On loopback a raw socket also gets its own request."""
    outcome = once(probe("ping", ping_sockets, addresses=[address]))
    assert outcome.ok, outcome
    assert outcome.detail.startswith(f"{address} answered in ")


def test_a_ping_probe_passes_if_any_target_answers(ping_sockets: PingSockets) -> None:
    """The other targets may be silent, or unreachable."""
    addresses = ["127.0.0.1", "::1", "fe80::1%nothing", "255.255.255.255"]
    assert once(probe("ping", ping_sockets, addresses=addresses)).ok


def test_probes_that_share_a_socket_get_their_own_answers(ping_sockets: PingSockets) -> None:
    """Twenty run at the same time. The last one stops the reader."""

    async def story() -> None:
        subjects = [probe("ping", ping_sockets, addresses=[f"127.0.0.{n}"]) for n in range(1, 21)]
        for _ in range(3):
            async with asyncio.TaskGroup() as group:
                runs = [group.create_task(look(subject)) for subject in subjects]
            for number, run in enumerate(runs, 1):
                assert run.result().detail.startswith(f"127.0.0.{number} answered")
        assert ping_sockets.icmp is not None
        assert not asyncio.get_running_loop().remove_reader(ping_sockets.icmp)
        for subject in subjects:
            subject.close()
        assert ping_sockets.icmp.fileno() >= 0, "it is the guardian's, and others use it"

    asyncio.run(story())


def test_an_unreachable_target_is_reported_at_once(ping_sockets: PingSockets) -> None:
    """Without a route there is no need to wait for the timeout."""
    broadcast = once(probe("ping", ping_sockets, addresses=["127.255.255.255"]))
    assert broadcast == (False, "no permission for 127.255.255.255")
    gone = once(probe("ping", ping_sockets, addresses=["fe80::1%nothing"]))
    assert not gone.ok


def test_silent_targets_block_the_run_until_it_is_cancelled(ping_sockets: PingSockets) -> None:
    """The socket's reader must stop afterwards."""

    async def story() -> None:
        assert ping_sockets.icmp is not None
        ping_sockets.shared[ping_sockets.icmp.fileno()] = deaf = EchoSocket(
            4, ping_sockets.icmp, raw=True
        )
        deaf.send = lambda *_: None  # type: ignore[method-assign]
        subject = probe("ping", ping_sockets, addresses=["127.0.0.1", NOBODY])
        doing = await cancelled(subject, 1.2)
        assert doing == f"waiting for an answer of 127.0.0.1, {NOBODY}"
        assert not deaf._waiting
        assert not asyncio.get_running_loop().remove_reader(ping_sockets.icmp)

    asyncio.run(story())


def test_without_any_socket_the_missing_privilege_is_reported() -> None:
    """Which groups may use datagram sockets is a setting of the kernel."""
    try:
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM, socket.IPPROTO_ICMP).close()
    except PermissionError:
        outcome = once(probe("ping", NO_PING_SOCKETS, addresses=["127.0.0.1"]))
        assert not outcome.ok
        assert outcome.detail.startswith("no socket for ICMP version 4: the guardian provided")
    else:
        assert once(probe("ping", NO_PING_SOCKETS, addresses=["127.0.0.1"])).ok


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


@pytest.mark.needs("network_namespaces")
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
        with pytest.raises(OSError, match=r"no interface|No such device"):
            echoes.send(1, bytes(16), "fe80::1%nothing")
