"""The plan: the checked configuration of one node, as every process of the daemon reads it.

`quorumdog run` writes it as one JSON document (`watchdog.config.plan`) and the guardian hands it to
its children, so no other process loads the libraries that check a configuration.  The values are
not checked again: a missing key is a bug and raises KeyError.  After an upgrade of the package, a
guardian that still runs starts new children with its old plan: keys that are newer than schema 1
have defaults here.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final, Literal, NamedTuple

from watchdog.plan.services import FencePlan, ServicePlan, fence_from, service_from
from watchdog.timing.instant import MS
from watchdog.timing.intervals import Timing

SCHEMA: Final = 1
PLAN_SIZE_MAX: Final = 1 << 20
"""Bytes of the document."""

HANDOVER_MS: Final = 60_000
"""For the shutdown of a server and for its successor, after its clients were waited for."""

STORED_NOTICE: Final = "running with the stored membership, not the file's: "
"""The beginning of the notice that ends with the first `quorumdog node` command."""

When = Literal["always", "escalated"]


@dataclass(frozen=True, slots=True)
class MemberPlan:
    """A member of the cluster and its address."""

    name: str
    address: str
    port: int
    weight: int
    priority: int
    is_witness: bool
    pgpool_port: int = 9999


@dataclass(frozen=True, slots=True)
class PkiPlan:
    """Paths of PEM files: the trusted CA, this node's certificate and its key."""

    ca: str
    cert: str
    key: str


@dataclass(frozen=True, slots=True)
class IpcPlan:
    """The control socket."""

    path: str
    group: str | None
    """Members of this group may read from it."""
    admin_uids: tuple[int, ...]
    """Users that may send commands, besides root."""
    authkey_file: str | None
    """File with the key that every request must carry."""
    report_uids: tuple[int, ...] = ()
    """Users that may report the health of nodes."""


class Listen(NamedTuple):
    """Where to listen: an IP address of this machine or a wildcard, and the TCP port."""

    address: str
    port: int


@dataclass(frozen=True, slots=True)
class HttpPlan:
    """The health port, and the port for the agent check of HAProxy."""

    address: str
    port: int
    agent: Listen | None = None


@dataclass(frozen=True, slots=True)
class PostgresqlPlan:
    """The keeper, and the database server that it looks after."""

    data: str
    """The data directory of the server; empty on a witness, which has none."""
    uid: int | None
    """Its owner when the daemon started, as whom the keeper runs; None if it was not there."""
    takes_over: bool = False
    """The server may become the primary when that one is lost."""
    rejoin: Literal["copy", "rewind", "off"] = "copy"
    """How a server whose WAL has diverged becomes a standby again. `copy`: rewind, else copy."""
    drain_ms: int = 10_000
    """How long a planned shutdown waits for open write transactions."""
    wal_keep_mib: int = 1024
    """Old WAL that the server keeps for the others; 0: its own setting stays."""
    lag_max_mib: int | None = None
    """WAL that a failover may lose; None: any amount."""
    hosts: Mapping[str, str] | None = None
    """The host name or address of a member's server, where it is not to be derived."""

    @property
    def handover_ms(self) -> int:
        """How long a planned handover may take; 0 if the server does not end for it."""
        return self.drain_ms + HANDOVER_MS if self.takes_over else 0


@dataclass(frozen=True, slots=True)
class OnFail:
    """The consequence of a check that is DOWN; the fields after `kind` belong to one kind each."""

    kind: Literal["release", "elsewhere", "veto", "priority", "restart", "report"]
    by: int = 0
    """priority: this number is subtracted."""
    argv: tuple[str, ...] = ()
    """restart: the command."""
    restarts: int = 0
    """restart: at most this many within `within_ms`; after that the check acts like `release`."""
    within_ms: int = 0
    timeout_ms: int = 0
    """restart: how long one run of the command may take."""


@dataclass(frozen=True, slots=True)
class ProbePlan:
    """One probe of a check. `options` holds the keys of its kind (docs/lifecheck.md)."""

    kind: str
    every_ms: int
    timeout_ms: int
    fails: int
    rises: int
    window_ms: int
    """0: DOWN after `fails` failures in a row; else after so many within this time."""
    start_delay_ms: int
    options: Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class CheckPlan:
    """One check. It is DOWN as soon as one of its probes is."""

    name: str
    when: When
    on_fail: OnFail
    probes: tuple[ProbePlan, ...]


@dataclass(frozen=True, slots=True)
class LifecheckPlan:
    """The lifecheck process and the meaning of its reports."""

    is_expected: bool
    """Whether this node runs a lifecheck process."""
    method: str
    on_loss: str
    deadtime_ms: int
    """`on_loss` applies after so long without a report."""
    follows: bool = False
    """A check decides on which node the VIP belongs (on_fail = "elsewhere")."""
    accelerators: tuple[str, ...] = ()
    checks: tuple[CheckPlan, ...] = ()


NO_LIFECHECK: Final = LifecheckPlan(False, "none", "ignore", 10_000)


