"""Finds the addresses of this machine, and from them the name of the local node.

Addresses are read with rtnetlink (RTM_GETADDR, see rtnetlink(7)). A test with bind is not enough:
with `ip_nonlocal_bind`, which services behind a VIP often need, every bind succeeds.
"""

import fcntl
import ipaddress
import socket
import struct
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from watchdog.config.errors import OptionProblem
from watchdog.config.options import did_you_mean
from watchdog.config.schema import NodeConfig
from watchdog.system import netlink
from watchdog.system.netlink import (
    ADDRESS,
    IFA_ADDRESS,
    IFA_LOCAL,
    IP_SIZES,
    NLM_F_DUMP,
    RTM_GETADDR,
    attributes,
    messages,
    request,
)

_IFA_F_PERMANENT: Final = 0x80
_SIOCGIFFLAGS: Final = 0x8913
_IFREQ: Final = struct.Struct("16sH22x")
_DUMPS_MAX: Final = 5
_READS_MAX: Final = 1024
_TIMEOUT_S: Final = 2.0


class InterfaceAddress(NamedTuple):
    interface: int
    address: str
    prefix: int
    is_permanent: bool
    """True if the address has no lifetime. VIPs that quorumdog adds always have one."""
    peer: str
    """The other end of a point-to-point link; otherwise equal to `address`."""

    @property
    def network(self) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
        return ipaddress.ip_interface(f"{self.peer}/{self.prefix}").network


def machine_addresses() -> frozenset[str]:
    """Return all IP addresses of this network namespace. Raises OSError if netlink fails."""
    return frozenset(text for held in interface_addresses() for text in (held.address, held.peer))


def interface_addresses() -> list[InterfaceAddress]:
    """A change during a dump can hide an address that stays, so such a dump is repeated.

    If the changes never pause, the dumps are merged: the daemon must start on such a host too.
    """
    seen: dict[InterfaceAddress, None] = {}
    for _ in range(_DUMPS_MAX):
        found, is_torn = _dump()
        if not is_torn:
            return found
        seen |= dict.fromkeys(found)
    return [*seen]


def _dump() -> tuple[list[InterfaceAddress], bool]:
    found: list[InterfaceAddress] = []
    is_torn = False
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.settimeout(_TIMEOUT_S)
        kernel.send(request(RTM_GETADDR, NLM_F_DUMP, 1, bytes(ADDRESS.size)))
        for _ in range(_READS_MAX):
            datagram = kernel.recv(1 << 16)
            is_torn |= any(x.flags & netlink.NLM_F_DUMP_INTR for x in messages(datagram))
            if _read_dump(datagram, found):
                return found, is_torn
    raise OSError("the kernel's list of addresses does not end")


def _read_dump(datagram: bytes, found: list[InterfaceAddress]) -> bool:
    """Add the addresses in one netlink datagram to `found`; return True at the end of the dump."""
    for message in messages(datagram):
        match message.kind:
            case netlink.NLMSG_DONE:
                return netlink.ends_dump(message)
            case netlink.NLMSG_ERROR:
                raise OSError("the kernel refused to list its addresses")
            case netlink.RTM_NEWADDR:
                found += _address(message.body)
            case _:
                pass
    return False


def _address(body: bytes) -> Iterator[InterfaceAddress]:
    _, prefix, flags, _, interface = ADDRESS.unpack_from(body)
    values = {
        kind: ipaddress.ip_address(value).compressed
        for kind, value in attributes(body[ADDRESS.size :])
        if kind in {IFA_ADDRESS, IFA_LOCAL} and len(value) in IP_SIZES.values()
    }
    if values:
        address = values.get(IFA_LOCAL) or values[IFA_ADDRESS]
        peer = values.get(IFA_ADDRESS) or address
        yield InterfaceAddress(interface, address, prefix, bool(flags & _IFA_F_PERMANENT), peer)


def interface_flags(interface: str) -> int | None:
    """Return the IFF_* flags of a network interface (netdevice(7)); None if it does not exist."""
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            answer = fcntl.ioctl(sock, _SIOCGIFFLAGS, _IFREQ.pack(interface.encode(), 0))
    except OSError:
        return None
    return int(_IFREQ.unpack(answer)[1])


