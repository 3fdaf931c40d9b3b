"""The interface between the election and the resource managers. No I/O.

A resource manager is a process that runs a workload on the coordinator. The *keeper* manages
PostgreSQL, and the *service runner* manages services and fencing. The *node process* runs the
election. On every change it sends each manager an `ElectionView`, and the manager answers with a
`ResourceReport`. `watchdog.core.resources` combines the reports.

Each manager also sends its state (the *payload*) to the same manager on the other nodes. The
election's messages carry the payload, but the election only compares its start with
`ResourceReport.record`. The node process reads it for `status`, and adds a problem to the payload
of a keeper that has stopped reporting.
"""

from collections.abc import Collection, Mapping
from typing import Any, Final, Literal, NamedTuple, Protocol

from watchdog.plan.model import Plan
from watchdog.quorum import Weights
from watchdog.status.reasons import Reason

KEEPER: Final = "keeper"
RUNNER: Final = "runner"
"""The names under which the PostgreSQL manager and the service manager register with the node
process. On a node without PostgreSQL, the service manager registers as KEEPER, because a node
process of version 0.2.0 knows only that name."""
RUNNER_HUNG: Final = "hung"
STOP_UNCONFIRMED: Final = "unconfirmed"
"""The words that a node process sends in place of an absent service runner's payload: the runner is
not worth waiting for, and nothing has confirmed that the services have stopped."""
STRAY_FOUND: Final = "stray"
"""Precedes STOP_UNCONFIRMED if the runner had found an instance that no lease covers."""
RESTART_MS: Final = 10_000
"""How long a report of an unconfirmed stop outlasts its sender, which may only be restarting.
Without a fence, a node that stays unreachable is taken to be off, as in any other failover."""
VIEW_EVENT: Final = "council"
PEER_KEYS: Final = ("node", "weight", "note")
"""The spellings that released versions expect in IPC messages: the event name of an `ElectionView`,
and the JSON keys for the fields of `PeerView`."""


class PeerView(NamedTuple):
    """A reachable member. `payload` is the state that its resource manager sends to its peers."""

    node: str
    weight: int
    payload: str


class PeerFence(NamedTuple):
    """The election's latest request to the fence device of the peer, in a two-node cluster."""

    no: int = 0
    action: Literal["", "off", "status"] = ""
    """What the fence device must do: power the peer off, or report its power status. It is empty
    once the request has been answered or withdrawn."""


PeerFenceOutcome = Literal["", "off", "on", "failed", "cancelled"]


