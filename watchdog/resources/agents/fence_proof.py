"""Decides whether a fence agent's report proves that a node is off. No I/O.

Some agents and parameters of the `fence-agents` package report success for a node that still runs.
They were written for use beside Pacemaker, or beside a second agent that cuts the power.
"""

import re
from collections.abc import Mapping, Sequence
from fnmatch import fnmatch
from typing import Final, NamedTuple

from watchdog.resources.agents.fence_metadata import FenceMetadata

STATUS_OFF: Final = 2
NON_FENCING_AGENTS: Final = (
    ("fence_sbd", "sbd_path", "only leaves a message for an sbd daemon that may not be running"),
    ("fence_heuristics_*", "ping_targets", "only tests a condition on the local node"),
    ("fence_crosslink", "crosscableip", "takes an unanswered ping for a node that is off"),
    ("fence_compute", "record_only", "only marks the node as down in OpenStack"),
    ("fence_evacuate", "no_shared_storage", "only restarts the node's guests elsewhere"),
    ("fence_rcd_serial", "", "reports success even without a reset cable"),
)
"""Each name, a parameter that identifies a renamed copy, and what the agent does."""
UNSAFE_FLAGS: Final = {
    "help": "only prints its usage",
    "version": "only prints its version",
    "missing_as_off": "reports a machine that it cannot find as off",
    "network_fencing": "reports success while the machine can still write to its disks",
}
"""Agents test only whether such a flag is present, so `false` does not turn it off."""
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
    """Return the action of a fence. An agent with arguments does not read our `action=off`."""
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


def apparent_flaw(argv: Sequence[str], params: Mapping[str, str]) -> FenceFlaw | None:
    """Like `parameter_flaw`, without metadata that explains the call, as behind a wrapper."""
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
    """Return True if the library has seen the fence through, and the agent did not exit before."""
    return bool(_confirms_fence(output))
