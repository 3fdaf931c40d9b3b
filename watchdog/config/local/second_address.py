"""Checks this node's second address against the machine's interfaces. All results are warnings."""

import ipaddress
from collections.abc import Iterator, Sequence

from watchdog.config.errors import OptionProblem
from watchdog.config.local.addresses import InterfaceAddress
from watchdog.config.schema import NodeConfig


def second_address_problems(
    name: str, node: NodeConfig, held: Sequence[InterfaceAddress]
) -> Iterator[OptionProblem]:
    address, path = node.second_address, ("nodes", name, "second_address")
    if address is None or ipaddress.ip_address(address).is_loopback:
        return
    by_address = {one.address: one for one in held}
    first, second = by_address.get(node.address), by_address.get(address)
    if second is None:
        yield OptionProblem(
            path,
            f"`{name}` has the second address {address}, which this machine does not have now",
            "the second link is down until the address is assigned",
            "assign it to an interface, or correct it; `ip -br address` lists the addresses",
        )
    elif first is not None and first.interface == second.interface:
        yield OptionProblem(
            path,
            f"{address} and {node.address} are on the same interface",
            "both links would fail together",
            "use an address of another interface",
        )
    elif first is not None and first.network.overlaps(second.network):
        yield OptionProblem(
            path,
            f"{address} and {node.address} are in the same subnet, {first.network}",
            "the kernel would route both links through one interface, and rp_filter may drop "
            "their packets",
            "give the second link its own subnet",
        )
