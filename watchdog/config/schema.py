"""The options of the configuration file: names, types, ranges and defaults.

Rule: each model describes one table; rules between options are in `rules`.  A default of `None`
means that the value depends on other options (docs/configuration.md says how).
"""

from typing import Annotated, Final, Literal, cast

from pydantic import AfterValidator, BaseModel, BeforeValidator, Field

from watchdog.config.checks.schema import CheckConfig, CheckOptions
from watchdog.config.checks.values import (
    ACCELERATORS,
    Accelerators,
    Agent,
    Bound,
    Every,
    HostPort,
    Listen,
)
from watchdog.config.services.schema import FenceParams, ServiceConfig
from watchdog.config.timing import PROFILES
from watchdog.config.values import (
    STRICT,
    Address,
    Command,
    Duration,
    DurationPair,
    FilePath,
    Hosts,
    Interfaces,
    KeyPath,
    Name,
    NodeAddress,
    Port,
    Text,
    Uids,
    ValueKind,
    VipAddress,
    need_text,
    read_duration,
    read_path,
    refuse,
)
from watchdog.timing.duration import format_ms

WATCHDOG_MAX_MS: Final = 300_000


def _known_profile(value: str) -> str:
    if value not in PROFILES:
        refuse(f"is no timing profile: {value!r}", hint=f"choose one of {', '.join(PROFILES)}")
    return value


def _whole_seconds(value: int) -> int:
    if value % 1000 or not 1000 <= value <= WATCHDOG_MAX_MS:
        refuse(
            f"must be whole seconds from 1s to {format_ms(WATCHDOG_MAX_MS)}: {format_ms(value)}",
            "the kernel sets a hardware watchdog in seconds",
            'write "2s", or the least that the device can do (`wdctl` shows it)',
        )
    return value


def _device(value: object) -> str:
    """Read a path; "" means no device."""
    return "" if value == "" else read_path(value)


def _loss(value: object) -> int | str:
    """Read a number of MiB, or `any`."""
    is_number = isinstance(value, int) and not isinstance(value, bool)
    if value != ANY_LOSS and not (is_number and 0 <= cast("int", value) <= WAL_MAX_MIB):
        refuse(f"is no amount of WAL: {value!r}", "", f'write 0 to {WAL_MAX_MIB} (MiB), or "any"')
    return cast("int | str", value)


Profile = Annotated[
    str, ValueKind(" | ".join(PROFILES)), BeforeValidator(need_text), AfterValidator(_known_profile)
]
Device = Annotated[str, ValueKind("device"), BeforeValidator(_device)]
Seconds = Annotated[
    int, ValueKind("duration"), BeforeValidator(read_duration), AfterValidator(_whole_seconds)
]
WAL_MAX_MIB: Final = 1 << 20
ANY_LOSS: Final = "any"
Priority = Annotated[int, ValueKind("integer 0-1000"), Field(ge=0, le=1000)]
Weight = Annotated[int, ValueKind("integer 1-100"), Field(ge=1, le=100)]
HistorySize = Annotated[int, ValueKind("integer 1-1024"), Field(ge=1, le=1024)]
WalSize = Annotated[int, ValueKind("integer 0-1048576"), Field(ge=0, le=WAL_MAX_MIB)]
Loss = Annotated[int | str, ValueKind("integer 0-1048576 | any"), BeforeValidator(_loss)]


class PkiConfig(BaseModel):
    """Certificates from files, instead of those that are derived from the authkey."""

    model_config = STRICT
    ca: FilePath
    cert: FilePath
    key: FilePath


class ClusterConfig(BaseModel):
    """`[cluster]`: options of the whole cluster."""

    model_config = STRICT
    name: Name
    authkey_file: KeyPath = "/etc/quorumdog/authkey"
    timing: Profile = "default"
    port: Port = 9000
    listen: Address | None = None
    data_dir: FilePath = "/var/lib/quorumdog"
    run_dir: FilePath = "/run/quorumdog"
    tie_breaker: Name | None = None
    failback: Literal["off", "auto"] = "off"
    failback_delay: Duration = 60_000
    scheduling: Literal["rt", "nice", "normal"] = "rt"
    gate: Literal["auto", "nft", "none"] = "auto"
    on_conflict: Literal["wait", "takeover"] = "wait"
    reset_connections: Literal["auto", "off"] = "auto"
    watchdog_device: Device = ""
    watchdog_timeout: Seconds = 2_000
    self_fence: Literal["off", "watchdog", "sysrq"] = "off"
    fence: Command | None = None
    fence_params: FenceParams | None = None
    fence_timeout: Bound = 60_000
    pki: PkiConfig | None = None
    log_format: Literal["text", "json"] = "text"
    history_mib: HistorySize = 8


