"""The structure of a `status` reply. docs/reference/ipc.md describes the fields.

Readers pass a reply through `parse.normalize`, after which every field exists and has its type.
Fields may be added, but never removed or redefined; `SCHEMA` versions their meaning.
"""

from typing import Final, NotRequired, TypedDict

from watchdog.status.reasons import ReasonCode
from watchdog.status.workload_roles import InstanceState, RoleCode

SCHEMA: Final = 1


class QuorumStatus(TypedDict):
    have: int
    need: int
    ok: bool


class MemberStatus(TypedDict):
    name: str
    address: str
    port: int
    weight: int
    witness: bool
    joining: bool


class MembershipStatus(TypedDict):
    stored: bool
    number: int
    changing: bool
    standing: str
    seats: list[MemberStatus]
    earlier_version: list[str]
    file_differs: list[str]


class ProbeStatus(TypedDict):
    kind: str
    verdict: str
    reason: str
    pending: str
    last_s: float | None
    runs: int | None
    failures: int | None


class CheckStatus(TypedDict):
    name: str
    verdict: str
    reason: str
    pending: str
    failing: bool | None
    """A probe fails, but that has not changed the verdict yet."""
    on_fail: str
    when: str
    age_s: float | None
    last_s: float | None
    fail_count: int | None
    overdue: bool | None
    changed: str | None
    changed_left_s: float | None
    probes: list[ProbeStatus]


class HeartbeatStatus(TypedDict):
    """The health-check heartbeat statistics for one peer, in both directions."""

    node: str
    verdict: str
    heard_s: float | None
    rtt_ms: float | None
    loss_in_percent: float | None
    loss_out_percent: float | None
    heard_by_it: bool | None


class ClientStatus(TypedDict):
    """A client of the control socket that sends health-check results."""

    name: str
    pid: int
    uid: int
    builtin: bool


class LifecheckStatus(TypedDict):
    method: str
    expected: bool
    running: bool
    starting: bool
    answering: bool
    verdict: str | None
    reason: str
    checks: list[CheckStatus]
    accelerators: list[str]
    clients: list[ClientStatus]
    heartbeat: list[HeartbeatStatus]


class DrbdStatus(TypedDict):
    """What DRBD reports on one node, in its own terms."""

    resource: str
    role: str
    connection: str
    disk: str
    peer_disk: str
    suspended: str
    synced_percent: int | None


class ServiceInstance(TypedDict):
    """A service on one node. `barred_s` is how much longer the service is banned from that node."""

    state: InstanceState
    fail_count: int
    starts: int
    why: str
    failed_action: str | None
    """If `why` has the form `ACTION: ERROR`, that action, else ""; None if it was not sent."""
    barred_s: float | None
    syncing: bool
    lag: float | None
    """How far the instance is behind, in the service's `lag_unit`; None if that is unknown."""
    lag_s: float | None
    lag_why: str
    drbd: DrbdStatus | None


class StopRequest(TypedDict):
    by: str
    reason: str


class ServiceRecordStatus(TypedDict):
    """Where the data of a promotable service is. Amounts are in the service's `lag_unit`."""

    primary: str
    replicas: list[str]
    matching: list[str]
    empty: list[str]
    absent: list[str]
    exempt: list[str]
    ahead: dict[str, int]
    """Without a primary: what each peer with a comparable position has beyond this node."""
    unapplied: int


class ServiceStatus(TypedDict):
    """The state of a service on all nodes.

    `probe_ms` and `probe_timeout_ms` are the duration and the timeout of its local monitor action.
    """

    name: str
    agent: str
    lag_unit: str
    where: str
    state: InstanceState
    node: str | None
    stopped: StopRequest | None
    hold: str
    """Why there is no primary until an operator acts, with the remedy; "" if none has to."""
    record: ServiceRecordStatus | None
    fallback: bool | None
    """Whether the primary has outdated its replica; None without `synchronous_fallback`."""
    probe_ms: float | None
    probe_timeout_ms: float | None
    nodes: dict[str, ServiceInstance]


class ServicesStatus(TypedDict):
    """The services in start order, and what the coordinator is waiting for."""

    waiting: str
    list: list[ServiceStatus]


class StandbyStatus(TypedDict):
    """A PostgreSQL standby, as the primary sees it."""

    node: str
    state: str
    behind_bytes: float | None
    behind_s: float | None
    replay_behind_bytes: float | None


class NodePostgresql(TypedDict):
    """The server of one member. `role` is text for operators, such as "asynchronous standby"."""

    role: str
    role_code: RoleCode
    timeline: int | None
    lag_bytes: int | None
    phase: str | None


class PostgresqlStatus(TypedDict):
    role: RoleCode
    """PRIMARY or STANDBY."""
    age_s: float
    synchronous: str
    commits_wait: bool | None
    failover: str
    standbys: list[StandbyStatus]
    behind_bytes: float | None
    replay_behind_bytes: float | None
    replay_lag_bytes: int | None
    streaming: bool
    receive_stalled: bool
    replay_stalled: bool
    replay_paused: bool
    loss_bytes: float | None
    loss_s: float | None
    advice: list[str]


class MaintenanceStatus(TypedDict):
    """A drain, a pause or a scheduled switchover."""

    kind: str
    node: str | None
    by: str
    on: str
    reason: str
    since: str
    until: str | None
    age_s: float
    left_s: float | None


class LinkStatus(TypedDict):
    """One of the two redundant network paths to a peer.

    `connected` is true for the path that currently carries the TLS connection.
    """

    address: str
    up: bool
    connected: bool
    problem: str


