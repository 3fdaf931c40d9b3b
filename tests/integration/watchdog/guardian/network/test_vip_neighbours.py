"""A VIP must not change other addresses and routes of its interface; with the real kernel."""

import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.integration.namespaces import ip, private_cable
from watchdog.guardian.network.vip import VipSet
from watchdog.guardian.rules.actions import VipsAdded
from watchdog.plan.model import VipPlan

pytestmark = pytest.mark.needs("network_namespaces", "raw_sockets", "sysctls")

VIP = VipPlan("v4", "10.77.0.100", 24, 4, "v0")
VIP6 = VipPlan("v6", "fd77::100", 64, 6, "v0")
GATEWAY = VipPlan("gateway", "fe80::1", 64, 6, "v0")
TAKEN = VipPlan("taken", "10.77.1.1", 24, 4, "v0")
OWN = "10.77.0.1/24"
LIFETIME_S = 30
PATIENCE_S = 10.0


@pytest.fixture(autouse=True)
def _network() -> Iterator[None]:
    with private_cable():
        setting("net.ipv4.conf.all.promote_secondaries=0")
        setting("net.ipv4.conf.v0.promote_secondaries=0")
        yield


def setting(text: str) -> None:
    """Set a sysctl of this network."""
    name, _, value = text.partition("=")
    Path("/proc/sys", *name.split(".")).write_text(value, encoding="ascii")


def holds(address: str) -> bool:
    """True if v0 has an address with this prefix."""
    return f" {address} " in ip("-o address show dev v0")


@pytest.fixture
def vips() -> Iterator[Callable[..., VipSet]]:
    """Create the guardian's VipSet."""
    made = []

    def make(*wanted: VipPlan) -> VipSet:
        made.append(VipSet(wanted, lambda *_: None, lambda _: None, lambda *_: None))
        return made[-1]

    yield make
    for one in made:
        one._kernel.close()


def remove(held: VipSet) -> None:
    """Remove the VIPs, as a switchover, a stop, the sentinel and the clean-up at the start do."""
    assert held.remove() == ""


def outlive(held: VipSet) -> None:
    """Wait until the VIP's lifetime ends, as if no process were left to remove it."""
    assert held.refresh(1).ok
    end = time.monotonic() + PATIENCE_S
    while holds("10.77.0.100/24"):
        assert time.monotonic() < end
        time.sleep(0.05)


@pytest.mark.parametrize("is_own_first", [True, False])
@pytest.mark.parametrize("is_set_back", [True, False])
@pytest.mark.parametrize("end", [remove, outlive])
def test_the_own_address_and_its_routes_outlive_the_vip(
    vips: Callable[..., VipSet],
    end: Callable[[VipSet], None],
    is_set_back: bool,
    is_own_first: bool,
) -> None:
    """By default the kernel would delete it with the VIP, if the VIP was there first."""
    held = vips(VIP)
    if is_own_first:
        ip(f"address add {OWN} dev v0")
    assert held.add(LIFETIME_S).ok
    if not is_own_first:
        ip(f"address add {OWN} dev v0")
    ip("route add default via 10.77.0.2 dev v0 src 10.77.0.1")
    ip("route add 192.0.2.0/24 via 10.77.0.2 dev v0")
    if is_set_back:
        setting("net.ipv4.conf.v0.promote_secondaries=0")
    end(held)
    assert holds(OWN)
    routes = ip("route show dev v0")
    assert "default via 10.77.0.2 src 10.77.0.1" in routes
    assert "192.0.2.0/24 via 10.77.0.2" in routes
    assert "10.77.0.0/24 proto kernel scope link src 10.77.0.1" in routes


def test_removing_a_vip_added_by_hand_removes_no_other_address(
    vips: Callable[..., VipSet],
) -> None:
    """An earlier version or an operator may have added it."""
    ip("address add 10.77.0.100/24 dev v0")
    ip(f"address add {OWN} dev v0")
    remove(vips(VIP))
    assert holds(OWN)
    assert not holds("10.77.0.100/24")


def test_a_rolled_back_escalation_removes_no_other_address(
    vips: Callable[..., VipSet],
) -> None:
    """The second VIP cannot be added, so the first one is removed again."""
    ip(f"address add {TAKEN.address}/24 dev v0")
    held = vips(VIP, TAKEN)
    ip(f"address add {OWN} dev v0")
    ip(f"address del {OWN} dev v0")
    assert "already there" in held.add(LIFETIME_S).why
    assert holds(f"{TAKEN.address}/24")
    assert not holds("10.77.0.100/24")


