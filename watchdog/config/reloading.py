"""Computes the settings (the plan) that the daemon uses after a configuration reload.

The new plan is the running plan plus the changes that can be applied live. Every other option keeps
its value and is reported as needing a restart. The configuration digests that nodes compare cover
the values in effect, not those in the file. A reload never changes the members, only their
priorities and second addresses.

After a package upgrade, the privileged process may still be version 0.2.0. That version rejects
unknown keys in `postgresql`, `services`, `fence`, `http.agent`, and a check's `on_fail` and probes.
"""

import copy
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from watchdog.config.checks import check_row, http_part
from watchdog.config.errors import OptionProblem
from watchdog.config.options import kind_of
from watchdog.config.plan import digest_of, field_of, option_digests, table_digests
from watchdog.config.schema import Config
from watchdog.config.vips import ALWAYS_ALLOWED, route_count_errors
from watchdog.plan.codec import LIVE, decode
from watchdog.plan.model import NodePlan, routes_from
from watchdog.plan.services import ServicePlan

PlanDocument = Mapping[str, Any]
Options = dict[str, Any]
"""Option values by dotted name. Each VIP, check, [http] and [postgresql] counts as one value."""

RESTART: Final = "restart the daemon on each node, standbys first"
OLDER_DAEMON: Final = "its main process is still that of an earlier version"
_LIVE_KEYS: Final = ("log_json", "on_conflict", "vips", "hooks", "lifecheck", "http")
_LIVE_NODE_KEYS: Final = ("failback", "lifecheck", "hook_marks")
_LIVE_TIMING: Final = ("failback_delay", "escalation_timeout")
_LIVE_MEMBER_KEYS: Final = ("priority", "pgpool_port", "second_address")


class ReloadResult(NamedTuple):
    plan: dict[str, Any]
    changes: list[str]
    restart: list[str]
    """Descriptions of the changes that were not applied, because they need a restart."""


def options_of(config: Config) -> Options:
    """Return the option values that a reload compares, to find out what has changed."""
    found: Options = {}
    for table in ("cluster", "hooks", "timing", "ipc", "lifecheck"):
        values = getattr(config, table).model_dump()
        found |= {f"{table}.{key}": value for key, value in values.items()}
    for name, node in config.nodes.items():
        found |= {f"nodes.{name}.{key}": getattr(node, key) for key in _LIVE_MEMBER_KEYS}
    found |= {f"vip.{name}": vip.compared() for name, vip in config.vip.items()}
    for name, check in config.check.items():
        found[f"check.{name}"] = {"digest": digest_of(check_row(name, check))}
    for name, service in config.service.items():
        found[f"service.{name}"] = {"digest": digest_of(service.model_dump())}
    for name, external in config.external.items():
        found[f"external.{name}"] = {"digest": digest_of(external.model_dump())}
    found["http"] = http_part(config)
    found["postgresql"] = config.postgresql and config.postgresql.model_dump()
    return dict(json.loads(json.dumps(found)))  # lists instead of tuples, as in a parsed plan


def obstacles(running: PlanDocument, wanted: PlanDocument) -> Iterator[OptionProblem]:
    """Yield the changes that need a restart and make the rest of the reload unsafe to apply."""
    yield from _vip_obstacles(running, wanted)
    if wanted["witness"] != running["witness"]:
        yield OptionProblem(
            ("nodes", running["node"], "role"),
            "the role of this node cannot change while it runs",
            "the role decides which VIPs, hooks and checks the node has",
            RESTART,
        )
    if (wanted["postgresql"] is None) != (running["postgresql"] is None):
        yield OptionProblem(
            ("postgresql",),
            "[postgresql] cannot be added or removed while the daemon runs",
            "the configured hooks and checks may rely on that change",
            RESTART,
        )
    if wanted["externals"] and "externals" not in running:
        yield OptionProblem(
            ("external",),
            "an external address cannot be added while the daemon runs",
            OLDER_DAEMON,
            RESTART,
        )
    # The key `notify` marks a main process that can run scripts as other users.
    for check in () if "notify" in running else (wanted["lifecheck"] or {}).get("checks", ()):
        if any("user" in probe["options"] for probe in check["probes"]):
            yield OptionProblem(
                ("check", check["name"]),
                "the running daemon cannot run a check as another user",
                OLDER_DAEMON,
                RESTART,
            )
    if can_reload_services(running):
        yield from fencing_obstacles(running, wanted)
        yield from _agent_obstacles(running, wanted)
    elif bool(wanted.get("services")) != bool(running.get("services")):
        yield OptionProblem(
            ("service",),
            "the first service cannot be added, nor the last one removed, while the daemon runs",
            OLDER_DAEMON,
            RESTART,
        )
    if bool(wanted["hooks"]["de_escalation"]) != bool(running["hooks"]["de_escalation"]):
        yield OptionProblem(
            ("hooks", "de_escalation"),
            "the de-escalation hook cannot be added or removed while the daemon runs",
            "its timeout is part of the failover timing of all nodes",
            RESTART,
        )


