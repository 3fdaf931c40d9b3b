"""Checks that a fence agent would fence the right node, and that its success is proof. No I/O.

A *standard* agent follows the API of the `fence-agents` package: it reads its action from standard
input, and describes itself in XML. Any other program may fence a node whenever it is run.

Some agents and parameters of the `fence-agents` package report success for a node that still runs.
They were written for use beside Pacemaker, or beside a second agent that cuts the power.

An agent reports success if the device that its parameters select is off, whichever machine that is.
So two nodes must never select the same device.
"""

import getopt
import re
from collections.abc import Mapping, Sequence
from fnmatch import fnmatch
from typing import Final, NamedTuple
from xml.etree import ElementTree as ET

from watchdog.plan.services import FencePlan
from watchdog.resources.agents.metadata import BEGIN, parse_xml

# --- metadata and arguments

_option: Final = re.compile(r"(?:-(\w),? *)?--([\w-]+)(=?)").match


class FenceParameter(NamedTuple):
    is_required: bool = False
    default: str = ""
    option: str = ""
    """The command-line form, such as `-a, --ip=[ip]`."""


class FenceMetadata(NamedTuple):
    parameters: Mapping[str, FenceParameter]
    """The parameters by their current names."""
    aliases: Mapping[str, str]
    """The current name of each deprecated parameter."""
    actions: frozenset[str]
    needs_unfencing: bool
    """A node must run the action `on` for itself before it uses the shared storage."""

    def canonical(self, params: Mapping[str, str]) -> dict[str, str]:
        """Return `params` under their current names, without those that are empty."""
        return {self.aliases.get(name, name): value for name, value in params.items() if value}


def is_standard_agent(content: bytes) -> bool:
    """Return True if the executable with this content implements the `metadata` action."""
    return BEGIN.encode() in content or (uses_library(content) and b"show_docs(" in content)


def uses_library(content: bytes) -> bool:
    """Return True if the executable with this content uses the library of `fence-agents`."""
    return b"from fencing import" in content or b"import fencing" in content


def with_node_name(meta: FenceMetadata, content: bytes) -> FenceMetadata:
    """Add the parameter `nodename` to `meta` if the agent uses it without declaring it.

    `content` is the agent's executable, which is searched for signs of such use.
    """
    reads_input = b"nodename" in content and not uses_library(content)
    has_plug = meta.parameters.keys() & {"plug", "port"}
    if b"QUORUMDOG_FENCE_" in content or (reads_input and not has_plug):
        return meta._replace(parameters={"nodename": FenceParameter(), **meta.parameters})
    return meta


def read_metadata(output: str) -> FenceMetadata | None:
    """Parse the output of the `metadata` action; None if it has no valid XML."""
    try:
        root = parse_xml(output)
    except ValueError:
        return None
    rows = {row.get("name", ""): row for row in root.findall("parameters/parameter")}
    aliases = {old: name for name, row in rows.items() if (old := row.get("obsoletes"))}
    actions = {row.get("name", ""): row for row in root.findall("actions/action")}
    flags = actions["on"].attrib if "on" in actions else {}
    return FenceMetadata(
        {name: _parameter(row) for name, row in rows.items() if name not in aliases},
        aliases,
        frozenset(actions),
        any(flags.get(key) in {"1", "true"} for key in ("automatic", "required", "on_target")),
    )


def params_in(arguments: Sequence[str], meta: FenceMetadata) -> dict[str, str] | None:
    """Convert an agent's command line into parameters; None if the metadata does not explain it."""
    names: dict[str, tuple[str, bool]] = {}
    shorts, longs = "", []
    for name, parameter in meta.parameters.items():
        if found := _option(parameter.option):
            short, long, equals = found.groups("")
            names[f"-{short}"] = names[f"--{long}"] = name, bool(equals)
            shorts += f"{short}:" if short and equals else short
            longs.append(long + equals)
    try:
        options, rest = getopt.gnu_getopt(list(arguments), shorts, longs)
    except getopt.GetoptError:
        return None
    if rest or any("\n" in word for word in arguments):
        return None
    return {names[option][0]: value if names[option][1] else "1" for option, value in options}


def _parameter(row: ET.Element) -> FenceParameter:
    content, option = row.find("content"), row.find("getopt")
    return FenceParameter(
        row.get("required") in {"1", "true"},
        "" if content is None else content.get("default", ""),
        "" if option is None else option.get("mixed", ""),
    )


# --- what proves that a node is off

STATUS_OFF: Final = 2
NON_FENCING_AGENTS: Final = (
    ("fence_sbd", "sbd_path", "only leaves a message for an sbd daemon that may not be running"),
    ("fence_heuristics_*", "ping_targets", "only tests a condition on the local node"),
    ("fence_crosslink", "crosscableip", "takes an unanswered ping for a node that is off"),
    ("fence_compute", "record_only", "only marks the node as down in OpenStack"),
    ("fence_evacuate", "no_shared_storage", "only restarts the node's guests elsewhere"),
    ("fence_rcd_serial", "", "reports success even without a reset cable"),
)
"""Agents whose success does not mean that a node is off. Each row has the name, a parameter that
identifies a renamed copy, and what the agent does instead."""
UNSAFE_FLAGS: Final = {
    "help": "only prints its usage",
    "version": "only prints its version",
    "missing_as_off": "reports a machine that it cannot find as off",
    "network_fencing": "reports success while the machine can still write to its disks",
}
"""Flags with which an agent succeeds without fencing. Agents test only whether a flag is present,
so `false` does not turn it off."""
OFF_IF_UNKNOWN: Final = ("fence_rhevm", "fence_zvmip")
"""These agents always report a machine that they cannot find as off."""
_confirms_fence: Final = re.compile(r"Success: (Already OFF|Powered OFF|Rebooted)").search
_ends_in_off: Final = re.compile(r"(?i)(^|[\s:=])off\.?$").search


