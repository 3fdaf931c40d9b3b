"""Finds second addresses of nodes that would not give a redundant link, or would hide a fault."""

from collections.abc import Iterator, Mapping

from watchdog.config.checks.schema import CheckConfig
from watchdog.config.errors import OptionProblem
from watchdog.config.schema import Config, NodeConfig


def ports_notice(config: Config, name: str) -> OptionProblem | None:
    """Return what the firewall of the node `name` must allow for its second link, if it has one."""
    address = config.nodes[name].second_address
    if address is None:
        return None
    others = [node.second_address for key, node in config.nodes.items() if key != name]
    sources = ", ".join(one for one in others if one and (":" in one) == (":" in address))
    what = f"second link: open port {config.cluster.port} (TCP and UDP) of {address} for {sources}"
    return OptionProblem(("nodes", name, "second_address"), what) if sources else None


def link_warnings(
    nodes: Mapping[str, NodeConfig], checks: Mapping[str, CheckConfig], *, has_gateway: bool
) -> Iterator[OptionProblem]:
    seconds = {name: node.second_address for name, node in nodes.items() if node.second_address}
    paired = []
    for name, address in seconds.items():
        is_ipv6 = ":" in address
        if sum((":" in other) == is_ipv6 for other in seconds.values()) > 1:
            paired.append(name)
            continue
        yield OptionProblem(
            ("nodes", name, "second_address"),
            f"`{name}` is the only node with a second IPv{6 if is_ipv6 else 4} address",
            "a second link connects the second addresses of two nodes, so this one is not used",
            "give the node at the other end a `second_address` of the same family",
        )
    has_ping = any(probe.kind == "ping" for check in checks.values() for probe in check.probes)
    if paired and not (has_ping or has_gateway):
        yield OptionProblem(
            ("nodes", paired[0], "second_address"),
            "there is a second link, but no ping check",
            "a coordinator that loses the clients' network but not its carrier renews its lease "
            "over the other link, and keeps the VIP",
            'add [check.gateway] with ping = "ADDRESS", a router in the clients\' network',
        )