class ElectionView(NamedTuple):
    """The state of the election, as it is sent to one resource manager.

    The field names are the keys of the IPC message. After an upgrade, the sender may run another
    version and omit a field. So a new field needs a default that keeps the earlier behaviour.
    """

    epoch: int = 0
    """The epoch in which this node was elected; 0 if it is not the coordinator."""
    coordinator: str | None = None
    need: int = 1
    """The total vote weight that is needed for a quorum."""
    others: tuple[PeerView, ...] = ()
    weight: int = 0
    preparation: int = 0
    """The number of the planned handover for which the manager must now stop its workload, or 0 if
    no handover is in progress."""
    successor: str = ""
    """The node that should take over in the planned handover; "" lets the manager choose."""
    must: bool = False
    """True if the planned handover must proceed even if no other node can take over."""
    inherited: int = 0
    """The last epoch whose coordinator completed a planned handover to this node, or 0."""
    sync_ms: int = 0
    """How long this node's disk has recently needed for a sync; 0 if it is not slow."""
    paused: bool = False
    coming: tuple[tuple[str, int], ...] = ()
    """During a membership change: the names and weights of the next voters."""
    eligible: bool = True
    """True if this node could be coordinator. The PostgreSQL manager's own report is not taken into
    account."""
    escalated: bool = False
    """The privileged guardian process has accepted this node's lease for `epoch`."""
    armed: bool = False
    """The VIPs are up, and the escalation hook has succeeded."""
    blocked: bool = False
    """The manager must not start its workload yet: PostgreSQL waits for fencing, and the services
    wait for PostgreSQL's promotion."""
    released: int = 0
    """The last epoch whose coordinator has confirmed that it released its VIPs and stopped its
    workloads, or 0 if none has."""
    off: bool = True
    """True if the guardian process has confirmed that no VIP or workload is active on this node.
    The field is always True unless the node runs both resource managers."""
    fit: tuple[str, ...] = ()
    """The peers that could become coordinator. Only the service runner receives this."""
    witnesses: tuple[str, ...] = ()
    """The peers that vote but never become coordinator. Only the service runner receives this."""
    servers: tuple[tuple[str, str], ...] = ()
    """Names and addresses of the members that are not witnesses; empty if unknown."""
    commands: tuple[tuple[Any, ...], ...] = ()
    """The operators' commands that the cluster replicates to all nodes, as `MaintenanceEntry` rows.
    Only the service runner receives this."""
    stores: tuple[tuple[str, bool], ...] = ()
    """The name of each peer that stores `quorumdog service` commands, and whether its copy of them
    is complete. Only the service runner receives this."""
    stopping: tuple[str, ...] = ()
    """The peers whose daemons are stopping. They still vote, but will not take over."""
    two_node: str = ""
    """The two-node mode that is in effect; "" if there is none."""
    pair_peer: str = ""
    """The name of the other voter if a two-node mode is in effect. In such a mode, either node may
    form a quorum alone, so two successive quorums need not have a member in common."""
    vote_source: str = ""
    """How this node got the deciding vote, which lets one node of a pair lead without the other. It
    is the name of a `VoteSource` in lower case, or "" if this node does not have that vote."""
    was_away: bool = False
    """True if this node was frozen or had no network, so that what it knows about its peer may be
    out of date."""
    peer_fence: PeerFence = PeerFence()
    vote_since_ms: int = 0
    """The CLOCK_BOOTTIME since which this node has continuously had the deciding vote of a two-node
    cluster, or 0 if it does not have that vote."""
    incarnation: str = ""
    """The ID of the current run of the node process. It changes when that process restarts."""
    peer_exited: bool = False
    """True if the other node of a two-node cluster has announced that its node process exits, and
    no newer process has been seen there."""
    isolated: bool = False
    """True if this node of a two-node cluster has no network, or no gateway answers it. This
    affects only the messages shown to operators."""
    provider_fails: bool = False
    """True if this node could not have an external address, such as a cloud IP, routed to
    itself."""
    called_dead: tuple[str, ...] = ()
    """The members that a quorum reports dead. They should take over only if their data is needed,
    or no other node can."""
    served_epoch: int = 0
    """The last epoch in which this node has served since `vote_since_ms`, or 0."""
    declared_off: tuple[str, ...] = ()
    """The members that have lost their vote. For the coordinator of a pair: the peer, from a
    takeover or its exit until it supports this node again."""
    has_indirect_candidate: bool = False
    """A healthy node that only a peer reaches could take over. Only the runner receives this."""
    unstopped: tuple[str, ...] = ()
    """The unreachable peers that have reported an unfinished stop within the last RESTART_MS."""
    has_failed: bool = False
    """The reason for the handover is that this node cannot serve clients."""
    relayed_stops: tuple[tuple[str, str], ...] = ()
    """Each (node, peer) where that peer's node process reports an unfinished stop on that node."""
    peer_returned: bool = False
    """The peer of a pair is `declared_off`, but has been heard since `vote_since_ms`."""
    has_escalation_failed: bool = False
    """This node has just been elected, but could not begin to serve."""
    unreported: tuple[str, ...] = ()
    """The peers whose payloads predate this node's election, unless it has the deciding vote of a
    pair. Only the keeper receives this."""

    def voters(self, own: str) -> Weights:
        """Return the voting weights of this node, called `own`, and of its reachable peers."""
        weights = {own: self.weight} | {peer.node: peer.weight for peer in self.others}
        coming = Weights(dict(self.coming)) if self.coming else None
        return Weights(weights, coming, total=2 * self.need - 1)

    def has_quorum(self, names: Collection[str], own: str) -> bool:
        return self.voters(own).has_quorum(names)

    def to_message(self) -> dict[str, object]:
        others = [dict(zip(PEER_KEYS, peer, strict=True)) for peer in self.others]
        message = {"event": VIEW_EVENT, **self._asdict(), "others": others}
        if not self.servers:
            del message["servers"]  # a manager of 0.2.0 would forget the members
        return message

    @classmethod
    def from_message(cls, message: Mapping[str, Any]) -> "ElectionView":
        """Decode a view from an IPC message, ignoring keys that this version does not know."""
        values = {key: _frozen(message[key]) for key in cls._fields if key in message}
        rows = message["others"]
        values["others"] = tuple(PeerView(*(row[key] for key in PEER_KEYS)) for row in rows)
        values["peer_fence"] = PeerFence(*values.get("peer_fence", ()))
        return cls(**values)


NO_VIEW: Final = ElectionView()
"""A manager's view before the first message of the node process."""


