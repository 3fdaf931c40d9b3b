"""Limits the number of VIPs, routes and interfaces, and validates the external addresses.

The timing value `drop` is the time reserved for removing the VIPs after a lease is lost
(docs/internals/election.md, I2). More VIPs take longer, so a configuration with too many is
refused. `drop` is not raised automatically, because a reload may add VIPs but cannot change the
timing.

`[external.NAME]` declares an address that a provider routes to the coordinator. A table with an
`interface` also declares a VIP of the same name, so all rules for VIPs apply to it. Whether the
provider works is tested only by `quorumdog check`, because an outage of its API must not keep the
daemon from starting.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from watchdog.config.errors import OptionProblem
from watchdog.config.options import did_you_mean
from watchdog.config.partial import PartialConfig
from watchdog.config.schema import Config, ExternalConfig, NodeConfig, VipConfig
from watchdog.plan.model import ROUTES_MAX, VIPS_MAX, ExternalPlan, RoutePlan
from watchdog.providers.catalog import SHIPPED, conflicts

VIPS_PER_MS: Final = 3
"""How many VIPs are allowed for each ms of `drop`, the time reserved for removing them.

The removal itself takes about a fifth of that time, but may have to wait for a renewal of the VIPs.
"""
ALWAYS_ALLOWED: Final = 16
"""This many VIPs are allowed with any timing, because versions up to 0.2.0 allowed them."""
INTERFACES_MAX: Final = 64
"""The largest number of interfaces that may have VIPs.