def _vip_obstacles(running: PlanDocument, wanted: PlanDocument) -> Iterator[OptionProblem]:
    """Refuse VIPs and routes that the running daemon does not support.

    How many are allowed depends on the time reserved for removing them. The running daemon's value
    applies, because a reload cannot change it.
    """
    count, most = len(wanted["vips"]), running.get("vips_max", ALWAYS_ALLOWED)
    routes = routes_from(wanted["routes"])
    yield from route_count_errors(routes, count, running["timing_ms"]["drop"])
    if "routes" not in running and (routes or any("label" in vip for vip in wanted["vips"])):
        yield OptionProblem(
            ("vip",),
            "the running daemon does not support `routes` and `label`",
            OLDER_DAEMON,
            RESTART,
        )
    if count > most:
        yield OptionProblem(
            ("vip",),
            f"there are {count} VIPs, but the running daemon supports {most}",
            "it was started with a shorter `timing.drop`"
            if "vips_max" in running
            else OLDER_DAEMON,
            RESTART,
        )


def reloaded(running: PlanDocument, wanted: PlanDocument, config: Config) -> ReloadResult:
    """Return the `running` settings with those changes from `wanted` that need no restart."""
    old, new = running["source"]["options"], wanted["source"]["options"]
    differing = [name for name in {**old, **new} if _differs(name, old, new)]
    kept = {name: old.get(name) for name in differing if _needs_restart(name, running, wanted)}
    # Start from the running plan, so that whatever is not named below keeps its value.
    plan = copy.deepcopy(dict(running))
    plan |= {key: copy.deepcopy(wanted[key]) for key in _LIVE_KEYS}
    # A key that the running plan lacks means a main process too old for that feature.
    if "externals" in running:
        plan["externals"] = wanted["externals"]
    if running.get("fence") and wanted["fence"]:
        plan["fence"] = wanted["fence"]
    if "routes" in running:
        plan["routes"] = wanted["routes"]
    plan["timing_ms"] |= {key: wanted["timing_ms"][key] for key in _LIVE_TIMING}
    plan["hooks"]["de_escalation_timeout_ms"] = plan["timing_ms"]["deesc"]
    plan["source"] |= {"options": new | kept, "number": running["source"]["number"] + 1}
    part, wanted_part = plan["node_process"], wanted["node_process"]
    part |= {key: wanted_part[key] for key in _LIVE_NODE_KEYS}
    part["ipc"] = wanted_part["ipc"] | {"path": part["ipc"]["path"]} | _of_table("ipc", kept)
    fixed = {key: one for key, one in part["config_digests"].items() if key == "service"}
    if can_reload_services(running):
        apply_services(plan, running, wanted)
        fixed = {}
    part["config_digests"] = _digests(config, kept, plan["timing_ms"]) | fixed
    part["file_members"] = [row | {"port": plan["port"]} for row in wanted_part["file_members"]]
    in_file = {member["name"]: member for member in wanted_part["members"]}
    for member in part["members"]:
        row = in_file.get(member["name"], member)
        member |= {key: row.get(key) for key in _LIVE_MEMBER_KEYS}
    restart = [_line(name, old.get(name), new.get(name)) for name in kept]
    changes = [_line(name, old.get(name), new.get(name)) for name in differing if name not in kept]
    result = ReloadResult(plan, changes, restart)
    _reload_plain_options(result, wanted["options"])
    _reload_part(result, wanted, "vip_probes", _vip_probes)
    _reload_part(result, wanted, "notify", _notify_tables)
    if f"nodes.{running['node']}.second_address" not in old:
        _defer_second_addresses(result)
    changes.extend(service_effects(running, plan))
    return result