class HandoverProgress(NamedTuple):
    """A resource manager's progress in stopping its workload for a planned handover."""

    is_needed: bool = False
    """A workload runs here, and must be stopped cleanly before the node steps down."""
    can_succeed: bool = False
    """This node will be eligible once the coordinator has stopped its workload."""
    done: int = 0
    """The number (`ElectionView.preparation`) of the last handover that this manager has finished
    preparing; 0: none."""
    successor: str = ""
    """The node that has everything it needs to take over; "" if any node may."""
    failure: str = ""
    """Why the handover with the number `done` failed; "" if it succeeded."""
    cause: str = ""
    """The keeper's `failure` without its remedy, and with the node's name. Only for display."""
    remedy: str = ""


class ResourceReport(NamedTuple):
    """Everything that the election knows about one resource manager.

    Add a field at the end, with a default that suits an older manager; see `report_codec`.
    """

    ineligible: Reason | None = None
    """Why this node must not be the coordinator."""
    unsuitable: str = ""
    """Why another eligible node would be a better coordinator; "" if there is no such reason."""
    ready_epoch: int = 0
    """The last epoch in which this manager allows the node to begin acquiring the VIPs."""
    completed_epoch: int = 0
    """The epoch in which this manager finished the work that the other manager waits for. The
    service runner sets it after fencing, and the keeper once a quorum has confirmed its primary."""
    handover: HandoverProgress = HandoverProgress()
    payload: str = ""
    """The state that this manager sends to the managers of the same kind on all other nodes."""
    record: str | None = ""
    """Identifies the state that a quorum of the voters must have on disk.

    Every manager that has stored this state begins its `payload` with this string. "" if there is
    no such state. None while the local state may be incomplete, which delays membership changes.
    """
    warning: str = ""
    """A problem that `status` shows, and that causes no failover."""
    sync_ms: int = 0
    """How long an fsync takes on the workload's disks, or 0 if they are not slow. Time limits are
    extended accordingly."""
    measured_ms: int = 0
    """The CLOCK_BOOTTIME at which the keeper last examined its asynchronous primary; 0 if it has
    none. `watchdog.core.health.silent_keeper` acts if this stops advancing."""
    promised_until_ms: int = 0
    """The CLOCK_BOOTTIME until which the standby of a pair relies on the keeper to hold back
    commits beyond `lag_max_mib`; 0 if it does not."""
    is_killable: bool = False
    """A failover after a kill of the workload would lose no acknowledged data."""
    postmaster: int = 0
    """The pid to watch if this is the keeper's last report; 0 if it has found no server."""
    ineligible_form: str = ""
    """The `ReasonForm` that the node process gives `ineligible`, unless its code implies one."""
    warning_occurrence: str = ""
    """The `Occurrence` of `warning` as JSON."""
    pulse: int = 0
    """Changes every second during a handover; see `watchdog.core.health.hung_runner`."""
    verified_ms: int = 0
    """The published commit policy holds unless a configuration file has changed since this
    CLOCK_BOOTTIME; 0 if the keeper cannot tell."""
    instance_failures: int = 0
    """How often the local instances of promotable services have failed."""

    @property
    def ineligible_text(self) -> str:
        return self.ineligible.text if self.ineligible else ""

    @property
    def ineligible_code(self) -> str:
        return self.ineligible.code.value if self.ineligible else ""


class NodeChannel(Protocol):
    """A resource manager's connection to the node process, which runs the election."""

    def is_silent(self) -> bool:
        """Return True if the node process has stopped answering, so its last view may be old."""

    def publish(self) -> None:
        """Send the manager's report if it has changed."""

    def send_status(self, body: Mapping[str, object]) -> None:
        """Send the manager's part of `quorumdog status` to the node process, if it changed."""

    def reply(self, command: Mapping[str, Any], text: str, *, ok: bool) -> None:
        """Answer an operator's command."""


class ResourceManager(Protocol):
    """The interface of the PostgreSQL and service managers. Only `run` may block or await."""

    async def run(self, node: NodeChannel) -> None:
        """Manage the workload until cancelled. Cancellation leaves the workload running."""

    def update_cluster(self, view: ElectionView) -> None: ...

    def report(self) -> ResourceReport | None:
        """Return the manager's report; None until it has evaluated the latest cluster view."""

    def execute(self, command: Mapping[str, Any]) -> None:
        """Begin an operator's command, and answer it with `NodeChannel.reply`."""

    def apply_plan(self, plan: Plan) -> None:
        """Apply a reloaded configuration."""


def _frozen(value: Any) -> Any:  # noqa: ANN401 - any JSON value
    return tuple(map(_frozen, value)) if isinstance(value, list) else value