The daemon keeps two sockets open for each, and a netfilter chain has at most 255 devices.
"""


def vips_max(drop_ms: int) -> int:
    return min(VIPS_MAX, max(ALWAYS_ALLOWED, VIPS_PER_MS * drop_ms))


def count_errors(count: int, drop_ms: int) -> Iterator[OptionProblem]:
    if count > vips_max(drop_ms):
        yield OptionProblem(
            ("vip",),
            f"there are {count} VIPs, but this timing allows {vips_max(drop_ms)}",
            f"removing them may take longer than the {drop_ms} ms that the lease reserves for it",
            f'write drop = "{-(-count // VIPS_PER_MS)}ms" in [timing], or choose a slower timing',
        )


def route_count_errors(
    routes: Iterable[RoutePlan], vip_count: int, drop_ms: int
) -> Iterator[OptionProblem]:
    """Report if the VIPs have more routes than are supported, or can be removed within `drop_ms`.

    Each next hop counts like a VIP, because it takes as long to renew and to remove.
    """
    count = sum(len(route.hops) or 1 for route in routes)
    if count > ROUTES_MAX:
        what = f"the VIPs have {count} routes, but at most {ROUTES_MAX} are supported"
        yield OptionProblem(("vip",), what, hint="combine them, or use a routing daemon")
    elif count and count + vip_count > (most := max(ALWAYS_ALLOWED, VIPS_PER_MS * drop_ms)):
        yield OptionProblem(
            ("vip",),
            f"there are {count + vip_count} VIPs and routes, but this timing allows {most}",
            f"removing them may take longer than the {drop_ms} ms that the lease reserves for it",
            f'write drop = "{-(-(count + vip_count) // VIPS_PER_MS)}ms" in [timing], and restart',
        )


def interface_errors(
    nodes: Mapping[str, NodeConfig], vips: Mapping[str, VipConfig]
) -> Iterator[OptionProblem]:
    most = max(
        (len({vip.interface_on(node) for vip in vips.values()}) for node in nodes), default=0
    )
    if most > INTERFACES_MAX:
        yield OptionProblem(
            ("vip",),
            f"the VIPs are on {most} interfaces, but at most {INTERFACES_MAX} are supported",
            hint="move some of them to a second cluster (`quorumdog init --name NAME`)",
        )


# --- external addresses


def external_plans(config: Config | PartialConfig, node: str) -> list[ExternalPlan]:
    """Return the settings of each `[external.NAME]` table, with the per-node values of `node`."""
    interfaces = {x.ip: x.interface_on(node) for x in config.vip.values()}
    return [
        ExternalPlan(
            name=name,
            address=table.address,
            provider=table.provider,
            interface=interfaces.get(table.address, ""),
            credentials=table.credentials or "",
            params={
                key: value if isinstance(value, str) else value[node]
                for key, value in table.params.items()
                if isinstance(value, str) or node in value
            },
            user=table.user or "",
            every_ms=table.every,
            timeout_ms=table.timeout,
        )
        for name, table in config.external.items()
    ]


def external_errors(partial: PartialConfig) -> Iterator[OptionProblem]:
    found = [*_duplicates(partial)]
    for name, table in partial.external.items() if partial.nodes_are_valid else ():
        found += _params(name, table, partial.nodes)
    yield from found
    # A table that has an error is not examined further, which would only add its consequences.
    invalid = {one.path[:2] for one in (*found, *partial.errors)}
    yield from dict.fromkeys(
        OptionProblem(("external", plan.name), f"[external.{plan.name}]: {what}", "", hint)
        for node in _leading(partial.nodes)
        for plan in external_plans(partial, node)
        if plan.provider[0] in SHIPPED and ("external", plan.name) not in invalid
        for what, hint in SHIPPED[plan.provider[0]].problems(plan)
    )
    plans = [external_plans(partial, node) for node in _leading(partial.nodes)]
    for name, what, hint in dict.fromkeys(conflicts(plans)):
        if ("external", name) not in invalid:
            yield OptionProblem(("external", name), f"[external.{name}]: {what}", "", hint)


def _leading(nodes: Mapping[str, NodeConfig]) -> list[str]:
    return [name for name, node in nodes.items() if not node.is_witness]


def _duplicates(partial: PartialConfig) -> Iterator[OptionProblem]:
    """Report `[external.NAME]` tables with the same address, provider and parameters.

    The address alone may repeat, for example once for each route table.
    """
    seen: dict[str, str] = {}
    for name, table in partial.external.items():
        first = seen.setdefault(repr((table.address, table.provider, table.params)), name)
        if first != name:
            what = f"[external.{name}] repeats [external.{first}]"
            yield OptionProblem(("external", name), what, "", "remove one of them")


def _params(
    name: str, table: ExternalConfig, nodes: Mapping[str, NodeConfig]
) -> Iterator[OptionProblem]:
    shipped = SHIPPED.get(table.provider[0])
    for key, value in table.params.items():
        path = ("external", name, "params", key)
        if shipped and key not in shipped.params:
            what = f"the provider {table.provider[0]} has no parameter `{key}`"
            hint = did_you_mean(key, shipped.params) or f"choose from: {', '.join(shipped.params)}"
            yield OptionProblem(path, what, "", hint)
        elif isinstance(value, str):
            continue
        elif unknown := next((node for node in value if node not in nodes), None):
            what = f"`{key}` of [external.{name}] refers to an unknown node: {unknown!r}"
            hint = did_you_mean(unknown, nodes) or f"choose from: {', '.join(nodes)}"
            yield OptionProblem(path, what, "", hint)
        elif missing := [node for node in _leading(nodes) if node not in value]:
            yield OptionProblem(
                path,
                f"`{key}` of [external.{name}] has no value for {', '.join(missing)}",
                "such a node could not claim the address when it is elected",
                f'add {missing[0]} = "..." to it',
            )


def external_warnings(partial: PartialConfig) -> Iterator[OptionProblem]:
    """Warn about each external address whose clients a former coordinator could keep serving.

    That is possible if losing the lease neither removes a VIP nor stops the server.
    """
    if (
        (partial.postgresql and partial.postgresql.failover == "auto")
        or any(service.where != "everywhere" for service in partial.service.values())
        or (partial.hooks and partial.hooks.de_escalation)
    ):
        return
    untranslated = "or add `interface` if the provider delivers packets untranslated; "
    gated = {vip.ip for vip in partial.vip.values()}
    for name, table in partial.external.items():
        if table.address not in gated and not table.stateless:
            yield OptionProblem(
                ("external", name),
                f"nothing stops a former coordinator from answering clients of {table.address}",
                "their packets arrive at the node's own address, which stays up without a lease",
                "run the server as a [service.NAME]; "
                f"{'' if table.provider[0] in SHIPPED else untranslated}"
                "or add stateless = true if two nodes may answer at once",
            )
