"""Validates the start order of services and the fencing of shared storage, from the file alone."""

import graphlib
from collections.abc import Collection, Iterator, Mapping
from pathlib import PurePosixPath
from typing import Final

from watchdog.config.errors import OptionProblem
from watchdog.config.options import did_you_mean
from watchdog.config.schema import ClusterConfig
from watchdog.config.service_schema import NAME_SIZE_MAX, ServiceConfig
from watchdog.plan.services import LAG_UNITS, ServicePlan

STORAGE_AGENTS: Final = frozenset(
    {"Filesystem", "LVM", "LVM-activate", "Raid1", "ZFS", "crypt", "iscsi", "mdraid"}
)
LOCAL_FILE_SYSTEMS: Final = frozenset({"tmpfs", "ramfs", "none"})
"""File system types that are never on shared storage; `none` is a bind mount."""
INDIRECT_UNITS: Final = (".target", ".timer", ".path", ".socket")
ONLY_FOR: Final = {
    "params": ("ocf", "lsb", "program", "builtin"),
    "unit": ("ocf", "lsb", "program", "builtin"),
    "levels": ("ocf",),
    "promote_timeout": ("ocf", "builtin"),
    "demote_timeout": ("ocf", "builtin"),
    "pid_file": ("ocf", "lsb", "program", "systemd"),
    "status": ("lsb", "program"),
}
"""Maps each service option that is limited to certain kinds of agent to those kinds."""
ONLY_FOR_ENGINES: Final = {
    "hang_timeout": (tuple(LAG_UNITS), "Redis or MariaDB"),
    "synchronous_fallback": (("mariadb",), "MariaDB"),
}


def service_errors(
    services: Mapping[str, ServiceConfig], names: Collection[str]
) -> Iterator[OptionProblem]:
    for name, service in services.items():
        yield from _options(name, service)
        yield from _server_options(name, service)
        yield from _after(name, services, names)
    try:
        graphlib.TopologicalSorter({name: row.after for name, row in services.items()}).prepare()
    except graphlib.CycleError as error:
        circle = error.args[1][::-1]
        yield OptionProblem(
            ("service", circle[0], "after"),
            f"`after` forms a cycle: {' after '.join(circle)}",
            "none of these services could start first",
            "remove one of the names from its `after`",
        )


def postgresql_conflicts(
    data: str, services: Mapping[str, ServiceConfig]
) -> Iterator[OptionProblem]:
    path = PurePosixPath(data)
    units = (
        "postgresql",
        f"postgresql-{path.parent.name}",
        f"postgresql@{path.parent.name}-{path.name}",
    )
    for name, service in services.items():
        _, kind, target = service.agent
        is_unit = (
            kind in ("systemd", "lsb")
            and PurePosixPath(target).name.removesuffix(".service") in units
        )
        mount = service.params.get("directory") if target.endswith("/Filesystem") else None
        if is_unit or PurePosixPath(service.params.get("pgdata", "")) == path:
            yield OptionProblem(
                ("service", name, "agent"),
                f"[service.{name}] runs the server that [postgresql] manages",
                "both would start, stop and promote it",
                f"remove [service.{name}]",
            )
        elif mount and path.is_relative_to(mount):
            yield OptionProblem(
                ("service", name, "params"),
                f"[service.{name}] mounts the data directory of [postgresql]",
                "services start after PostgreSQL, and every node needs its own copy of the data",
                "mount the data directory at boot, or run PostgreSQL as a service instead",
            )


def fence_errors(
    cluster: ClusterConfig, nodes: Collection[str], services: Mapping[str, ServiceConfig]
) -> Iterator[OptionProblem]:
    path = ("cluster", "fence_params")
    if cluster.fence is None and cluster.fence_params is not None:
        hint = 'add for example fence = ["/usr/sbin/fence_ipmilan"] to [cluster]'
        yield OptionProblem(path, "`cluster.fence_params` needs `cluster.fence`", "", hint)
    for node in cluster.fence_params or ():
        if node and node not in nodes:
            hint = did_you_mean(node, nodes) or f"the nodes are: {', '.join(nodes)}"
            yield OptionProblem(
                path, f"`cluster.fence_params` names the unknown node `{node}`", "", hint
            )
    if cluster.fence is not None or cluster.watchdog_device:
        return
    for name in (name for name, service in services.items() if is_on_shared_storage(service)):
        yield OptionProblem(
            ("service", name, "agent"),
            f"[service.{name}] uses shared storage, and the cluster has no fencing",
            "a node that hangs keeps the disk mounted, and two nodes that write destroy the data",
            "set `fence` or `watchdog_device` in [cluster]; "
            "if each node has its own disk, set shared_storage = false in the service",
        )


