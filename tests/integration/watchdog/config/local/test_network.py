"""What `check` says about a VIP and the real interfaces of a machine."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.namespaces import ip, private_cable
from tests.unit.watchdog.config.samples import GOOD, loaded
from watchdog.config.local.addresses import interface_addresses
from watchdog.config.local.network import interface_problems

pytestmark = pytest.mark.needs("network_namespaces", "ipv6")


@pytest.fixture(autouse=True)
def _network() -> Iterator[None]:
    with private_cable():
        ip("address add 10.0.0.11/24 dev v0")
        ip("address add fd00::11/64 dev v0 nodad")
        yield


def said(folder: Path, interface: str = "v0", address: str = "10.0.0.100/24") -> str:
    """All messages about that VIP on alpha."""
    text = GOOD.replace("eth0", interface).replace("10.0.0.100/24", address)
    problems = interface_problems(loaded(folder, text).config, "alpha", interface_addresses())
    return "\n".join(f"{problem.what}; {problem.why}; {problem.hint}" for problem in problems)


@pytest.mark.parametrize(
    "address",
    ["10.0.0.100/24", "10.0.0.100/32", "fd00::100/64", "fd00::100/128", "fe80::1/64"],
)
def test_a_vip_of_the_interfaces_network_is_accepted(address: str, tmp_path: Path) -> None:
    """Also one with the prefix length of a single address, and a link-local one."""
    assert said(tmp_path, address=address) == ""


def test_an_interface_without_addresses_accepts_any_network(tmp_path: Path) -> None:
    assert said(tmp_path, interface="v1") == ""


@pytest.mark.parametrize(
    ("address", "words"),
    [
        ("10.9.0.100/24", "is not in any network of v0 on this machine (10.0.0.0/24)"),
        ("10.0.0.100/16", "a different prefix length from the network of v0, 10.0.0.0/24"),
        ("10.0.0.100/25", "write 10.0.0.100/24"),
        ("fd01::100/64", "is not in any network of v0 on this machine (fd00::/64)"),
    ],
)
def test_a_vip_of_another_network_is_reported(address: str, words: str, tmp_path: Path) -> None:
    """With a typing error the VIP would be added, but no client could reach it."""
    assert words in said(tmp_path, address=address)


def test_an_alternative_interface_name_is_accepted(tmp_path: Path) -> None:
    """The kernel and the guardian find the interface by it."""
    ip("link property add dev v0 altname public0")
    assert said(tmp_path, interface="public0") == ""
    assert "no interface missing0" in said(tmp_path, interface="missing0")


@pytest.mark.needs("sysctls")
def test_ipv6_that_is_switched_off_is_reported(tmp_path: Path) -> None:
    """An IPv6 VIP could not be added. IPv4 is not affected."""
    Path("/proc/sys/net/ipv6/conf/v0/disable_ipv6").write_text("1", encoding="ascii")
    assert "net.ipv6.conf.v0.disable_ipv6" in said(tmp_path, address="fd00::100/64")
    assert said(tmp_path) == ""


def test_an_mtu_that_is_too_small_for_ipv6_is_reported(tmp_path: Path) -> None:
    """For example that of a tunnel: the kernel removes IPv6 without a message."""
    ip("link set v0 mtu 1200")
    assert "its MTU is 1200, and IPv6 needs 1280" in said(tmp_path, address="fd00::100/64")


def test_the_address_of_the_router_is_reported(tmp_path: Path) -> None:
    """The router answers for this address, so every node would wait forever."""
    ip("route add default via 10.0.0.1")
    ip("route add 2001:db8::/32 via fd00::1")
    words = "is the gateway of a route of this machine"
    assert f"10.0.0.1 {words}" in said(tmp_path, address="10.0.0.1/24")
    assert f"fd00::1 {words}" in said(tmp_path, address="fd00::1/64")
    assert said(tmp_path) == ""


def test_an_address_added_by_another_program_is_reported(tmp_path: Path) -> None:
    """It may be the machine's own. An address of a running daemon has a lifetime."""
    ip("address add 10.0.0.100/24 dev v0 valid_lft 30 preferred_lft 30")
    assert said(tmp_path) == ""
    ip("address change 10.0.0.100/24 dev v0 valid_lft forever preferred_lft forever")
    assert "10.0.0.100 is already on this machine, and quorumdog did not add it" in said(tmp_path)


def test_a_port_of_a_bridge_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The bridge takes all frames that arrive there."""
    (tmp_path / "br0" / "bridge").mkdir(parents=True)
    (tmp_path / "v0").mkdir()
    (tmp_path / "v0" / "upper_br0").symlink_to("../br0")
    monkeypatch.setattr("watchdog.config.local.network.LINKS", tmp_path)
    assert 'write interface = "br0"' in said(tmp_path)
