"""Validates `two_node` and `gateway`, and describes what each mode guarantees.

A mode has no effect while the cluster has more than two nodes. Its requirements are checked anyway,
because removing the third node activates it without a reload. `local/network.py` has the rules that
depend on the machine.
"""

import ipaddress
from collections.abc import Iterator, Mapping
from typing import Final

from watchdog.config.check_schema import CheckConfig
from watchdog.config.derived import timing_of
from watchdog.config.errors import OptionProblem
from watchdog.config.partial import PartialConfig
from watchdog.config.schema import ClusterConfig, NodeConfig, plain_values
from watchdog.config.service_rules import is_on_shared_storage
from watchdog.config.timing import in_ms
from watchdog.plan.model import NodePlan

MODE: Final = ("cluster", "two_node")
GATEWAY: Final = ("cluster", "gateway")
GATEWAYS_MAX: Final = 4
GATEWAY_SOFT_MIN_MS: Final = 800
"""The shortest lease that `two_node = "gateway"` accepts.

A shorter one needs more probes than the ICMP and ARP rate limits of routers allow.
"""
AUTOMATIC: Final = ("fence", "gateway")
STOPS_A_FENCE: Final = ("veto", "release", "elsewhere")
"""The values of `on_fail` with which a failed check keeps the standby from fencing."""
FENCES_WRONGLY: Final = (
    "a standby that loses its network, but not its carrier or the fence device, would power the "
    "healthy coordinator off"
)
CHOICE: Final = (
    'set two_node in [cluster] to what the standby does when the coordinator falls silent: "manual"'
    ' (waits for you), "fence" (powers it off) or "gateway" (takes over if a router answers; for'
    " stateless services only)"
)
_RISKS: Final = {
    "manual": (
        "there are never two holders, but a silent failure of the coordinator needs an operator",
        "the standby waits until you confirm that its peer is off, and relies on your word",
    ),
    "fence": (
        "there are never two holders, provided that the fence agent really cuts the power",
        "if the fence device does not answer, the standby waits for an operator",
    ),
    "gateway": (
        "both nodes hold the VIPs if both reach the gateway, but cannot see each other even by ARP",
        (
            "each then runs its hooks and services with its own QUORUMDOG_EPOCH, so only a "
            "resource that rejects the lower epoch is protected"
        ),
    ),
}
GATEWAY_CHOICE: Final = (
    "use a router's own address, never one that routers share by VRRP, HSRP or anycast: that "
    "answers on both sides of a split network"
)
_EPOCH_RISK: Final = "QUORUMDOG_EPOCH is certain to rise in a takeover only if the clocks agree"


def mode_of(cluster: ClusterConfig) -> str:
    """Return the configured mode; "" for `off`."""
    mode: str = plain_values(NodePlan, cluster)["two_node"]
    return "" if mode == "off" else mode


def gateways_of(cluster: ClusterConfig) -> tuple[str, ...]:
    return tuple(plain_values(NodePlan, cluster)["gateway"])


def active_mode(cluster: ClusterConfig, nodes: Mapping[str, NodeConfig]) -> str:
    """Return the `two_node` mode in effect; "" if it is off, or there are not exactly two nodes."""
    return mode_of(cluster) if len(nodes) == 2 else ""


def errors(partial: PartialConfig) -> Iterator[OptionProblem]:
    cluster = partial.cluster
    assert cluster is not None
    mode = mode_of(cluster)
    yield from _gateway_addresses(cluster, partial)
    if active_mode(cluster, partial.nodes) and partial.nodes_are_valid:
        yield from _unequal_votes(cluster, partial.nodes)
    has_invalid_vip = any(problem.path[:1] == ("vip",) for problem in partial.errors)
    routed = {external.address for external in partial.external.values()}
    announced = {vip.ip for vip in partial.vip.values()} - routed
    if mode == "gateway" and routed:
        yield OptionProblem(
            MODE,
            f'two_node = "gateway" cannot be used with [external.{next(iter(partial.external))}]',
            "this mode detects the other holder by ARP, which does not apply to such an address",
            'write two_node = "manual", or remove two_node and add a witness',
        )
    elif mode in AUTOMATIC and not announced and not has_invalid_vip:
        what = "an external address does not" if routed else "there is no [vip.NAME]"
        yield no_probed_vip(mode, what)
    if mode == "fence" and cluster.fence is None:
        yield OptionProblem(
            MODE,
            'two_node = "fence" needs a fence agent',
            "the standby must power its peer off before it takes over",
            'add for example fence = ["/usr/sbin/fence_ipmilan"] and `fence_params` to [cluster], '
            'or write two_node = "manual"',
        )
    if mode == "fence":
        yield from _short_fence_delay(cluster, partial.check)
    if mode == "gateway":
        yield from _gateway_mode(cluster, partial)