class VipPlan(NamedTuple):
    """One virtual IP address; `family` is 4 or 6."""

    name: str
    address: str
    prefix: int
    family: int
    interface: str


@dataclass(frozen=True, slots=True)
class HookPlan:
    """The command line of each hook (empty: there is none)."""

    escalation: tuple[str, ...] = ()
    de_escalation: tuple[str, ...] = ()
    state_change: tuple[str, ...] = ()
    user: str = ""
    """The user that runs them; empty: the guardian's own."""
    is_first: bool = False
    """The de-escalation hook runs before the VIPs are removed, not after."""


@dataclass(frozen=True, slots=True)
class NodePlan:
    """This node, its processes, and the cluster that it belongs to."""

    name: str
    cluster: str
    cluster_id: bytes
    data_dir: str
    run_dir: str
    log_json: bool
    scheduling: str
    user: str
    """The user of the node process and its helpers; empty: the guardian's own."""
    authkey_file: str
    authkey_fingerprint: str
    pki: PkiPlan | None
    port: int
    listen: str
    address: str
    members: tuple[MemberPlan, ...]
    """In the order of the configuration file."""
    digest: bytes
    """Of the names and weights of the members."""
    accept_membership: bool
    stored_term: int
    """The term in the stored record when the daemon started."""
    config_digests: tuple[tuple[str, bytes], ...]
    """A digest of each part of the configuration that must be equal on all nodes."""
    hook_marks: tuple[tuple[str, bytes], ...]
    """A digest of each hook's contents, as root read them when the daemon started."""
    is_witness: bool
    ipc: IpcPlan
    http: HttpPlan | None
    lifecheck: LifecheckPlan
    gate: str
    """`auto`: use the kernel's gate if there is one; `nft`: do not start without it; `none`."""
    watchdog_device: str
    """The hardware watchdog; empty: there is none."""
    watchdog_timeout_ms: int
    self_fence: str
    """How the machine is reset when the VIPs cannot be removed: `watchdog`, `sysrq`, `off`."""
    packets: int
    """`watchdog.child.packets.VERSION` of the guardian."""
    record: str | None
    """File for a recording of the election."""
    notices: tuple[str, ...]
    """Warnings of `quorumdog run` that `status` goes on showing."""
    history_mib: int
    """Most space that the history of this node may take."""
    outage_ms: int
    """How long the VIPs are away at most after a silent death, as `check` prints; 0: not known."""
    stored_list: tuple[int, ...] = ()
    """Era and number of the stored list of members when the daemon started; () without one."""
    postgresql: PostgresqlPlan | None = None
    services: tuple[ServicePlan, ...] = ()
    """In the order of their start; a witness has none."""
    fence: FencePlan | None = None
    file: str = ""
    """The configuration file that a reload reads; empty: the guardian cannot reload."""
    number: int = 0
    """How many reloads have led to this plan."""
    file_members: tuple[MemberPlan, ...] = ()
    """The nodes in the file when it was read last. They need not be the members."""
    reset_connections: bool = False
    """Reset TCP connections after a move. No reload changes it: an older guardian cannot do it."""

    @property
    def peers(self) -> tuple[MemberPlan, ...]:
        """The other members."""
        return tuple(member for member in self.members if member.name != self.name)

    @property
    def has_runner(self) -> bool:
        """True if the service runner runs here. A witness needs it only for fencing."""
        return bool(self.services) or (self.is_witness and self.fence is not None)

    @property
    def handover_ms(self) -> int:
        """How long a planned resignation may wait for the database server or the services."""
        if self.postgresql:
            return self.postgresql.handover_ms
        return sum(service.handover_ms for service in self.services)

    @property
    def start_ms(self) -> int:
        """How long fencing and the start of all services may take."""
        times = [service.start_ms for service in self.services]
        return sum(times) + (self.fence.timeout_ms if self.fence and times else 0)


@dataclass(frozen=True, slots=True)
class Plan:
    """The whole plan of a node: its own settings, the VIPs, and the rules for holding them."""

    node: NodePlan
    vips: tuple[VipPlan, ...]
    hooks: HookPlan
    timing: Timing
    failback: bool
    takeover: bool
    """Escalate even if another machine answers for a VIP (on_conflict = "takeover")."""

    @property
    def held_vips(self) -> tuple[VipPlan, ...]:
        """The VIPs that this node may hold: none on a witness."""
        return () if self.node.is_witness else self.vips


def parse_plan(document: str | bytes) -> Plan:
    """Plan from the JSON document. Raises ValueError for another schema."""
    plan = json.loads(document)
    if plan["schema"] != SCHEMA:
        raise ValueError(f"plan schema {plan['schema']!r} is not {SCHEMA}: restart the service")
    return Plan(
        node=_node(plan),
        vips=tuple(
            VipPlan(row["name"], row["address"], row["prefix"], row["family"], row["interface"])
            for row in plan["vips"]
        ),
        hooks=_hooks(plan["hooks"]),
        timing=timing_from_ms(plan["timing_ms"]),
        failback=plan["node_process"]["failback"],
        takeover=plan["on_conflict"] == "takeover",
    )


