"""Resolves a standard fence agent's parameters for each node, and finds unsafe ones. No I/O.

An agent reports success if the device that its parameters select is off, whichever machine that is.
So two nodes must never select the same device.
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from watchdog.plan.services import FencePlan
from watchdog.resources.agents.fence_metadata import FenceMetadata, params_in

FENCING_ACTIONS: Final = ("off", "reboot", "disable")
TRUE: Final = ("1", "yes", "on", "true")
_is_connection_setting: Final = re.compile(
    r"pass|secret|token|community|timeout|_path$|^(ssl|ssh|snmp|verbose|debug|inet[46])"
    r"|^(action|auth|cipher|delay|hexadecimal_kg|identity_file|lanplus|login|method|power_wait"
    r"|privlvl|quiet|retry_on|stonith_status_sleep|use_sudo|username)$"
).search
"""Matches a parameter that affects how the device is used, but not which machine is fenced."""


class FenceTarget(NamedTuple):
    params: Mapping[str, str]
    """What the agent reads for this node, apart from `nodename`."""
    error: str = ""
    """Why the agent must not be run to fence this node."""
    has_default_plug: bool = False


def arguments_for(plan: FencePlan, node: str, address: str) -> tuple[str, ...]:
    return tuple(word.replace("{node}", node).replace("{address}", address) for word in plan.argv)


def resolve(
    plan: FencePlan, meta: FenceMetadata, addresses: Mapping[str, str]
) -> dict[str, FenceTarget]:
    """Return the target of each node in `addresses`; {} if the agent's arguments are unknown."""
    common = plan.params.get("", {})
    # A witness is never fenced, but its table shows which device belongs to it.
    witnesses = [name for name, own in plan.params.items() if own != common]
    given: dict[str, Mapping[str, str]] = {}
    for name in dict.fromkeys((*addresses, *witnesses)):
        arguments = arguments_for(plan, name, addresses.get(name, ""))[1:]
        params = params_in(arguments, meta) if arguments else plan.params.get(name, common)
        if params is None:
            return {}
        given[name] = params
    plugs = {name: {} if plan.argv[1:] else _default_plug(name, given, meta) for name in given}
    full = {name: {**params, **plugs[name]} for name, params in given.items()}
    return {
        name: FenceTarget(full[name], _error(name, full, meta), bool(plugs[name]))
        for name in addresses
    }


def _plug_name(meta: FenceMetadata) -> str:
    return next((name for name in ("plug", "port") if name in meta.parameters), "")


def _default_plug(
    node: str, nodes: Mapping[str, Mapping[str, str]], meta: FenceMetadata
) -> dict[str, str]:
    """Return the node's name as its plug, as in Pacemaker, if nothing else selects the node."""
    plug, params = _plug_name(meta), meta.canonical(nodes[node])
    # With `port_as_ip`, a plug is only another way to write the address of the device.
    if not plug or "port_as_ip" in meta.parameters or params.keys() & {plug, "key", "uuid"}:
        return {}
    is_needed = meta.parameters[plug].is_required or _same_target(node, nodes, meta)
    return {plug: node} if is_needed else {}


def _error(node: str, nodes: Mapping[str, Mapping[str, str]], meta: FenceMetadata) -> str:
    params = meta.canonical(nodes[node])
    if params.get("action", "off").lower() not in FENCING_ACTIONS:
        return f"the action `{params['action']}` does not fence {node}"
    if missing := _missing(params, meta):
        return f"the fence agent needs {', '.join(f'`{name}`' for name in missing)} for {node}"
    if others := _same_target(node, nodes, meta):
        return f"{' and '.join(sorted([node, *others]))} have the same fence target"
    return ""


def _missing(params: Mapping[str, str], meta: FenceMetadata) -> list[str]:
    supplied, plug = {"action", "nodename", *params}, _plug_name(meta)
    if supplied & {"key", "uuid"} or "nodename" in meta.parameters:
        supplied.add(plug)
    required = [name for name, x in meta.parameters.items() if x.is_required and not x.default]
    # The metadata marks the following as optional, because each has an alternative.
    has_other_address = params.keys() & {"target", "managed"} or _is_plug_the_address(params)
    if "port_as_ip" in meta.parameters and "ip" in meta.parameters and not has_other_address:
        required.append("ip")
    if meta.needs_unfencing and "key" in meta.parameters:
        # fence_scsi would ask Corosync for a key, and fence_mpath takes the plug as the key.
        if "corosync_cmap_path" in meta.parameters:
            has_other_key = "corosync_cmap_path" in params
        else:
            has_other_key = re.fullmatch(r"[0-9a-f]+", params.get(plug, "")) is not None
        required += [] if has_other_key else ["key"]
    return [name for name in dict.fromkeys(required) if name not in supplied]


def _is_plug_the_address(params: Mapping[str, str]) -> bool:
    return params.get("port_as_ip", "").lower() in TRUE and "plug" in params


def _same_target(
    node: str, nodes: Mapping[str, Mapping[str, str]], meta: FenceMetadata
) -> list[str]:
    """Return the other nodes whose parameters select the same device and one of the same plugs."""
    selected = {name: _selection(name, params, meta) for name, params in nodes.items()}
    device, plugs = selected.pop(node)
    return [name for name, other in selected.items() if other[0] == device and other[1] & plugs]


def _selection(
    node: str, given: Mapping[str, str], meta: FenceMetadata
) -> tuple[dict[str, str], set[str]]:
    """Return the parameters that select the device, and the plugs on it."""
    params = meta.canonical(given)
    plug, name = params.pop(_plug_name(meta), ""), params.pop("nodename", node)
    if meta.needs_unfencing and "key" in meta.parameters:
        return {}, {(params.get("key") or plug or name).lower().removeprefix("0x").lstrip("0")}
    if "port_as_ip" in meta.parameters:
        params |= {"ip": plug} if params.pop("port_as_ip", "").lower() in TRUE and plug else {}
        plug = ""
    elif not plug and "nodename" in meta.parameters:
        plug = name
    device = {
        key: value.strip().lower() if key == "ip" else value
        for key, value in params.items()
        if key in meta.parameters
        and not _is_connection_setting(key)
        and value != meta.parameters[key].default
    }
    return device, {one.strip() for one in plug.split(params.get("plug_separator", ","))}
