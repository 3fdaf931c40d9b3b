"""Announcements and probes of 256 VIPs lose no frame; with the real kernel."""

import socket
import subprocess
from collections.abc import Callable
from contextlib import closing

import pytest

from harness.deadlines import until
from tests.integration.namespaces import private_cable
from watchdog.guardian.network import arp
from watchdog.guardian.network.link import PacketSocket
from watchdog.guardian.network.vip import VipSet, packed_of
from watchdog.plan.model import VIPS_MAX, VipPlan

pytestmark = pytest.mark.needs("network_namespaces", "raw_sockets")
V4 = tuple(VipPlan(f"v{n}", f"10.77.1.{n}", 16, 4, "v0") for n in range(VIPS_MAX))
V6 = tuple(VipPlan(f"v{n}", f"fd77:{n + 1:x}::{n + 1:x}", 64, 6, "v0") for n in range(VIPS_MAX))
STRANGER = bytes.fromhex("02aabbccddee")


def test_announcements_fit_into_the_socket_while_a_slow_link_sends_them() -> None:
    with private_cable(), closing(VipSet.unwatched(V4)) as vips:
        slow = "tc qdisc add dev v0 root tbf rate 100kbit burst 2000 limit 1000000"
        subprocess.run(slow.split(), check=True)
        assert vips.announce() == ""


@pytest.mark.parametrize("wanted", [V4, V6])
def test_answers_for_all_vips_are_kept_until_they_are_read(wanted: tuple[VipPlan, ...]) -> None:
    readers: dict[int, Callable[[], None]] = {}
    claimed: set[bytes] = set()
    with private_cable(), socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0) as stranger:
        stranger.bind(("v1", 0))
        vips = VipSet(
            wanted, readers.__setitem__, readers.__delitem__, lambda _, c: claimed.add(c.packed)
        )
        with closing(vips):
            assert vips.probe() == ""
            for vip in wanted:
                for frame in arp.announcements(STRANGER, packed_of(vip)):
                    stranger.send(frame)
            (read,) = readers.values()
            until("all answers are read", lambda: read() or len(claimed) == VIPS_MAX, 10)


def test_an_ipv6_address_that_only_ends_like_a_vip_is_not_claimed() -> None:
    ours, other = (socket.inet_pton(socket.AF_INET6, text) for text in ("fd77::1", "fd78::1"))
    with private_cable(), socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0) as stranger:
        stranger.bind(("v1", 0))
        with closing(PacketSocket("v0", [ours])) as link:
            for packed in (other, ours):
                stranger.send(arp.announcements(STRANGER, packed)[0])
            claims: list[arp.VipClaim] = []
            until("a claim", lambda: claims.extend(link.claims()) or claims, 10)
    assert claims == [arp.VipClaim(STRANGER, ours)]
