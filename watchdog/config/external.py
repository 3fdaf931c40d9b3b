"""Validates `[external.NAME]`: an address that a provider routes to the coordinator.

A table with an `interface` also declares a VIP of the same name, so all rules for VIPs apply to it.
Whether the provider works is tested only by `quorumdog check`, because an outage of its API must
not keep the daemon from starting.
"""

from collections.abc import Iterator, Mapping

from watchdog.config.errors import OptionProblem
from watchdog.config.options import did_you_mean
from watchdog.config.partial import PartialConfig
from watchdog.config.schema import Config, ExternalConfig, NodeConfig
from watchdog.plan.model import ExternalPlan
from watchdog.providers.catalog import SHIPPED, conflicts


def external_plans(config: Config | PartialConfig, node: str) -> list[ExternalPlan]:
    """Return the external addresses as `node` sees them."""
    interfaces = {x.address.partition("/")[0]: x.interface_on(node) for x in config.vip.values()}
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


def errors(partial: PartialConfig) -> Iterator[OptionProblem]:
    found = [*_duplicates(partial)]
    for name, table in partial.external.items() if partial.nodes_are_valid else ():
        found += _params(name, table, partial.nodes)
    yield from found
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
    return [name for name, node in nodes.items() if node.role != "witness"]


def _duplicates(partial: PartialConfig) -> Iterator[OptionProblem]:
    """One address may have several tables, for example one for each route table."""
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


def warnings(partial: PartialConfig) -> Iterator[OptionProblem]:
    """Warn of an address at which a former coordinator would keep answering."""
    if (
        (partial.postgresql and partial.postgresql.failover == "auto")
        or any(service.where != "everywhere" for service in partial.service.values())
        or (partial.hooks and partial.hooks.de_escalation)
    ):
        return
    gated = {vip.address.partition("/")[0] for vip in partial.vip.values()}
    for name, table in partial.external.items():
        if table.address not in gated and not table.stateless:
            yield OptionProblem(
                ("external", name),
                f"nothing stops a former coordinator from answering clients of {table.address}",
                "their packets arrive at the node's own address, which stays up without a lease",
                "run the server as a [service.NAME]; or add `interface` if the provider delivers "
                "packets untranslated; or add stateless = true if two nodes may answer at once",
            )
