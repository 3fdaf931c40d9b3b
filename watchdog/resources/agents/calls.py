"""Builds the command line and the environment for each agent action. No I/O.

Parameters are passed unchanged in the environment. No shell parses them, and they never appear in
arguments, which every user can see. OCF agents also get the variables that Pacemaker sets.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

from watchdog.plan.services import MonitorPlan, ServicePlan
from watchdog.resources.agents import clones, unit_status, unit_timeouts
from watchdog.resources.agents.clones import CloneEvent

Action = Literal["start", "stop", "monitor", "promote", "demote", "notify"]
PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
ENVIRONMENT: Final = {"PATH": PATH, "LC_ALL": "C.UTF-8", "HOME": "/root"}
NO_LOGIN_SESSION: Final = {"XDG_SESSION_CLASS": "none"}
"""Keeps pam_systemd from moving `su` or `runuser` into a login scope. systemd 258 defines this
class. Earlier versions reject it, and create no session either.
"""
OCF_ROOT: Final = "/usr/lib/ocf"
FEATURE_SET: Final = "3.16.2"
"""The feature set of Pacemaker 2.1. Agents choose their tools and options by it."""
META_DATA_MS: Final = 20_000
JOURNAL_MS: Final = 2_000
UNIT_PROPERTIES: Final = (
    f"{unit_status.PROPERTIES},{unit_timeouts.PROPERTIES},"
    "Id,LoadState,ActiveState,SubState,MainPID,ControlGroup,Slice,UnitFileState,TriggeredBy,"
    "Type,Requires,Requisite,BindsTo,Wants,Upholds,"
    "WantedBy,RequiredBy,BoundBy,ConsistsOf,PropagatesStopTo"
)


class AgentContext(NamedTuple):
    node: str
    addresses: Mapping[str, str]
    """The addresses of all nodes that can run services, by name."""
    directory: str
    """A root-owned directory for the stubs of Pacemaker's tools and their attributes."""


@dataclass(frozen=True, slots=True)
class AgentCall:
    argv: tuple[str, ...]
    env: Mapping[str, str] = field(repr=False)
    timeout_ms: int
    stdin: bytes = field(default=b"", repr=False)
    leaves_daemons: bool = False
    """The command may leave daemons that keep writing to its output."""


def call_for(
    service: ServicePlan,
    context: AgentContext,
    action: Action,
    monitor: MonitorPlan | None = None,
    event: CloneEvent | None = None,
    states: Mapping[str, str] | None = None,
) -> AgentCall:
    """Return the command line, environment and timeout for one action of a service's agent.

    A `monitor` action without `monitor` settings is a one-time check, which OCF calls a probe. For
    `notify`, `event` is its subject. `states` has the state of the service on each reachable node.
    """
    timeout_ms = {
        "start": service.start_timeout_ms,
        "stop": service.stop_timeout_ms,
        "monitor": (monitor or service.monitors[0]).timeout_ms,
        "promote": service.promote_timeout_ms,
        "demote": service.demote_timeout_ms,
        "notify": service.notify_timeout_ms,
    }[action]
    if service.kind == "systemd":
        return systemctl("show" if action == "monitor" else action, service.target, timeout_ms)
    env = {**ENVIRONMENT, "QUORUMDOG_NODE": context.node, "QUORUMDOG_SERVICE": service.name}
    env |= NO_LOGIN_SESSION
    word = "status" if action == "monitor" and service.kind != "ocf" else action
    if service.kind == "ocf":
        meta: dict[str, object] = {"name": action, "timeout": timeout_ms, "on_node": context.node}
        meta |= {"interval": monitor.every_ms if monitor else 0}
        meta |= clones.clone_attributes(service, context.node, context.addresses)
        if service.is_notified and action != "monitor":
            event = event or CloneEvent("", action, context.node)
            meta |= clones.notify_attributes(service, event, context.addresses, states or {})
        if event and event[:2] == ("post", "promote"):
            env["QUORUMDOG_PROMOTED_NODE"] = event.node
            env["QUORUMDOG_PROMOTED_ADDRESS"] = context.addresses.get(event.node, event.node)
        if action == "monitor":
            env["OCF_CHECK_LEVEL"] = str(monitor.level if monitor else 0)
        env |= _ocf(service.name, service.target) | _tools(context)
        env |= {f"OCF_RESKEY_CRM_meta_{key}": str(value) for key, value in meta.items()}
        env |= {f"OCF_RESKEY_{key}": value for key, value in service.params.items()}
    else:
        env |= service.params
    return AgentCall((service.target, word), env, timeout_ms, leaves_daemons=action != "monitor")


def meta_data_call(name: str, file: str) -> AgentCall:
    """Return the command that runs `meta-data` of the OCF agent `file`, for service `name`."""
    return AgentCall((file, "meta-data"), ENVIRONMENT | _ocf(name, file), META_DATA_MS)


def systemctl(verb: str, unit: str, timeout_ms: int, others: Iterable[str] = ()) -> AgentCall:
    """Return the command `systemctl VERB UNIT...`; `show` asks for the state, pid and cgroup."""
    option = f"--property={UNIT_PROPERTIES}" if verb == "show" else "--no-ask-password"
    return AgentCall(("systemctl", verb, option, "--", unit, *others), ENVIRONMENT, timeout_ms)


def journalctl(unit: str, invocation: str) -> AgentCall:
    """Return the command that prints the last lines that a unit's processes have logged."""
    matches = [f"_SYSTEMD_UNIT={unit}"]
    matches += ["+", f"INVOCATION_ID={invocation}"] if invocation else []  # a failed exec
    options = "--boot", "--quiet", "--all", "--lines=100", "--output=json"
    fields = "--output-fields=MESSAGE,_PID,_SYSTEMD_INVOCATION_ID"
    return AgentCall(("journalctl", *options, fields, *matches), ENVIRONMENT, JOURNAL_MS)


def _ocf(name: str, file: str) -> dict[str, str]:
    *_, provider, kind = file.split("/")
    return {
        "OCF_ROOT": OCF_ROOT,
        "OCF_RA_VERSION_MAJOR": "1",
        "OCF_RA_VERSION_MINOR": "1",
        "OCF_RESOURCE_INSTANCE": name,
        "OCF_RESOURCE_PROVIDER": provider,
        "OCF_RESOURCE_TYPE": kind,
        "OCF_RESKEY_crm_feature_set": FEATURE_SET,
        "SHELL": "/bin/bash",  # the agents' shell library passes bash syntax to $SHELL
    }


def _tools(context: AgentContext) -> dict[str, str]:
    """Return environment variables that replace Pacemaker's tools (`crm_*`) by our stubs."""
    return {
        "HA_SBIN_DIR": f"{context.directory}/tools",
        "PATH": f"{context.directory}/tools:{PATH}",
        "QUORUMDOG_ATTRIBUTES": f"{context.directory}/attributes",
    }