def _reload_part(
    result: ReloadResult, wanted: PlanDocument, key: str, by_name: Callable[[PlanDocument], Options]
) -> None:
    """Copy `wanted[key]` into the new plan, and add its changes to the reload's report.

    `by_name` extracts the individual options of that part from a plan. If the running daemon is too
    old to have `key`, nothing is copied, and the changes are reported as needing a restart.
    """
    old, new, is_supported = by_name(result.plan), by_name(wanted), key in result.plan
    (result.changes if is_supported else result.restart).extend(
        _line(name, old.get(name), new.get(name))
        for name in {**old, **new}
        if old.get(name) != new.get(name)
    )
    if is_supported:
        result.plan[key] = wanted[key]


def _vip_probes(plan: PlanDocument) -> Options:
    return {f"vip.{name}.probe": targets for name, targets in plan.get("vip_probes", {}).items()}


def _notify_tables(plan: PlanDocument) -> Options:
    return {f"notify.{row['name']}": row for row in plan.get("notify", [])}


def _defer_second_addresses(result: ReloadResult) -> None:
    """Remove `second_address` from the new plan, because the running daemon is too old for it.

    Each configured second address is reported as needing a restart.
    """
    options, part = result.plan["source"]["options"], result.plan["node_process"]
    for name in [name for name in options if _is_second_address(name)]:
        if address := options.pop(name):
            result.restart.append(_line(name, None, address))
    for member in (*part["members"], *part["file_members"]):
        member.pop("second_address", None)


def _reload_plain_options(result: ReloadResult, wanted: Options) -> None:
    """Reload the options added after version 0.2.0, and list any that need a restart instead."""
    options = result.plan.get("options", {})
    for name, value in wanted.items():
        field = field_of(name)
        assert field is not None
        old = options.get(name, field.default)
        if digest_of(old) == digest_of(value):
            continue
        is_service = name.startswith("service.") and can_reload_services(result.plan)
        lacks_agent = (name, value) == ("cluster.two_node", "fence") and not result.plan["fence"]
        is_applied = name in options and (is_service or _is_live(name)) and not lacks_agent
        (result.changes if is_applied else result.restart).append(_line(name, old, value))
        if is_applied:
            options[name] = value
    result.plan["node_process"]["config_digests"] |= option_digests(options)


def _is_second_address(name: str) -> bool:
    return name.startswith("nodes.") and name.endswith(".second_address")


def _is_live(name: str) -> bool:
    return (field := field_of(name)) is not None and LIVE in field.metadata


def _differs(name: str, old: Options, new: Options) -> bool:
    """True if option `name` changed; ignores `tie_breaker` and options that one version lacks."""
    if name == "cluster.tie_breaker":
        return False  # it determines the weights, so it is part of the membership
    is_table = name.startswith(("vip.", "external.", "check.", "service."))
    is_comparable = is_table or (name in old and name in new)
    return is_comparable and old.get(name) != new.get(name)


def _needs_restart(name: str, running: PlanDocument, wanted: PlanDocument) -> bool:
    table = name.partition(".")[0]
    if name.startswith("cluster.fence"):
        # Only a daemon that started with a fence agent stores which nodes held the services.
        return not (running.get("fence") and wanted["fence"])
    if table == "cluster":
        return not _is_live(name)
    if name == "ipc.group":
        return running["postgresql"] is not None  # the keeper needs this group for the socket
    if table == "service":
        return not can_reload_services(running)
    return table in ("timing", "postgresql") or name == "hooks.de_escalation_timeout"


def _of_table(table: str, options: Options) -> Options:
    prefix = f"{table}."
    return {name.removeprefix(prefix): v for name, v in options.items() if name.startswith(prefix)}


def _digests(config: Config, kept: Options, timing: Mapping[str, Any]) -> dict[str, str]:
    """Return the hash of each configuration table, which nodes compare to detect differences.

    The hashes must describe what is in effect. `kept` has the old values of the options whose
    change needs a restart, and these replace the values in `config`.
    """
    tables = {
        table: getattr(config, table).model_copy(update=_of_table(table, kept))
        for table in ("cluster", "hooks", "ipc")
    }
    return table_digests(config.model_copy(update=tables)) | {"timing": digest_of(timing)}