def broadcasts(held: Iterable[InterfaceAddress]) -> dict[str, str]:
    """Map each broadcast address in `held` to its network. IPv6, /31 and /32 have none."""
    networks = [at.network for at in held if at.network.version == 4]
    return {str(one.broadcast_address): str(one) for one in networks if one.num_addresses > 2}


def is_local(address: str, machine: Iterable[str]) -> bool:
    """Return True if packets to `address` stay on this machine; all of 127.0.0.0/8 do."""
    if ipaddress.ip_address(address).is_loopback:
        return any(ipaddress.ip_address(own).is_loopback for own in machine)
    return address in machine


def is_behind_nat(
    nodes: Mapping[str, NodeConfig], machine: frozenset[str], listen: str | None
) -> bool:
    """Return whether this machine appears to be behind 1:1 NAT.

    NAT is assumed if no configured node has one of the local addresses (`machine`), and the option
    `listen` is set to a local address or a wildcard.
    """
    if listen is None or any(is_local(node.address, machine) for node in nodes.values()):
        return False
    return ipaddress.ip_address(listen).is_unspecified or is_local(listen, machine)


def nat_notice(name: str, address: str) -> OptionProblem:
    return OptionProblem(
        ("nodes", name, "address"),
        f"this machine does not have {address}, so `{name}` is assumed to be behind 1:1 NAT",
        f"the cluster port of {address} must be forwarded to it (TCP and UDP), and its own "
        "connections must come from that address",
    )


def find_node(
    nodes: Mapping[str, NodeConfig],
    wanted: str | None,
    machine: frozenset[str],
    listen: str | None = None,
) -> tuple[str | None, OptionProblem | None]:
    """Determine which of the configured `nodes` this machine is.

    `wanted` is the name given with --node. Without it, the node is found by the local addresses in
    `machine`. Return the name and an optional warning, or None and an error.
    """
    if wanted is not None:
        is_translated = wanted in nodes and is_behind_nat(nodes, machine, listen)
        return (wanted, None) if is_translated else _named(nodes, wanted, machine)
    here = [name for name, node in nodes.items() if _is_this_machine(node, machine)]
    if len(here) == 1:
        return here[0], None
    listed = ", ".join(f"{name} {node.address}" for name, node in nodes.items())
    if here:
        return None, OptionProblem(
            ("nodes",),
            f"several nodes have addresses of this machine: {', '.join(here)}",
            "the local node is identified by its address",
            f"specify which one this is: --node {here[0]}",
        )
    have = ", ".join(sorted(a for a in machine if not ipaddress.ip_address(a).is_link_local))
    return None, OptionProblem(
        ("nodes",),
        f"no node has an address of this machine ({listed}; this machine has {have})",
        "the local node is identified by its address",
        "correct the address, bring the interface up, or specify this node: --node NAME "
        "(behind NAT, also set `listen` in [cluster])",
    )


def _is_this_machine(node: NodeConfig, machine: frozenset[str]) -> bool:
    """Return whether `machine`, the local addresses, has the first or second address of `node`.

    Either is enough: some network managers remove an address when its carrier is lost.
    """
    return is_local(node.address, machine) or node.second_address in machine


def _named(
    nodes: Mapping[str, NodeConfig], wanted: str, machine: frozenset[str]
) -> tuple[str | None, OptionProblem | None]:
    if wanted not in nodes:
        hint = did_you_mean(wanted, nodes) or f"choose from: {', '.join(nodes)}"
        return None, OptionProblem(("nodes",), f"there is no node `{wanted}` (--node)", "", hint)
    address = nodes[wanted].address
    if _is_this_machine(nodes[wanted], machine):
        return wanted, None
    return wanted, OptionProblem(
        ("nodes", wanted, "address"),
        f"`{wanted}` has the address {address}, which this machine does not have now",
        "the node stays in IN_NW_TROUBLE until the address is assigned",
        "if it is behind 1:1 NAT, set `listen` in [cluster] to its private address or 0.0.0.0",
    )