def check_from(row: Mapping[str, Any]) -> CheckPlan:
    """One check of the document."""
    on_fail = row["on_fail"]
    return CheckPlan(
        name=row["name"],
        when=row["when"],
        on_fail=OnFail(**{**on_fail, "argv": tuple(on_fail.get("argv", ()))}),
        probes=tuple(ProbePlan(**probe) for probe in row["probes"]),
    )


def timing_from_ms(numbers: Mapping[str, Any]) -> Timing:
    """Timing from milliseconds by name; `retry` is a pair of the least and the greatest."""
    ms = dict(numbers)
    ms["retry_min"], ms["retry_max"] = ms.pop("retry")
    return Timing(**{f"{name}_ns": value * MS for name, value in ms.items()})


def _node(plan: Mapping[str, Any]) -> NodePlan:
    part = plan["node_process"]
    ipc, pki, http, watchdog = part["ipc"], plan["pki"], plan["http"], plan["watchdog"]
    return NodePlan(
        name=plan["node"],
        cluster=plan["cluster"],
        cluster_id=bytes.fromhex(plan["cluster_id"]),
        data_dir=plan["data_dir"],
        run_dir=plan["run_dir"],
        log_json=plan["log_json"],
        scheduling=plan["scheduling"],
        user=plan["user"] or "",
        authkey_file=plan["authkey_file"] or "",
        authkey_fingerprint=part.get("authkey_fingerprint", ""),
        pki=None if pki is None else PkiPlan(pki["ca"], pki["cert"], pki["key"]),
        port=plan["port"],
        listen=part["listen"],
        address=part["address"],
        members=tuple(_member(row) for row in part["members"]),
        digest=bytes.fromhex(part["digest"]),
        accept_membership=part["accept_membership"],
        stored_term=part.get("stored_term", 0),
        stored_list=tuple(part.get("stored_list", ())),
        config_digests=_digests(part["config_digests"]),
        hook_marks=_digests(part.get("hook_marks", {})),
        is_witness=plan["witness"],
        ipc=IpcPlan(
            path=ipc["path"],
            group=ipc["group"],
            admin_uids=tuple(ipc["admin_uids"]),
            authkey_file=ipc["authkey_file"],
            report_uids=tuple(ipc["report_uids"]),
        ),
        http=None if http is None else _http(http),
        lifecheck=_lifecheck(part["lifecheck"], plan["lifecheck"]),
        gate=plan["gate"],
        reset_connections=plan.get("reset_connections", False),
        watchdog_device=watchdog["device"],
        watchdog_timeout_ms=watchdog["timeout_ms"],
        self_fence=plan["self_fence"],
        packets=plan.get("packets", 1),
        record=part["record"],
        notices=tuple(part.get("notices", ())),
        history_mib=part.get("history_mib", 8),
        outage_ms=part.get("outage_ms", 0),
        postgresql=_postgresql(plan.get("postgresql")),
        services=tuple(service_from(row) for row in plan.get("services", ())),
        fence=fence_from(plan.get("fence")),
        file=plan.get("source", {}).get("file", ""),
        number=plan.get("source", {}).get("number", 0),
        file_members=tuple(_member(row) for row in part.get("file_members", ())),
    )


def _http(table: Mapping[str, Any]) -> HttpPlan:
    agent = table.get("agent")
    return HttpPlan(table["address"], table["port"], None if agent is None else Listen(**agent))


def _postgresql(table: Mapping[str, Any] | None) -> PostgresqlPlan | None:
    return None if table is None else PostgresqlPlan(**table)


def _member(row: Mapping[str, Any]) -> MemberPlan:
    return MemberPlan(
        name=row["name"],
        address=row["address"],
        port=row["port"],
        weight=row["weight"],
        priority=row["priority"],
        is_witness=row["witness"],
        pgpool_port=row["pgpool_port"],
    )


def _digests(table: Mapping[str, str]) -> tuple[tuple[str, bytes], ...]:
    return tuple(sorted((name, bytes.fromhex(digest)) for name, digest in table.items()))


def _hooks(table: Mapping[str, Any]) -> HookPlan:
    return HookPlan(
        escalation=tuple(table["escalation"] or ()),
        de_escalation=tuple(table["de_escalation"] or ()),
        state_change=tuple(table["state_change"] or ()),
        user=table["user"] or "",
        is_first=table["order"] == "hook-first",
    )


def _lifecheck(node: Mapping[str, Any], own: Mapping[str, Any] | None) -> LifecheckPlan:
    """From the node process's part, and the part of the lifecheck process, if there is one."""
    return LifecheckPlan(
        is_expected=node["expected"],
        method=node["method"],
        on_loss=node["on_loss"],
        deadtime_ms=node["deadtime_ms"],
        follows=node.get("follows", False),
        accelerators=tuple(own["accelerators"]) if own else (),
        checks=tuple(check_from(row) for row in own["checks"]) if own else (),
    )
