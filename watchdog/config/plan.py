"""Resolves the validated configuration into one JSON document (the plan) for the daemon.

`quorumdog run` creates the plan and then execs the daemon, so the validation libraries use no
memory afterwards. The daemon's processes do not validate the plan again. It depends only on the
configuration file, so all nodes get the same members and timing.
"""

import hashlib
import ipaddress
import json
from collections.abc import Mapping
from typing import Any, Final

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from watchdog.child import packets
from watchdog.config.checks import expectation, http_part, lifecheck_part, shared_row
from watchdog.config.derived import cluster_id, final_weights, socket_path, timing_of, watchdog_ms
from watchdog.config.load import LoadedConfig
from watchdog.config.local.agents import fence_part, services_part, witnessed_part
from watchdog.config.local.files import USER, key_file
from watchdog.config.postgresql import postgresql_plan
from watchdog.config.schema import NAMED, TABLES, Config, plain_values
from watchdog.config.timing import in_ms, outage_ms
from watchdog.config.vips import external_plans, vips_max
from watchdog.core.members.membership import members_digest
from watchdog.plan.codec import LOCAL, encode
from watchdog.plan.model import SCHEMA, NodePlan, RoutePlan

_DIGEST_SIZE: Final = 8


def resolve(
    loaded: LoadedConfig,
    node: str,
    *,
    env: Mapping[str, str] | None = None,
    accept_membership: bool = False,
    record: str | None = None,
) -> dict[str, Any]:
    """Return the plan: all settings of the daemon on `node`, as a JSON document.

    After a package upgrade, processes of two versions read it, so its keys must not be renamed.
    """
    config = loaded.config
    cluster, server = config.cluster, postgresql_plan(config, node)
    is_witness = config.is_witness(node)
    device = "" if is_witness else cluster.watchdog_device
    timeout_ms = watchdog_ms(cluster, timing_of(cluster, config.hooks, config.timing))
    return {
        "schema": SCHEMA,
        "packets": packets.VERSION,
        "node": node,
        "cluster": cluster.name,
        "cluster_id": cluster_id(cluster.name).hex(),
        "data_dir": cluster.data_dir,
        "run_dir": cluster.run_dir,
        "config_file": loaded.file,
        "log_json": cluster.log_format == "json",
        "scheduling": cluster.scheduling,
        "user": USER,
        "witness": is_witness,
        "on_conflict": cluster.on_conflict,
        "port": cluster.port,
        "authkey_file": key_file(cluster.authkey_file, env or {}),
        "pki": cluster.pki.model_dump() if cluster.pki else None,
        "vips": vip_rows(config, node),
        "routes": [] if is_witness else routes_of(config, node),
        "vip_probes": {name: list(vip.probe) for name, vip in config.vip.items() if vip.probe},
        "externals": [
            encode(one) | {"credentials": key_file(one.credentials, env or {})}
            for one in external_plans(config, node)
        ],
        "vips_max": vips_max(timing_ms(config)["drop"]),
        "hooks": _hooks(config),
        "notify": [] if is_witness else _notify(config),
        "timing_ms": timing_ms(config),
        "gate": cluster.gate,
        "reset_connections": cluster.reset_connections == "auto",
        # A witness never holds a VIP, so it never has to reset its machine.
        "watchdog": {"device": device, "timeout_ms": timeout_ms or cluster.watchdog_timeout},
        "self_fence": "off" if is_witness else cluster.self_fence,
        "lifecheck": lifecheck_part(config, node),
        "http": http_part(config),
        "postgresql": server and encode(server),
        "services": services_part(config, node),
        "witnessed": witnessed_part(config, node),
        "reloads_services": True,
        "has_builtin_agents": True,
        "fence": fence_part(config),
        "options": plain_options(config),
        "node_process": {
            **_node_process(config, node, env or {}),
            "accept_membership": accept_membership,
            "record": record,
        },
    }


def timing_ms(config: Config) -> dict[str, Any]:
    numbers: dict[str, Any] = dict(in_ms(timing_of(config.cluster, config.hooks, config.timing)))
    numbers["retry"] = [numbers.pop("retry_min"), numbers.pop("retry_max")]
    return numbers


def routes_of(config: Config, node: str) -> list[RoutePlan]:
    return [*dict.fromkeys(route for vip in config.vip.values() for route in vip.routes_on(node))]


def vip_rows(config: Config, node: str) -> list[dict[str, Any]]:
    found = []
    for name, vip in config.vip.items():
        address, _, prefix = vip.address.partition("/")
        found.append(
            {
                "name": name,
                "address": address,
                "prefix": int(prefix),
                "family": 6 if ":" in address else 4,
                "interface": vip.interface_on(node),
                **({"label": vip.label_on(node)} if vip.label else {}),
            }
        )
    return found


def _hooks(config: Config) -> dict[str, Any]:
    hooks = config.hooks
    return {
        "escalation": hooks.escalation and list(hooks.escalation),
        "de_escalation": hooks.de_escalation and list(hooks.de_escalation),
        "state_change": hooks.state_change and list(hooks.state_change),
        "escalation_timeout_ms": hooks.escalation_timeout,
        "de_escalation_timeout_ms": timing_ms(config)["deesc"],
        "order": hooks.order,
        "user": hooks.user,
    }