def is_on_shared_storage(service: ServiceConfig) -> bool:
    """Return the service's `shared_storage` option; if unset, whether its agent attaches a disk."""
    if service.shared_storage is not None:
        return service.shared_storage
    _, kind, target = service.agent
    if service.where == "everywhere" or service.params.get("fstype") in LOCAL_FILE_SYSTEMS:
        return False
    if kind == "systemd":
        return target.endswith(".mount")
    return kind == "ocf" and target.rpartition("/")[2] in STORAGE_AGENTS


def start_order(services: Mapping[str, ServiceConfig]) -> list[str]:
    """Order the services for start-up: by their dependencies, and otherwise as configured."""
    waiting = sorted(
        services, key=lambda n: (services[n].where != "everywhere", not services[n].before_vip)
    )
    order: list[str] = []
    while waiting:
        order.append(next(name for name in waiting if set(services[name].after) <= set(order)))
        waiting.remove(order[-1])
    return order


def _options(name: str, service: ServiceConfig) -> Iterator[OptionProblem]:
    if len(name) > NAME_SIZE_MAX:
        what = f"the name of [service.{name}] has more than {NAME_SIZE_MAX} characters"
        yield OptionProblem(("service", name), what, "messages have a bounded size", "shorten it")
    _, kind, target = service.agent
    if kind == "systemd" and target.endswith(INDIRECT_UNITS) and service.where != "everywhere":
        why = "the units that it starts would keep running after this node loses the VIPs"
        hint = "write a [service.NAME] for each .service unit behind it"
        yield OptionProblem(
            ("service", name, "agent"), f"{target} has no processes of its own", why, hint
        )
    for key, kinds in ONLY_FOR.items():
        is_set = getattr(service, key) != type(service).model_fields[key].default
        if is_set and service.agent.kind not in kinds:
            what = f"`service.{name}.{key}` has no meaning for {service.agent.text}"
            why = f"only these kinds of agents have it: {', '.join(kinds)}"
            yield OptionProblem(("service", name, key), what, why, "remove it")
    for key in ("before_vip", "shared_storage"):
        if service.where == "everywhere" and getattr(service, key):
            what = f'`service.{name}.{key}` cannot be used with where = "everywhere"'
            why = "such a service runs on all nodes at once, with or without the VIPs"
            yield OptionProblem(("service", name, key), what, why, "remove one of the two")


def _server_options(name: str, service: ServiceConfig) -> Iterator[OptionProblem]:
    plan, is_replicated = ServicePlan(name, *service.agent), service.where in (None, "promoted")
    if plan.is_builtin and not is_replicated:
        what = f"{plan.agent} runs only as a replicated service"
        hint = 'remove `where`, or use agent = "systemd:UNIT" for a server without replicas'
        yield OptionProblem(("service", name, "where"), what, "", hint)
    for key, (engines, title) in ONLY_FOR_ENGINES.items():
        if getattr(service, key) and not (is_replicated and plan.engine in engines):
            what = f"`service.{name}.{key}` has no meaning for this service"
            why = f"only a replicated {title} has it"
            yield OptionProblem(("service", name, key), what, why, "remove it")


def _after(
    name: str, services: Mapping[str, ServiceConfig], names: Collection[str]
) -> Iterator[OptionProblem]:
    service, path = services[name], ("service", name, "after")
    for other in service.after:
        first = services.get(other)
        if other not in names:
            hint = did_you_mean(other, names) or f"the services are: {', '.join(names)}"
            if other == "postgresql":
                hint = "remove it: with [postgresql], services always start after PostgreSQL"
            yield OptionProblem(
                path, f"`service.{name}.after` names the unknown service `{other}`", "", hint
            )
        elif first is None or first.where == "everywhere":
            continue
        elif service.where == "everywhere" and first.where != "promoted":
            what = f"`{name}` runs everywhere, but after `{other}`, which does not"
            hint = f'set where = "everywhere" or "promoted" in [service.{other}], or change `after`'
            yield OptionProblem(path, what, "on the other nodes it would never start", hint)
        elif service.before_vip and not first.before_vip:
            what = f"`{name}` starts before the VIPs, but after `{other}`, which waits for them"
            yield OptionProblem(path, what, "", f"set before_vip = true in [service.{other}], too")