class NodeStatus(TypedDict):
    name: str
    id: int
    address: str
    port: int
    state: str | None
    role: str
    priority: int
    eligible: bool
    reachable: bool
    stale: bool
    """Only its UDP heartbeats arrive, so the fields that it reports itself are empty."""
    healthy: bool | None
    elsewhere: bool
    drained: bool
    last_served_at: str | None
    last_heard_s: float | None
    rtt_ms: float | None
    udp: bool | None
    last_round: str | None
    links: list[LinkStatus]
    checks: dict[str, CheckStatus]
    called_dead_by: list[str]
    postgresql: NodePostgresql | None
    postgresql_paused: bool
    postgresql_starting: bool
    services: dict[str, str] | None
    """The state of each service on this member, by service name.

    This is filled even in a reply from a witness, in which `StatusReply.services` is None.
    """
    vetoed: bool
    config_differs: list[str]
    reason: str
    reason_code: ReasonCode
    reason_form: str
    alarms: list[str]


class VipProbeStatus(TypedDict):
    """The result of a probe from `node` to `target`, such as a port or URL, at a VIP.

    `ok` is None if the probe is inconclusive.
    """

    node: str
    target: str
    ok: bool | None
    detail: str
    pending: bool
    outage_s: float | None


class VipStatus(TypedDict):
    name: str
    address: str
    held: bool
    probes: list[VipProbeStatus]


class ExternalStatus(TypedDict):
    """An address that a provider, such as a cloud API, routes to the coordinator.

    `state` is the provider's last answer to the coordinator.
    """

    name: str
    address: str
    state: str
    arrived: bool
    detail: str


MoveStatus = TypedDict(
    "MoveStatus",
    {
        "from": str | None,
        "to": str,
        "at": str,
        "reason": str,
        "reason_code": ReasonCode,
        "reason_form": str,
    },
)


class ReloadStatus(TypedDict):
    """The result of the last reload. `restart` lists the changes that need a restart."""

    at: str
    by: str
    ok: bool
    restart: list[str]


class KeyStatus(TypedDict):
    """The cluster keys as fingerprints, and the progress of a rotation."""

    used: str | None
    new: str | None
    old: str | None
    waiting_for: dict[str, str]
    locked_out: list[str]
    unsaved: list[str]
    fault: str
    pki: bool


class RefusalCount(TypedDict):
    count: int
    last_address: str
    last_ago_s: float
    detail: str


class AlarmStatus(TypedDict):
    name: str
    text: str


class PastAlarmStatus(AlarmStatus):
    at: str
    times: int


class FailoverProblem(TypedDict):
    """A problem of the cluster. If `blocking`, it keeps a node from voting or taking over."""

    node: str | None
    code: str
    text: str
    remedy: str
    blocking: bool
    severity: str
    blocks_switchover: bool
    """A switchover to `node` would be refused, or would not restore the whole service."""
    repair: NotRequired[str]
    """What replaces `remedy` after a failed drill, if anything does; "" for no advice."""


class FailoverStatus(TypedDict):
    """Whether one of `candidates` would take over if the coordinator died now."""

    state: str
    candidates: list[str]
    successors: list[str] | None
    """The possible targets of a switchover, best first, including any that are not ready.

    None if the daemon has not assessed the failover; `health` then derives them (`released`).
    """
    problems: list[FailoverProblem]


class TwoNodeStatus(TypedDict):
    """How a cluster of two nodes handles the loss of one node (the option `two_node`).

    `mode` is the mode in effect. If it differs from the `configured` mode, `reason` says why.
    """

    configured: str
    mode: str
    reason: str
    peer: str | None
    deciding_vote: str | None
    waiting: str
    """Why this node does not take over from its absent peer; "" unless it is waiting."""
    vip_answers: bool
    """True if it waits because the VIP still answers, so the peer is probably serving."""
    takeover_command: str | None
    """The command with which an operator lets this node take over from its absent peer.

    None if the node is not waiting, has no network, or gets no answer from a gateway.
    """


class ElectionStatus(TypedDict):
    """The status fields that the election core computes and the reply includes unchanged."""

    state: str
    phase: str
    quorum: QuorumStatus
    coordinator: str | None
    term: int
    epoch: int
    lease_left_ms: int
    escalated: bool
    coordinator_ready: bool
    memory: str
    sitout_left_ms: int
    unfit: str
    unfit_code: ReasonCode
    uplink: str
    waiting_for: list[str]
    may_form: bool
    called_dead: dict[str, dict[str, str]]
    gate: str
    watchdog: str
    two_node: TwoNodeStatus | None


class StatusReply(ElectionStatus):
    """The whole `status` reply. Older daemons omit the fields that are marked `NotRequired`."""

    schema: int
    cluster: str
    local: str
    hook_runs_s: NotRequired[float | None]
    hook_timeout_s: float
    handover_timeout_s: float
    failover: FailoverStatus | None
    lifecheck: LifecheckStatus
    services: ServicesStatus | None
    postgresql: PostgresqlStatus | None
    postgresql_problems: list[dict[str, str]] | None
    membership: MembershipStatus | None
    planned_work: list[MaintenanceStatus]
    nodes: list[NodeStatus]
    vips: list[VipStatus]
    external: list[ExternalStatus]
    external_timeout_s: float
    last_move: MoveStatus | None
    last_reload: ReloadStatus | None
    scheduling: str
    authkey_fingerprint: str | None
    key: KeyStatus | None
    stalls: dict[str, int]
    datagrams: dict[str, int]
    refusals: dict[str, RefusalCount]
    alarms: list[AlarmStatus]
    past_alarms: list[PastAlarmStatus]
    warnings: list[str]
    warning_codes: list[str]
