"""Announcements and claims on a real network: the hardware address, and which claims count."""

import socket
import struct
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.integration.namespaces import ip, private_cable
from watchdog.guardian.network import arp
from watchdog.guardian.network.link import BURST, PacketSocket

pytestmark = pytest.mark.needs("network_namespaces", "raw_sockets")

V4 = socket.inet_pton(socket.AF_INET, "10.77.0.100")
V6 = socket.inet_pton(socket.AF_INET6, "fd77::100")
OLD, NEW, STRANGER = (bytes.fromhex(f"02000000000{number}") for number in range(3))
PATIENCE_S = 5.0


@pytest.fixture(autouse=True)
def _network() -> Iterator[None]:
    """v0 is the interface of the VIPs, v1 the other end of its cable."""
    with private_cable():
        yield


@pytest.fixture
def neighbour() -> Iterator[socket.socket]:
    """A socket on the other end of the cable."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)) as made:
        made.bind(("v1", 0))
        made.settimeout(PATIENCE_S)
        yield made


@pytest.fixture(params=[V4, V6], ids=["ipv4", "ipv6"])
def link(request: pytest.FixtureRequest) -> Iterator[PacketSocket]:
    """The guardian's socket for one VIP."""
    made = PacketSocket("v0", [request.param])
    yield made
    made.close()


def heard(neighbour: socket.socket, packed: bytes) -> arp.VipClaim:
    """The next frame on the cable that claims this address."""
    while True:
        claim = arp.parse_claim(neighbour.recv(2048))
        if claim and claim.packed == packed:
            return claim


def claims(link: PacketSocket) -> list[arp.VipClaim]:
    """All claims up to the next frame, which this function sends."""
    time.sleep(0.05)
    return link.claims()


def test_the_current_hardware_address_is_announced(
    link: PacketSocket, neighbour: socket.socket
) -> None:
    """That of a bond or a bridge may change, and the kernel itself answers with the present one."""
    (packed,) = link._addresses
    link.announce()
    assert heard(neighbour, packed).mac == OLD
    ip("link set v0 address 02:00:00:00:00:01")
    link.announce()
    while heard(neighbour, packed).mac != NEW:
        pass


@pytest.mark.needs("ipv6", "sysctls")
@pytest.mark.parametrize("name", ["v0", "public"])
def test_the_router_flag_follows_the_forwarding_setting(
    neighbour: socket.socket, name: str
) -> None:
    """/proc/sys has no directory for an alternative name."""
    ip("link property add dev v0 altname public")
    with closing(PacketSocket(name, [V6])) as link:
        for setting, flags in (("0", 0x20), ("1", 0xA0), ("0", 0x20)):
            Path("/proc/sys/net/ipv6/conf/v0/forwarding").write_text(setting)
            link.announce()
            for _ in range(BURST):
                while not arp.parse_claim(frame := neighbour.recv(2048)):
                    pass
                assert frame[58] == flags


def test_a_claim_of_another_machine_is_read(link: PacketSocket, neighbour: socket.socket) -> None:
    """It may be a second holder of the VIP."""
    (packed,) = link._addresses
    neighbour.send(arp.announcements(STRANGER, packed)[0])
    assert claims(link) == [arp.VipClaim(STRANGER, packed)]


def test_our_own_frames_that_come_back_claim_nothing(
    link: PacketSocket, neighbour: socket.socket
) -> None:
    """A bridge may send them back, even after the interface has got another address."""
    (packed,) = link._addresses
    link.announce()
    ip("link set v0 address 02:00:00:00:00:01")
    link.announce()
    for mac in (OLD, NEW):
        neighbour.send(arp.announcements(mac, packed)[0])
    assert claims(link) == []


def test_another_interface_of_this_machine_claims_nothing(
    link: PacketSocket, neighbour: socket.socket
) -> None:
    """With two interfaces on one network, the kernel answers on both for every address."""
    (packed,) = link._addresses
    neighbour.send(arp.announcements(neighbour.getsockname()[4], packed)[0])
    assert claims(link) == []


def test_a_frame_from_a_foreign_vlan_is_not_a_claim(
    link: PacketSocket, neighbour: socket.socket
) -> None:
    """A VLAN on the same cable may use the same IP addresses."""
    (packed,) = link._addresses
    frame = arp.announcements(STRANGER, packed)[0]
    neighbour.send(frame[:12] + struct.pack(">HH", 0x8100, 7) + frame[12:])
    assert claims(link) == []
