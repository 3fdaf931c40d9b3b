"""Tickle ACKs from an IPv6 VIP that the kernel has not activated yet."""

import socket
from collections.abc import Iterator
from functools import partial

import pytest

from harness.deadlines import until
from tests.integration.namespaces import ip, private_cable
from watchdog.guardian.network.tcp_reset import RETRIES_MAX, WAITING_MAX, TickleSender
from watchdog.plan.model import VipPlan
from watchdog.system.tcp_sockets import TcpEndpoints

pytestmark = pytest.mark.needs("network_namespaces", "raw_sockets")


def connection(prefix: str) -> tuple[VipPlan, bytes]:
    """Return the VIP ::100 in this network, and the record of a connection from ::1."""
    ends = (socket.inet_pton(socket.AF_INET6, prefix + host) for host in ("100", "1"))
    return VipPlan("six", f"{prefix}100", 64, 6, "v0"), TcpEndpoints(7000, 50_000, *ends).encode()


@pytest.fixture(autouse=True)
def _network() -> Iterator[None]:
    with private_cable():
        yield


@pytest.mark.needs("ipv6")
@pytest.mark.parametrize("prefix", ["fd77::", "fe80::"])
def test_a_tickle_is_sent_as_soon_as_its_vip_is_usable(prefix: str) -> None:
    (vip, record), timers = connection(prefix), []
    TickleSender(lambda: (vip,), lambda _, call: timers.append(call)).send(record)
    timers.pop()()
    for address in (f"{prefix}1", vip.address):
        ip(f"addr add {address}/64 dev v0 nodad")
        until("the address is active", partial(ip, f"-6 route show table local {address}"))
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_TCP) as client:
        client.settimeout(10)
        timers.pop()()
        assert client.recv(100)[:4] == record[:4]
    assert timers == []


@pytest.mark.needs("ipv6")
def test_retries_use_one_timer_and_end_if_the_vip_stays_unusable() -> None:
    (vip, record), timers = connection("fd77::"), []
    sender = TickleSender(lambda: (vip,), lambda _, call: timers.append(call))
    for _ in range(2 * WAITING_MAX):
        sender.send(record)
    for _ in range(RETRIES_MAX):
        assert len(timers) == 1
        timers.pop()()
    assert timers == []