def _notify(config: Config) -> list[dict[str, Any]]:
    return [
        {
            "name": name,
            "type": table.type,
            "scripts": {key: list(argv) for key, argv in table.scripts.items()},
            "user": table.user or "",
            "sandbox": table.sandbox,
            "umask": int(table.umask, 8),
            "timeout_ms": table.timeout,
            "master_timeout_ms": table.master_timeout,
        }
        for name, table in config.notify.items()
        if table.scripts
    ]


def _node_process(config: Config, node: str, env: Mapping[str, str]) -> dict[str, Any]:
    cluster = config.cluster
    address = config.nodes[node].address
    members = _members(config)
    digest = members_digest(cluster_id(cluster.name), [(m["name"], m["weight"]) for m in members])
    key = config.ipc.authkey_file
    return {
        "listen": _listen(cluster.listen, address),
        "address": address,
        "tie_breaker": cluster.tie_breaker,
        "failback": cluster.failback == "auto",
        "digest": digest.hex(),
        "members": members,
        "file_members": _members(config),
        "config_digests": table_digests(config) | option_digests(plain_options(config)),
        "lifecheck": expectation(config, node),
        "ipc": {
            "path": socket_path(cluster),
            "group": config.ipc.group,
            "admin_uids": config.ipc.admin_uids,
            "report_uids": config.ipc.report_uids,
            "authkey_file": None if key is None else key_file(key, env),
        },
        "history_mib": plain_values(NodePlan, cluster)["history_mib"],
        "outage_ms": outage_ms(timing_of(cluster, config.hooks, config.timing))[2],
    }


def _listen(wanted: str | None, own: str) -> str:
    """Return the address to listen on: `wanted`, or by default this node's address `own`.

    A wildcard is converted to the address family of `own`. An IPv6 socket would accept IPv4 peers
    too, but as mapped addresses, and could not send to them.
    """
    if wanted is None or not ipaddress.ip_address(wanted).is_unspecified:
        return wanted or own
    return type(ipaddress.ip_address(own))(0).compressed


def _members(config: Config) -> list[dict[str, Any]]:
    weights = final_weights(config.cluster, config.nodes)
    return [
        {
            "name": name,
            "address": node.address,
            "port": config.cluster.port,
            "weight": weights[name],
            "priority": node.priority,
            "witness": node.is_witness,
            "pgpool_port": node.pgpool_port,
            "second_address": node.second_address,
        }
        for name, node in config.nodes.items()
    ]


def table_digests(config: Config) -> dict[str, str]:
    """Hash each table's cluster-wide options, so that peers can detect differing configurations."""
    groups = {
        "cluster": _shared(config.cluster),
        "nodes": [[name, node.model_dump()] for name, node in config.nodes.items()],
        "vip": {name: vip.compared() for name, vip in config.vip.items()},
        "hooks": config.hooks.model_dump(),
        "timing": timing_ms(config),
        "ipc": _shared(config.ipc),
        "lifecheck": config.lifecheck.model_dump(),
        "check": [shared_row(name, check) for name, check in config.check.items()],
        "postgresql": config.postgresql is not None,
        "service": [
            [name, _shared(service), bool(config.cluster.fence)]
            for name, service in config.service.items()
        ],
    }
    if config.external:
        groups["external"] = {name: _shared(table) for name, table in config.external.items()}
    return {name: digest_of(value) for name, value in groups.items()}


def _shared(table: BaseModel) -> dict[str, Any]:
    """Return the options of `table` that must be equal on all nodes."""
    fields = type(table).model_fields
    return table.model_dump(exclude={key for key in fields if LOCAL in fields[key].metadata})


def plain_options(config: Config) -> dict[str, Any]:
    """Return the values of all options that were added after version 0.2.0, by dotted name.

    Unset options are included with their defaults, even if their table is absent. The keys
    therefore list every such option that this version supports. After a package upgrade, a reload
    uses them to tell which options the running daemon knows.
    """
    tables = [(name, model, getattr(config, name)) for name, model in TABLES.items()]
    tables += [(f"service.{name}", type(row), row) for name, row in config.service.items()]
    return {
        f"{name}.{key}": getattr(table, key, field.default)
        for name, model, table in tables
        for key, field in model.model_fields.items()
        if field.exclude
    }


def field_of(name: str) -> FieldInfo | None:
    """Return the declaration of the option with this dotted name, if this version has one."""
    model = (TABLES | NAMED).get(name.partition(".")[0])
    return model.model_fields.get(name.rpartition(".")[2]) if model else None


def option_digests(options: Mapping[str, Any]) -> dict[str, str]:
    """Hash the cluster-wide options added after version 0.2.0, with one digest per table.

    Two peers compare only the digests that both have. Options at their default are not hashed, so
    an unset option does not make a node differ from an older version that lacks the option.
    """
    tables: dict[str, dict[str, Any]] = {}
    for name, value in options.items():
        if (field := field_of(name)) and LOCAL not in field.metadata:
            values = tables.setdefault(f"{name.partition('.')[0]}.options", {})
            values |= {} if digest_of(value) == digest_of(field.default) else {name: value}
    return {table: digest_of(values) for table, values in tables.items()}


def digest_of(value: object) -> str:
    text = json.dumps(value, sort_keys=True, separators=(",", ":"))
    return hashlib.sha256(text.encode()).digest()[:_DIGEST_SIZE].hex()