def _network_loss_ms(checks: Mapping[str, CheckConfig]) -> int | None:
    """Return how long a standby needs to notice that it has no network; None if it never does."""
    timings = [
        (probe.timing(), probe.timing_options.start_delay)
        for check in checks.values()
        if check.options.when == "always" and check.failure_action()[0] in STOPS_A_FENCE
        for probe in check.probes
        if probe.kind == "ping"
    ]
    return min(
        (start + one.fails * one.every + one.timeout for one, start in timings), default=None
    )


def _short_fence_delay(
    cluster: ClusterConfig, checks: Mapping[str, CheckConfig]
) -> Iterator[OptionProblem]:
    loss_ms = _network_loss_ms(checks)
    if loss_ms is not None and plain_values(NodePlan, cluster)["fence_delay_ms"] <= loss_ms:
        yield OptionProblem(
            ("cluster", "fence_delay"),
            f"`fence_delay` must be longer than the {loss_ms} ms that the ping check needs to fail",
            FENCES_WRONGLY,
            f'write fence_delay = "{loss_ms // 1000 + 2}s", or lower `every`, `fails` or '
            "`start_delay` of the check",
        )


def no_probed_vip(mode: str, what: str) -> OptionProblem:
    return OptionProblem(
        MODE,
        f'two_node = "{mode}" needs a VIP that answers ARP or neighbour solicitation, but {what}',
        "that answer tells the standby that a coordinator behind a firewall is still alive",
        'add a VIP on an Ethernet interface, or write two_node = "manual"',
    )


def not_stateless(what: str) -> OptionProblem:
    return OptionProblem(
        MODE,
        f'two_node = "gateway" cannot be used with {what}',
        "this mode can leave both nodes active, and two writers lose or destroy data",
        'write two_node = "fence" or "manual", or remove two_node and add a witness',
    )


def _gateway_mode(cluster: ClusterConfig, partial: PartialConfig) -> Iterator[OptionProblem]:
    if not gateways_of(cluster):
        yield OptionProblem(
            MODE,
            'two_node = "gateway" needs `gateway`',
            "its answers tell a node whether it or its peer has lost the network",
            f'add for example gateway = ["10.0.0.1"] to [cluster]; {GATEWAY_CHOICE}',
        )
    if len(gateways_of(cluster)) > GATEWAYS_MAX:
        what = f"`cluster.gateway` may have at most {GATEWAYS_MAX} addresses"
        yield OptionProblem(GATEWAY, what, "", "keep those on one switch")
    if partial.hooks is not None and partial.timing is not None:
        soft_ms = in_ms(timing_of(cluster, partial.hooks, partial.timing))["soft"]
        if soft_ms < GATEWAY_SOFT_MIN_MS:
            yield OptionProblem(
                MODE,
                f'two_node = "gateway" needs a lease of {GATEWAY_SOFT_MIN_MS} ms, not {soft_ms} ms',
                "the gateway would have to be probed more often than routers answer",
                'write timing = "default" or a slower profile, without `soft` in [timing]',
            )
    if partial.postgresql is not None:
        yield not_stateless("[postgresql]")
    for name, service in partial.service.items():
        if service.where == "promoted":
            yield not_stateless(f"the promotable [service.{name}]")
        elif is_on_shared_storage(service):
            yield not_stateless(f"[service.{name}], which uses shared storage")


