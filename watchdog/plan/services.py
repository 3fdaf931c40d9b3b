"""Validated service and fencing settings. `repr` omits parameters, which may be passwords."""

import zlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, ClassVar, Final, Literal, NamedTuple

from watchdog.plan.codec import INLINE, LIVE, LOCAL, PlainOption

AgentKind = Literal["ocf", "lsb", "systemd", "program", "builtin"]
Where = Literal["coordinator", "everywhere", "promoted"]
"""Where a service runs. `promoted` means on every node, and promoted on the coordinator."""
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
"""OCF agents whose resource survives killing their processes, by the kind of resource."""
LAG_UNITS: Final = {"redis": "bytes", "mariadb": "transactions", "mysql": "transactions"}
"""The engines whose replication lag can be measured, with its unit."""
BUILTIN_HANG_MS: Final = 5_000
CATCH_UP_MS: Final = 5_000
"""How long a replica may take to catch up, in each phase of a handover."""
CATCH_UP_AT_STOP_MS: Final = 30_000
"""How long a coordinator that is shutting down keeps its service running, so that a lagging replica
can catch up."""


class MonitorPlan(NamedTuple):
    """One recurring `monitor` action; `level` is its OCF_CHECK_LEVEL."""

    level: int
    every_ms: int
    timeout_ms: int


@dataclass(frozen=True, slots=True)
class ServicePlan:
    TABLE: ClassVar = "service.{name}"
    name: str
    agent: str
    """The agent's name, as written in the configuration file."""
    kind: AgentKind
    target: str
    """The agent's executable, the name of the systemd unit, or the engine of a built-in agent."""
    params: Mapping[str, str] = field(default_factory=dict, repr=False)
    secrets: tuple[str, ...] = ()
    """Names of the parameters whose values are never shown."""
    where: Where = "coordinator"
    after: tuple[str, ...] = ()
    before_vip: bool = False
    restarts: Annotated[int, PlainOption(range(101)), INLINE] = 3
    restart_within_ms: Annotated[int, PlainOption("interval"), INLINE] = 600_000
    failed_for_ms: Annotated[int, PlainOption("interval"), INLINE] = 600_000
    restart_grace_ms: Annotated[int, PlainOption("duration"), LIVE] = 30_000
    """How long a service that was stopped outside quorumdog may stay down before it has failed."""
    start_timeout_ms: int = 60_000
    stop_timeout_ms: int = 60_000
    promote_timeout_ms: int = 60_000
    demote_timeout_ms: int = 60_000
    notify_timeout_ms: int = 0
    """Timeout of the agent's `notify` action; 0 if the agent has none."""
    monitors: tuple[MonitorPlan, ...] = (MonitorPlan(0, 10_000, 20_000),)
    """The recurring monitor actions: at least one, the lowest level first."""
    pid_file: str = ""
    data_dir: Annotated[str | None, PlainOption("path"), LIVE, LOCAL] = None
    unit: str = ""
    """The systemd unit that the agent starts, if it is configured or the agent is built in."""
    shared_storage: bool = False
    status: Annotated[Literal["auto", "exit", "text"], PlainOption(), INLINE] = "auto"
    """Whether a script's `status` action is judged by its exit code or by its output."""
    hung_ms: Annotated[int | None, PlainOption("hang_timeout", key="hang_timeout"), LIVE] = None
    synchronous_fallback: Annotated[bool, PlainOption(), LIVE] = False

    @property
    def hang_timeout_ms(self) -> int:
        """How long the server may be silent; 0 if only the agent's timeouts apply."""
        return self.hung_ms or (BUILTIN_HANG_MS if self.is_builtin else 0)

    @property
    def identity(self) -> str:
        """A checksum of the settings that cannot change without a restart of the service."""
        return f"{zlib.crc32(repr(self.instance).encode()):08x}"

    @property
    def instance(self) -> tuple[object, ...]:
        """The settings that cannot change without a restart of the service."""
        params = sorted(self.params.items())
        files = self.target, self.pid_file, self.unit, *filter(None, [self.data_dir])
        fallback = ["fallback"] * self.synchronous_fallback  # stored identities lack this item
        return self.kind, *files, params, self.where, self.shared_storage, *fallback

    @property
    def is_notified(self) -> bool:
        """True if the instances on all nodes are notified of each other's starts and stops."""
        return self.notify_timeout_ms > 0 and self.where != "coordinator"

    @property
    def beyond_kill(self) -> str:
        """What survives a kill of the service's processes, such as "a container"; "" if nothing."""
        return next((what for what, agents in BEYOND_KILL.items() if self.engine in agents), "")

    @property
    def is_builtin(self) -> bool:
        return self.kind == "builtin"

    @property
    def has_agent_file(self) -> bool:
        return self.kind not in ("systemd", "builtin")

    @property
    def engine(self) -> str:
        """The kind of server, such as "redis", with a built-in or an OCF agent; otherwise ""."""
        return self.target.rpartition("/")[2] if self.kind in ("ocf", "builtin") else ""

    @property
    def is_redis(self) -> bool:
        return self.engine == "redis"

    @property
    def uses_mysqld_safe(self) -> bool:
        """True if the agent starts the server through a wrapper that restarts it after a crash."""
        return self.kind == "ocf" and self.engine in ("mariadb", "mysql")

    @property
    def excludes_replicas(self) -> bool:
        """True if the primary writes without a replica only once that cannot take over."""
        return self.is_drbd or self.synchronous_fallback

    @property
    def is_drbd(self) -> bool:
        return self.engine == "drbd"

    @property
    def is_replicated_drbd(self) -> bool:
        return self.is_drbd and self.where == "promoted"

    @property
    def lag_unit(self) -> str:
        """The unit of the service's replication lag; "" if that cannot be measured."""
        return LAG_UNITS.get(self.engine, "") if self.where == "promoted" else ""

    @property
    def stamp_dir(self) -> str:
        """Where the data is, according to the configuration; "" if that is unknown."""
        return self.data_dir or self.params.get("datadir") or self.params.get("pgdata", "")

    @property
    def has_stamp(self) -> bool:
        return self.where == "promoted" and bool(self.lag_unit or self.stamp_dir)

    def lag_text(self, count: int) -> str:
        return f"{count:,} {self.lag_unit[:-1] if count == 1 else self.lag_unit}"

    @property
    def handover_ms(self) -> int:
        """Worst-case time to demote and stop the service, confirm both, and kill it if needed."""
        if self.where == "everywhere":
            return 0
        notify_ms = 3 * self.notify_timeout_ms  # pre-demote, post-demote and pre-stop
        demote_ms = self.demote_timeout_ms + notify_ms if self.where == "promoted" else 0
        demote_ms += CATCH_UP_AT_STOP_MS + 2 * CATCH_UP_MS if self.lag_unit else 0
        return demote_ms + self.stop_timeout_ms + 2 * self.monitors[0].timeout_ms + 10_000

    @property
    def start_ms(self) -> int:
        """Worst-case time to start the service and, if needed, promote it."""
        promote_ms = self.promote_timeout_ms + 2 * self.notify_timeout_ms
        return self.start_timeout_ms + (promote_ms if self.where == "promoted" else 0)


@dataclass(frozen=True, slots=True)
class FencePlan:
    """The fence agent, which cuts another node off from shared storage."""

    argv: tuple[str, ...] = field(repr=False)
    timeout_ms: int = 60_000
    params: Mapping[str, Mapping[str, str]] = field(default_factory=dict, repr=False)
    """Maps a node's name to the agent parameters for fencing that node. The key "" has the
    parameters that apply to all nodes."""
