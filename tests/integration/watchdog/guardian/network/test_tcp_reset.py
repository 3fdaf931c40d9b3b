"""Tickle ACKs from an IPv6 VIP that the kernel has not activated yet."""

import socket
from collections.abc import Iterator

import pytest

from harness.deadlines import until
from tests.integration.namespaces import ip, private_cable
from watchdog.guardian.network.tcp_reset import RETRIES_MAX, WAITING_MAX, TickleSender
from watchdog.plan.model import VipPlan
from watchdog.system.tcp_sockets import TcpEndpoints

pytestmark = pytest.mark.root
VIP = VipPlan("six", "fd77::100", 64, 6, "v0")
RECORD = TcpEndpoints(
    7000, 50_000, *(socket.inet_pton(socket.AF_INET6, one) for one in (VIP.address, "fd77::1"))
).encode()


@pytest.fixture(autouse=True)
def _network() -> Iterator[None]:
    with private_cable():
        yield


def test_a_tickle_is_sent_as_soon_as_its_vip_is_usable() -> None:
    timers = []
    TickleSender(lambda: (VIP,), lambda _, call: timers.append(call)).send(RECORD)
    timers.pop()()
    for address in ("fd77::1", VIP.address):
        ip(f"addr add {address}/64 dev v0 nodad")
    until("both are active", lambda: ip("-6 route show table local").count("local fd77::") == 2)
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_TCP) as client:
        client.settimeout(10)
        timers.pop()()
        assert client.recv(100)[:4] == RECORD[:4]
    assert timers == []


def test_retries_use_one_timer_and_end_if_the_vip_stays_unusable() -> None:
    timers = []
    sender = TickleSender(lambda: (VIP,), lambda _, call: timers.append(call))
    for _ in range(2 * WAITING_MAX):
        sender.send(RECORD)
    for _ in range(RETRIES_MAX):
        assert len(timers) == 1
        timers.pop()()
    assert timers == []