def _gateway_addresses(cluster: ClusterConfig, partial: PartialConfig) -> Iterator[OptionProblem]:
    owners = {vip.ip: f"the VIP `{n}`" for n, vip in partial.vip.items()}
    for name, node in partial.nodes.items():
        for own in filter(None, (node.address, node.second_address)):
            owners[own] = f"an address of `{name}`"
    for gateway in gateways_of(cluster):
        address = ipaddress.ip_address(gateway)
        what = owners.get(gateway, "")
        if address.is_loopback or address.is_unspecified:
            what = "a loopback address" if address.is_loopback else "not the address of a host"
        if what:
            yield OptionProblem(
                GATEWAY,
                f"the gateway {gateway} is {what}",
                "only a third device can show that a node is still connected to the network",
                GATEWAY_CHOICE,
            )


def _unequal_votes(
    cluster: ClusterConfig, nodes: Mapping[str, NodeConfig]
) -> Iterator[OptionProblem]:
    why = "the deciding vote follows the coordinator, so neither node may outweigh the other"
    if cluster.tie_breaker is not None:
        yield OptionProblem(
            ("cluster", "tie_breaker"),
            "`two_node` and `tie_breaker` cannot be combined",
            why,
            "remove tie_breaker; in a running cluster, run `quorumdog node tie-breaker --off` "
            "first",
        )
    heavy = max(nodes, key=lambda name: nodes[name].weight)
    if any(node.weight != nodes[heavy].weight for node in nodes.values()):
        yield OptionProblem(
            ("nodes", heavy, "weight"),
            "`two_node` needs two nodes of equal weight",
            why,
            "remove `weight`; in an existing cluster, then run `quorumdog accept` and restart the "
            "daemon on both nodes",
        )
    for name in (name for name, node in nodes.items() if node.is_witness):
        yield OptionProblem(
            ("nodes", name, "role"),
            f"`two_node` needs two nodes that can lead, but `{name}` is a witness",
            "",
            "remove its `role`, or remove two_node",
        )


def warnings(cluster: ClusterConfig, checks: Mapping[str, CheckConfig]) -> Iterator[OptionProblem]:
    if mode_of(cluster) == "fence" and _network_loss_ms(checks) is None:
        yield OptionProblem(
            MODE,
            'two_node = "fence" needs a ping check, with the default `when` and `on_fail`',
            FENCES_WRONGLY,
            'add [check.gateway] with ping = "ADDRESS", a router in the clients\' network',
        )
    if gateways_of(cluster) and mode_of(cluster) != "gateway":
        what = '`cluster.gateway` has no effect without two_node = "gateway"'
        hint = "remove it; to give up the VIPs when a router is unreachable, use a `ping` check"
        yield OptionProblem(GATEWAY, what, "", hint)


def notices(cluster: ClusterConfig, partial: PartialConfig) -> Iterator[OptionProblem]:
    mode = active_mode(cluster, partial.nodes)
    kinds = {probe.kind for check in partial.check.values() for probe in check.probes}
    if mode == "fence" and "ping" not in kinds:
        yield OptionProblem(
            MODE,
            "there is no ping check, so a standby that is cut off may fence a healthy coordinator",
            "that happens if it keeps its carrier, and reaches the fence device by another network",
            'add [check.gateway] with ping = "ADDRESS", a router in the clients\' network',
        )
    if mode:
        guarantee, risk = _RISKS[mode]
        hint = "a witness gives automatic failover without these risks: see docs/two-node.md"
        if mode == "gateway":
            hint = f"{GATEWAY_CHOICE}, as do gateways on different switches. {hint.capitalize()}"
        yield OptionProblem(
            MODE,
            f'with two_node = "{mode}", {guarantee}',
            f"{risk}. {_EPOCH_RISK}",
            hint,
        )
    elif mode_of(cluster):
        yield OptionProblem(
            MODE,
            "`two_node` is dormant, because the cluster does not have exactly two nodes",
            "a majority decides; the mode takes effect whenever exactly two nodes vote",
        )
