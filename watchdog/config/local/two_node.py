"""Checks a two-node mode against this machine's interfaces and resource agents."""

import fcntl
import ipaddress
import socket
import struct
from collections.abc import Iterator, Sequence
from typing import Final

from watchdog.config import two_node
from watchdog.config.errors import OptionProblem
from watchdog.config.local.addresses import InterfaceAddress, broadcasts
from watchdog.config.schema import Config
from watchdog.config.services.local import service_plan
from watchdog.system.netlink import IFF_WITHOUT_NEIGHBOURS

_SIOCGIFFLAGS: Final = 0x8913
_IFREQ: Final = struct.Struct("@16sH22x")


def mode_errors(config: Config, node: str) -> Iterator[OptionProblem]:
    """Yield what would make the takeover test of the configured mode unsafe on `node`."""
    mode = two_node.mode_of(config.cluster)
    interfaces = sorted({vip.interface_on(node) for vip in config.vip.values()})
    if mode in two_node.AUTOMATIC and all(map(_lacks_neighbours, interfaces)):
        yield two_node.no_probed_vip(mode, f"there is no ARP on {', '.join(interfaces)}")
    for name, service in config.service.items() if mode == "gateway" else ():
        if service_plan(name, service).where == "promoted":  # only the agent's meta-data shows it
            yield two_node.not_stateless(f"the promotable [service.{name}]")


def _lacks_neighbours(interface: str) -> bool:
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            answer = fcntl.ioctl(sock, _SIOCGIFFLAGS, _IFREQ.pack(interface.encode(), 0))
    except OSError:
        return False  # a missing interface has its own warning
    return bool(_IFREQ.unpack(answer)[1] & IFF_WITHOUT_NEIGHBOURS)


def _reserves_first_address(network: ipaddress.IPv4Network | ipaddress.IPv6Network) -> bool:
    """In a /31 or /32 a host has the first address, and in IPv6 the routers answer for it."""
    return network.version == 4 and network.num_addresses > 2


def gateway_problems(
    config: Config, node: str, held: Sequence[InterfaceAddress]
) -> Iterator[OptionProblem]:
    """Yield a warning for each gateway that is not a neighbour on the interface of a VIP."""
    if two_node.mode_of(config.cluster) != "gateway":
        return
    vips = {vip.address.partition("/")[0] for vip in config.vip.values()}
    own = [at for at in held if at.address not in vips and not at.network.is_loopback]
    names = {vip.interface_on(node) for vip in config.vip.values()}
    numbers = {number for number, name in socket.if_nameindex() if name in names}
    networks = {at.network for at in own if at.interface in numbers}
    networks |= {ipaddress.ip_interface(vip.address).network for vip in config.vip.values()}
    listed = ", ".join(sorted(str(network) for network in networks if not network.is_link_local))
    for gateway in two_node.gateways_of(config.cluster):
        if any(at.address == gateway for at in own):
            what = "is an address of this machine"
        elif gateway in broadcasts(own):
            what = "is a broadcast address"
        elif any(gateway == str(net[0]) for net in networks if _reserves_first_address(net)):
            what = "is the address of the network itself"
        elif not any(ipaddress.ip_address(gateway) in network for network in networks):
            what = f"is not directly attached to the interface of a VIP ({listed})"
        else:
            continue
        yield OptionProblem(
            two_node.GATEWAY,
            f"the gateway {gateway} {what}",
            "it cannot show that this node is connected to the network of the VIPs",
            two_node.GATEWAY_CHOICE,
        )