@pytest.mark.needs("ipv6")
def test_the_route_of_an_own_ipv6_subnet_keeps_its_lifetime(
    vips: Callable[..., VipSet],
) -> None:
    """Otherwise the route of a router's subnet would end with the VIP's lifetime."""
    ip("address add fd77::1/64 dev v0 valid_lft 3000 preferred_lft 2000 nodad")
    held = vips(VIP6)
    assert held.add(LIFETIME_S).ok
    assert held.refresh(LIFETIME_S).ok
    (own,) = [
        route
        for route in json.loads(ip("-j -6 route show dev v0 fd77::/64"))
        if route["metric"] == 256
    ]
    assert own["expires"] > 2000
    remove(held)
    assert holds("fd77::1/64")


@pytest.mark.needs("ipv6")
def test_a_link_local_vip_is_only_removed_from_its_own_interface(
    vips: Callable[..., VipSet],
) -> None:
    """Other networks may use the same address for a gateway. The interface may be renamed."""
    ip("address add fe80::1/64 dev v1 nodad")
    held = vips(GATEWAY)
    assert held.present() == 0, "that one is not ours"
    remove(held)
    assert held.add(LIFETIME_S).ok
    assert held.present() == 1
    ip("link set v0 down")
    ip("address add fe80::1/64 dev v0 nodad")
    ip("link set v0 name renamed0")
    remove(held)
    assert " fe80::1/64 " not in ip("-o address show dev renamed0")
    assert " fe80::1/64 " in ip("-o address show dev v1")


@pytest.mark.needs("ipv6")
def test_one_gateway_address_may_be_on_two_networks(vips: Callable[..., VipSet]) -> None:
    """Each one is a VIP of its own."""
    held = vips(GATEWAY, GATEWAY._replace(name="other", interface="v1"))
    assert held.add(LIFETIME_S).ok
    assert held.present() == len(held.usable) == 2
    remove(held)
    assert "fe80::1/64" not in ip("-o address show")


def test_the_machine_soon_uses_its_own_address_for_connections(
    vips: Callable[..., VipSet],
) -> None:
    """If the VIP came first, the machine would use it as the source of all connections."""
    held = vips(VIP, VIP._replace(name="second", address="10.77.0.101"))
    assert held.add(LIFETIME_S).ok
    assert held.refresh(LIFETIME_S) == VipsAdded(True, "", "", "", False), "it is alone"
    ip(f"address add {OWN} dev v0")
    ip("route add default via 10.77.0.2 dev v0")
    assert "src 10.77.0.100 " in ip("route get 192.0.2.1")
    assert held.refresh(LIFETIME_S) == VipsAdded(True, "", "", "", True)
    assert "src 10.77.0.1 " in ip("route get 192.0.2.1")
    assert "src 10.77.0.1 " in ip("route get 10.77.0.2")
    assert held.present() == 2
    assert held.refresh(LIFETIME_S) == VipsAdded(True, "", "", "", False), "once is enough"


@pytest.mark.parametrize("length", [24, 32])
def test_a_vip_of_another_subnet_is_moved_behind_a_newly_added_host_address(
    vips: Callable[..., VipSet], length: int
) -> None:
    """In a cloud the gateway is in no subnet, so the first address is the source of connections."""
    held = vips(
        VIP._replace(address="10.88.0.100", prefix=length),
        VIP._replace(name="second", address="10.99.0.100", prefix=length),
    )
    assert held.add(LIFETIME_S).ok
    for own in ("10.77.0.1/32", "10.77.0.2/32"):
        ip(f"address add {own} dev v0")
    ip("route add 10.77.0.254 dev v0 scope link")
    ip("route add default via 10.77.0.254 dev v0")
    assert held.refresh(LIFETIME_S).is_moved
    assert "src 10.77.0.1 " in ip("route get 192.0.2.1")
    assert ip("-o -4 address show dev v0").split()[3] == "10.77.0.1/32"
    assert held.present() == 2
    ip("address add 10.66.0.1/24 dev v0")
    assert held.refresh(LIFETIME_S) == VipsAdded(True, "", "", "", False), "once is enough"


def test_a_long_list_of_addresses_is_read_once_for_all_vips(vips: Callable[..., VipSet]) -> None:
    """With hundreds of addresses, one list per VIP would take longer than a lease."""
    held = vips(*(VIP._replace(address=f"10.77.0.{100 + n}") for n in range(16)))
    ip(f"address add {OWN} dev v0")
    assert held.add(LIFETIME_S).ok
    before = held._kernel._seq
    assert held.refresh(LIFETIME_S).ok
    assert held._kernel._seq - before == 2 * 16 + 1, "two requests for each lifetime, and a list"


def test_two_daemons_on_one_subnet_do_not_reorder_their_vips_forever(
    vips: Callable[..., VipSet],
) -> None:
    """Otherwise each would remove and add its VIP every second."""
    one, other = vips(VIP), vips(VIP._replace(address="10.77.0.101"))
    assert one.add(LIFETIME_S).ok
    assert other.add(LIFETIME_S).ok
    assert not one.refresh(LIFETIME_S).is_moved
    assert not other.refresh(LIFETIME_S).is_moved