def _line(name: str, was: object, now: object) -> str:
    """Describe one change. Commands and tables are not shown, as they may contain passwords."""
    if isinstance(was, dict | list | tuple) or isinstance(now, dict | list | tuple):
        return f"{name}: {'added' if was is None else 'removed' if now is None else 'changed'}"
    unit = " ms" if (field := field_of(name)) and kind_of(field) == "duration" else ""
    was, now = ("not set" if value in (None, "") else f"{value}{unit}" for value in (was, now))
    return f"{name}: {was} -> {now}"


# --- services


def can_reload_services(running: PlanDocument) -> bool:
    """Return False if the daemon's main process is of a version that cannot reload services."""
    return bool(running.get("reloads_services"))


def fencing_obstacles(running: PlanDocument, wanted: PlanDocument) -> Iterator[OptionProblem]:
    """Refuse new services on shared storage if the running daemon has no means of fencing."""
    if running.get("fence") or running["watchdog"]["device"]:
        return
    known = {plan.name for plan in _services(running) if plan.shared_storage}
    for plan in _services(wanted):
        if plan.shared_storage and plan.name not in known:
            yield OptionProblem(
                ("service", plan.name),
                f"[service.{plan.name}] uses shared storage, but the daemon runs without fencing",
                "a reload cannot add `fence` or `watchdog_device`",
                RESTART,
            )


def _agent_obstacles(running: PlanDocument, wanted: PlanDocument) -> Iterator[OptionProblem]:
    for plan in () if "has_builtin_agents" in running else _services(wanted):
        if plan.is_builtin or plan.hung_ms or plan.synchronous_fallback:
            what = "built-in agents, `hang_timeout` and `synchronous_fallback` for services"
            path = "service", plan.name
            yield OptionProblem(path, f"the running daemon lacks {what}", OLDER_DAEMON, RESTART)


def apply_services(plan: dict[str, Any], running: PlanDocument, wanted: PlanDocument) -> None:
    """Replace the services in `plan`, which is a copy of `running`, by those of `wanted`."""
    old = {one.name: one for one in _services(running)}
    old_rows = {row["name"]: row for row in running["services"]}
    tables = [document["source"]["options"] for document in (running, wanted)]
    plan["services"], plan["witnessed"] = [], wanted["witnessed"]
    for row, new in zip(wanted["services"], _services(wanted), strict=True):
        # An upgraded agent may have other defaults. That alone must not restart the service.
        is_same_table = tables[0].get(f"service.{new.name}") == tables[1][f"service.{new.name}"]
        is_kept = is_same_table and old[new.name].instance != new.instance
        plan["services"].append(old_rows[new.name] if is_kept else row)
    options = {k: v for k, v in plan["options"].items() if not k.startswith("service.")}
    plan["options"] = options | {
        name: running["options"].get(name, value)
        for name, value in wanted["options"].items()
        if name.startswith("service.")
    }
    before = decode(NodePlan, running, running["options"])
    if before.has_runner:
        plan |= {"had_runner": True, "earlier_handover_ms": before.handover_ms}


def service_effects(running: PlanDocument, plan: PlanDocument) -> Iterator[str]:
    """Yield a line for each service that the change from `running` to `plan` starts or stops."""
    old, new = ({one.name: one for one in _services(x)} for x in (running, plan))
    for name in reversed([name for name in old if name not in new]):
        yield f"{name} will be stopped, if it runs on this node"
    disturbed: dict[str, ServicePlan] = {}
    for name, service in new.items():
        if name not in old:
            disturbed[name] = service
            where = ", if this node is the coordinator" if service.where == "coordinator" else ""
            yield f"{name} will be started{where}"
        elif old[name].instance != service.instance:
            disturbed[name] = service
            yield f"{name} will be restarted, if it runs on this node"
        elif causes := _causes(service, disturbed):
            disturbed[name] = service
            yield f"{name} will be restarted, if it runs on this node: it is after {causes[0]}"
        elif old[name] != service:
            yield f"{name} gets its new settings without a restart"


def _causes(service: ServicePlan, disturbed: Mapping[str, ServicePlan]) -> Sequence[str]:
    """Return the dependencies that force `service` to restart in this reload.

    `disturbed` has the services that the reload starts or restarts.
    """
    return [
        name
        for name in service.after
        if name in disturbed
        and (service.where != "everywhere" or disturbed[name].where == "everywhere")
    ]


def _services(document: PlanDocument) -> list[ServicePlan]:
    options = document.get("options", {})
    return [decode(ServicePlan, row, options) for row in document.get("services") or ()]