class NodeConfig(BaseModel):
    """`[nodes]`: one member."""

    model_config = STRICT
    address: NodeAddress
    priority: Priority = 1
    role: Literal["member", "witness"] = "member"
    weight: Weight = 1
    pgpool_port: Port = 9999


class VipConfig(BaseModel):
    """`[vip.NAME]`: one virtual address."""

    model_config = STRICT
    address: VipAddress
    interface: Interfaces

    def interface_on(self, node: str) -> str:
        """Return the interface on that node; "" if the table has none for it, as for a witness."""
        return self.interface if isinstance(self.interface, str) else self.interface.get(node, "")


class HooksConfig(BaseModel):
    """`[hooks]`: programs that run at an escalation, a de-escalation or a change of state."""

    model_config = STRICT
    escalation: Command | None = None
    de_escalation: Command | None = None
    state_change: Command | None = None
    escalation_timeout: Duration = 10_000
    de_escalation_timeout: Duration | None = None
    order: Literal["vip-first", "hook-first"] = "vip-first"
    user: Text | None = None


class TimingConfig(BaseModel):
    """`[timing]`: replaces single numbers of the timing profile."""

    model_config = STRICT
    beacon: Duration | None = None
    repeat: Duration | None = None
    soft: Duration | None = None
    drop: Duration | None = None
    slack: Duration | None = None
    ticket: Duration | None = None
    hard: Duration | None = None
    promise: Duration | None = None
    slot: Duration | None = None
    jitter: Duration | None = None
    window: Duration | None = None
    reach: Duration | None = None
    vote_wait: Duration | None = None
    retry: DurationPair | None = None
    min_left: Duration | None = None
    rtt_max: Duration | None = None
    standdown: Duration | None = None


class IpcConfig(BaseModel):
    """`[ipc]`: who may use the control socket."""

    model_config = STRICT
    authkey_file: KeyPath | None = None
    group: Text | None = None
    report_uids: Uids = []
    admin_uids: Uids = []


class LifecheckConfig(BaseModel):
    """`[lifecheck]`: other sources of verdicts, and what happens when the lifecheck is lost."""

    model_config = STRICT
    method: Literal["heartbeat", "external", "none"] = "heartbeat"
    # These two have no effect, but stay: nodes compare this table, also with earlier versions.
    heartbeat_port: Port = 9694
    interval: Every = 1_000
    deadtime: Every = 10_000
    on_loss: Literal["ignore", "release"] = "ignore"
    accelerators: Accelerators = ACCELERATORS


class HttpConfig(BaseModel):
    """`[http]`: the health port; it exists only if the table does."""

    model_config = STRICT
    listen: Listen = HostPort("127.0.0.1", 8780)
    agent_check: Agent | None = None


class PostgresqlConfig(BaseModel):
    """`[postgresql]`: the database server that the VIP leads to; none without the table."""

    model_config = STRICT
    data: FilePath
    failover: Literal["off", "auto"] = "auto"
    rejoin: Literal["copy", "rewind", "off"] = "copy"
    drain_timeout: Duration = 10_000
    wal_keep_mib: WalSize = 1024
    lag_max_mib: Loss = 64
    hosts: Hosts | None = None


class Config(BaseModel):
    """The whole file; `load` creates it table by table."""

    model_config = STRICT
    cluster: ClusterConfig
    nodes: dict[str, NodeConfig]
    vip: dict[str, VipConfig] = {}
    hooks: HooksConfig = HooksConfig()
    timing: TimingConfig = TimingConfig()
    ipc: IpcConfig = IpcConfig()
    lifecheck: LifecheckConfig = LifecheckConfig()
    check: dict[str, CheckConfig] = {}
    http: HttpConfig | None = None
    postgresql: PostgresqlConfig | None = None
    service: dict[str, ServiceConfig] = {}


TABLES: Final[dict[str, type[BaseModel]]] = {
    "cluster": ClusterConfig,
    "hooks": HooksConfig,
    "timing": TimingConfig,
    "ipc": IpcConfig,
    "lifecheck": LifecheckConfig,
    "http": HttpConfig,
    "postgresql": PostgresqlConfig,
}
"""Tables that exist once."""
NAMED: Final[dict[str, type[BaseModel]]] = {
    "nodes": NodeConfig,
    "vip": VipConfig,
    "check": CheckOptions,
    "service": ServiceConfig,
}
"""Tables that contain one table for each name."""
