"""The part of the plan for `[service.NAME]` and for fencing.

Everything is resolved: an agent's meta-data is read when the plan is written, and not again.
Parameters may be passwords, so no `repr` shows them.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Literal, NamedTuple

AgentKind = Literal["ocf", "lsb", "systemd", "program"]
Where = Literal["coordinator", "everywhere", "promoted"]
"""`promoted`: it runs on every node, and is promoted on the coordinator."""
BEYOND_KILL: Final = {
    "a container": ("docker", "docker-compose", "lxc", "ManageVE", "podman", "rkt"),
    "a virtual machine": ("VirtualDomain", "vmware", "Xen"),
    "an address": ("IPaddr", "IPaddr2", "IPv6addr", "VIPArip"),
    "an NFS export": ("exportfs", "nfsserver"),
    "an iSCSI target": ("iSCSILogicalUnit", "iSCSITarget"),
    "an NVMe target": ("nvmet-namespace", "nvmet-port", "nvmet-subsystem"),
    "a DRBD device": ("drbd",),
    "a part of another daemon": ("ipsec", "smb-share", "Xinetd"),
}
"""OCF agents that leave their work to the kernel or to another daemon, by what they start."""


class MonitorPlan(NamedTuple):
    """One repeated `monitor`; `level` is its OCF_CHECK_LEVEL."""

    level: int
    every_ms: int
    timeout_ms: int


@dataclass(frozen=True, slots=True)
class ServicePlan:
    """One service."""

    name: str
    agent: str
    """As it is written in the file."""
    kind: AgentKind
    target: str
    """The file of the agent, or the name of the unit."""
    params: Mapping[str, str] = field(default_factory=dict, repr=False)
    secrets: tuple[str, ...] = ()
    """Names of the parameters whose values are never shown."""
    where: Where = "coordinator"
    after: tuple[str, ...] = ()
    before_vip: bool = False
    restarts: int = 3
    restart_within_ms: int = 600_000
    failed_for_ms: int = 600_000
    start_timeout_ms: int = 60_000
    stop_timeout_ms: int = 60_000
    promote_timeout_ms: int = 60_000
    demote_timeout_ms: int = 60_000
    notify_timeout_ms: int = 0
    """0: the agent has no `notify`."""
    monitors: tuple[MonitorPlan, ...] = (MonitorPlan(0, 10_000, 20_000),)
    """At least one, the lowest level first."""
    pid_file: str = ""
    unit: str = ""
    """The unit that the agent starts, if the file names one."""
    shared_storage: bool = False
    status: Literal["auto", "exit", "text"] = "auto"
    """What counts in the answer of a script to `status`."""

    @property
    def beyond_kill(self) -> str:
        """What its agent is known to start that no kill ends, such as "a container"; or ""."""
        name = self.target.rpartition("/")[2] if self.kind == "ocf" else ""
        return next((what for what, agents in BEYOND_KILL.items() if name in agents), "")

    @property
    def handover_ms(self) -> int:
        """The longest time for its end: the actions, the monitors after them, and a kill."""
        if self.where == "everywhere":
            return 0
        demote_ms = self.demote_timeout_ms if self.where == "promoted" else 0
        return demote_ms + self.stop_timeout_ms + 2 * self.monitors[0].timeout_ms + 10_000

    @property
    def start_ms(self) -> int:
        """The longest time until it is as the coordinator needs it."""
        return self.start_timeout_ms + (self.promote_timeout_ms if self.where == "promoted" else 0)


@dataclass(frozen=True, slots=True)
class FencePlan:
    """The program that cuts another node off from the shared storage."""

    argv: tuple[str, ...] = field(repr=False)
    timeout_ms: int = 60_000
    params: Mapping[str, Mapping[str, str]] = field(default_factory=dict, repr=False)
    """By the name of the node that is fenced; "" has those that all nodes share."""


def service_from(row: Mapping[str, Any]) -> ServicePlan:
    """One service of the document."""
    tuples = {key: tuple(row[key]) for key in ("secrets", "after")}
    monitors = tuple(MonitorPlan(*monitor) for monitor in row["monitors"])
    return ServicePlan(**{**row, **tuples, "monitors": monitors})


def fence_from(row: Mapping[str, Any] | None) -> FencePlan | None:
    """The fence of the document, if it has one."""
    return None if row is None else FencePlan(**{**row, "argv": tuple(row["argv"])})