class FenceFlaw(NamedTuple):
    problem: str
    remedy: str


POWER_CYCLE: Final = FenceFlaw(
    "a reboot by the method `cycle` can report success before the node is off",
    'set the parameter method = "onoff"',
)


def agent_name(argv: Sequence[str]) -> str:
    """Return the file name of the agent, which may follow a wrapper such as `sudo`."""
    names = [word.rpartition("/")[2] for word in argv]
    return next((name for name in names if name.startswith("fence_")), names[0])


def agent_flaw(argv: Sequence[str], meta: FenceMetadata | None) -> FenceFlaw | None:
    """Return why this agent's success proves nothing, whatever its parameters are."""
    name = agent_name(argv)
    for pattern, parameter, behaviour in NON_FENCING_AGENTS:
        if fnmatch(name, pattern) or (meta and parameter in meta.parameters):
            remedy = "use an agent that cuts the power, such as fence_ipmilan"
            return FenceFlaw(f"{name} cannot fence: it {behaviour}", remedy)
    return None


def action_of(argv: Sequence[str], params: Mapping[str, str], meta: FenceMetadata) -> str:
    """Return the action, such as `off` or `reboot`, that the agent performs to fence a node.

    An agent with command-line arguments ignores `action=off` on its standard input, and uses its
    own default.
    """
    has_own_default = argv[1:] and "action" in meta.parameters
    default = meta.parameters["action"].default if has_own_default else "off"
    return _value(params, "action", default)


def parameter_flaw(action: str, params: Mapping[str, str], meta: FenceMetadata) -> FenceFlaw | None:
    """Return why the agent's success proves nothing with these parameters."""
    for name in meta.canonical(params):
        if name in meta.parameters and name in UNSAFE_FLAGS:
            return _flag_flaw(name)
    method = meta.parameters.get("method")
    if method and action == "reboot" and _value(params, "method", method.default) == "cycle":
        return POWER_CYCLE
    return None


def privilege_error(params: Mapping[str, str]) -> str:
    """Return why a BMC would answer every poll, but refuse to cut the power; or "".

    IPMI requires the level Operator for chassis control, but only User for the chassis status. An
    account below the requested level cannot open a session, which the polls do detect.
    """
    if _value(params, "privlvl", "") != "user":
        return ""
    return 'privlvl = "user" can query a BMC but not power off its machine; use "operator"'


def apparent_flaw(argv: Sequence[str], params: Mapping[str, str]) -> FenceFlaw | None:
    """Look for unsafe options of an agent whose metadata is unknown, as behind `sudo`."""
    if not agent_name(argv).startswith("fence_"):
        return None
    words = [*argv[1:], *(f"--{name}={value}" for name, value in params.items())]
    line = f" {' '.join(words)} ".lower().replace("_", "-").replace("=", " ")
    for name in ("missing_as_off", "network_fencing"):  # the others could mean anything here
        if f" --{name.replace('_', '-')} " in line:
            return _flag_flaw(name)
    action = re.search(r" (?:-o ?|--action )(\w+)", line)
    is_reboot = action[1] == "reboot" if action else "method" not in params
    return POWER_CYCLE if is_reboot and re.search(r" (-m ?|--method )cycle ", line) else None


def _flag_flaw(name: str) -> FenceFlaw:
    return FenceFlaw(
        f"with `{name}`, the fence agent {UNSAFE_FLAGS[name]}", "remove that parameter"
    )


def _value(params: Mapping[str, str], name: str, default: str) -> str:
    return params.get(name, default).strip().strip('"').lower()


def reports_off(code: int | None, output: str, *, uses_library: bool) -> bool:
    """Return True if this result of the action `status` means that the node is off.

    Exit code 2 is not enough: the library, argparse and shells also use it for errors. Nor is it
    necessary: fence_ecloud exits with 0.
    """
    if "Status: OFF" in output and "Status: ON" not in output:
        return code in (0, STATUS_OFF)
    text = output.strip()
    return code == STATUS_OFF and not uses_library and (not text or bool(_ends_in_off(text)))


def is_confirmed_by_library(output: str) -> bool:
    """Return True if `output` has the fence-agents library's message of a completed fence."""
    return bool(_confirms_fence(output))


# --- the target of each node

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
    """The parameters that the fence agent gets in order to fence this node, except `nodename`."""
    error: str = ""
    """Why the agent must not be run to fence this node."""
    has_default_plug: bool = False


def arguments_for(plan: FencePlan, node: str, address: str) -> tuple[str, ...]:
    return tuple(word.replace("{node}", node).replace("{address}", address) for word in plan.argv)


def resolve_targets(
    plan: FencePlan, meta: FenceMetadata, addresses: Mapping[str, str]
) -> dict[str, FenceTarget]:
    """Return the validated fence parameters for each node in `addresses`.

    Return {} if the agent has command-line arguments that its metadata does not describe.
    """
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
    """Return the `plug` parameter (outlet or VM name) to add for `node`; {} if none is needed.

    As in Pacemaker, it defaults to the node's name if no other parameter selects the machine.
    """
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
