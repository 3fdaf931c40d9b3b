"""Checks the configured VIPs against this machine's network interfaces and routes.

The lookup of an interface is the same as when the daemon adds a VIP, so alternative names work too.
All results are warnings, because an interface can be corrected while the daemon runs.
"""

import contextlib
import ipaddress
import socket
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from watchdog.config.errors import OptionProblem
from watchdog.config.local.addresses import InterfaceAddress
from watchdog.config.plan import routes_of, vip_rows
from watchdog.config.schema import Config
from watchdog.guardian.network import routes
from watchdog.guardian.network.link import why_ipv6_is_off
from watchdog.plan.model import VipPlan

LINKS: Final = Path("/sys/class/net")
ROUTES: Final = Path("/proc/thread-self/net")


def interface_problems(
    config: Config, node: str, held: Sequence[InterfaceAddress]
) -> Iterator[OptionProblem]:
    vips = {options.address.partition("/")[0] for options in config.vip.values()}
    routers = gateways()
    for vip, options in config.vip.items():
        name = options.interface_on(node)
        try:
            number = socket.if_nametoindex(name)
        except OSError:
            yield _missing(vip, name, node)
            continue
        name = socket.if_indextoname(number)
        wanted = ipaddress.ip_interface(options.address)
        own = [at for at in held if at.interface == number and at.address not in vips]
        if wanted.version == 6 and (error := why_ipv6_is_off(name)):
            yield _without_ipv6(vip, name, options.address, error)
        yield from _port(vip, name)
        yield from _network(vip, name, wanted, own)
        yield from _static_address(vip, wanted, held)
        if wanted.ip.compressed in routers and not wanted.ip.is_link_local:
            yield _router(vip, wanted.ip.compressed)
    yield from _route_problems(config, node)


def _route_problems(config: Config, node: str) -> Iterator[OptionProblem]:
    vips = tuple(VipPlan(**row) for row in vip_rows(config, node))
    owners = {route: name for name, vip in config.vip.items() for route in vip.routes_on(node)}
    for route, cause, remedy in routes.predict(tuple(routes_of(config, node)), vips):
        yield OptionProblem(
            ("vip", owners[route], "routes"),
            f"the route {route} cannot be added: {cause}",
            f"{node} would hold the VIPs without it",
            remedy,
        )


def gateways(*, is_default: bool = False) -> set[str]:
    """Return the gateways of this machine's routes, or only those of its default routes."""
    found: set[str] = set()
    for file, column, mask in (("route", 2, 7), ("ipv6_route", 4, 1)):
        try:
            lines = (ROUTES / file).read_text(encoding="ascii").splitlines()
        except OSError:
            continue
        rows = [row for row in map(str.split, lines) if len(row) > max(column, mask)]
        words = [row[column] for row in rows if not (is_default and row[mask].strip("0"))]
        for word in words:
            with contextlib.suppress(ValueError):  # the heading of the table
                packed = bytes.fromhex(word)
                # /proc shows IPv4 addresses as numbers in the byte order of this machine.
                is_turned = len(packed) == 4 and sys.byteorder == "little"
                address = ipaddress.ip_address(packed[::-1] if is_turned else packed)
                if not address.is_unspecified:
                    found.add(address.compressed)
    return found


def _router(vip: str, address: str) -> OptionProblem:
    return OptionProblem(
        ("vip", vip, "address"),
        f"{address} is the gateway of a route of this machine",
        "if a router has that address, no node may take it; if not, the coordinator would "
        "send to itself",
        "choose an address that no machine has, or another gateway for the nodes",
    )


def _missing(vip: str, name: str, node: str) -> OptionProblem:
    there = sorted(interface for _, interface in socket.if_nameindex())
    return OptionProblem(
        ("vip", vip, "interface"),
        f"this machine has no interface {name}",
        f"{node} could not hold the VIP when it is elected",
        f"see `ip link`; available: {', '.join(there)}. If the name differs between nodes: "
        f'interface = {{ {node} = "{there[0]}", ... }}',
    )


def _without_ipv6(vip: str, name: str, address: str, error: str) -> OptionProblem:
    return OptionProblem(
        ("vip", vip, "interface"),
        f"{name} has no IPv6: {error}",
        f"{address} cannot be added; this node could hold the other VIPs only",
        f"enable IPv6, also in the boot-time settings, or remove [vip.{vip}]",
    )


def _port(vip: str, name: str) -> Iterator[OptionProblem]:
    for link in (LINKS / name).glob("upper_*"):
        upper = link.name.removeprefix("upper_")
        if any((LINKS / upper / kind).is_dir() for kind in ("bridge", "bonding")):
            yield OptionProblem(
                ("vip", vip, "interface"),
                f"{name} is a port of {upper}",
                f"traffic arriving on {name} goes to {upper}, so the VIP would be unreachable",
                f'write interface = "{upper}"',
            )


def _network(
    vip: str,
    name: str,
    wanted: ipaddress.IPv4Interface | ipaddress.IPv6Interface,
    own: Sequence[InterfaceAddress],
) -> Iterator[OptionProblem]:
    networks = {held.network for held in own if held.network.version == wanted.version}
    networks = {network for network in networks if not network.is_link_local}
    is_alone = wanted.network.num_addresses == 1 or wanted.ip.is_link_local
    if is_alone or not networks or wanted.network in networks:
        return
    path, there = ("vip", vip, "address"), ", ".join(sorted(map(str, networks)))
    around = [network for network in networks if wanted.ip in network]
    if around:
        yield OptionProblem(
            path,
            f"{wanted} has a different prefix length from the network of {name}, {there}",
            "while holding it, this machine would use the VIP as source for part of that network",
            f"write {wanted.ip}/{around[0].prefixlen}",
        )
        return
    yield OptionProblem(
        path,
        f"{wanted} is not in any network of {name} on this machine ({there})",
        "other machines reach it directly only if they have an address in its network",
        "if that is a mistake, correct the address or the "
        "interface; if a router sends its traffic "
        f"to this machine, write {wanted.ip}/{wanted.max_prefixlen}",
    )


def _static_address(
    vip: str,
    wanted: ipaddress.IPv4Interface | ipaddress.IPv6Interface,
    held: Sequence[InterfaceAddress],
) -> Iterator[OptionProblem]:
    if wanted.ip.is_link_local:
        return  # the same link-local address may exist on other interfaces
    for at in held:
        if at.address == wanted.ip.compressed and at.is_permanent:
            yield OptionProblem(
                ("vip", vip, "address"),
                f"{wanted.ip} is already on this machine, and quorumdog did not add it",
                "the daemon removes it when it starts, and whenever it reappears",
                "if it is the machine's own address, choose another VIP; otherwise remove it from "
                "whatever configures it (/etc/network/interfaces, netplan, keepalived)",
            )
