"""The interface between the election and the resource managers. No I/O.

A resource manager is a process that runs a workload on the coordinator. The *keeper* manages
PostgreSQL, and the *service runner* manages services and fencing. The *node process* runs the
election. On every change it sends each manager a `ClusterView`, and the manager answers with a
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
"""The names under which the managers of PostgreSQL and of services register. Without PostgreSQL,
the latter registers as KEEPER, because a node process of 0.2.0 knows only that name."""
VIEW_EVENT: Final = "council"
PEER_KEYS: Final = ("node", "weight", "note")
HANDOVER_KEYS: Final = ("needed", "heir", "done", "successor", "failure")
"""The names that released versions use in IPC messages: for a `ClusterView`, and for the fields of
`PeerView` and of `HandoverProgress`."""


class PeerView(NamedTuple):
    """A reachable member. `payload` is the state that its resource manager sends to its peers."""

    node: str
    weight: int
    payload: str


class PeerFence(NamedTuple):
    """The election's latest request to the fence device of the peer, in a two-node cluster."""

    no: int = 0
    action: Literal["", "off", "status"] = ""
    """Empty once the request is answered or withdrawn."""


PeerFenceOutcome = Literal["", "off", "on", "failed", "cancelled"]


class ClusterView(NamedTuple):
    """The state of the election, as it is sent to one resource manager.

    The field names are the keys of the IPC message. After an upgrade, the sender may run another
    version and omit a field. So a new field needs a default that keeps the earlier behaviour.
    """

    epoch: int = 0
    """The epoch in which this node was elected; 0 if it is not the coordinator."""
    coordinator: str | None = None
    need: int = 1
    """The weight of a quorum."""
    others: tuple[PeerView, ...] = ()
    weight: int = 0
    preparation: int = 0
    """The number of the planned handover for which the manager must stop its workload; 0: none."""
    successor: str = ""
    """The target of that handover; "" lets the manager choose."""
    must: bool = False
    """This node steps down even if no other node can take over."""
    inherited: int = 0
    """The last epoch whose coordinator completed a planned handover to this node; 0: none."""
    sync_ms: int = 0
    """How long this node's disk has recently needed for a sync; 0 if it is not slow."""
    paused: bool = False
    coming: tuple[tuple[str, int], ...] = ()
    """During a membership change: the names and weights of the next voters."""
    eligible: bool = True
    """This node could be coordinator, leaving aside what the PostgreSQL manager itself reports."""
    escalated: bool = False
    """The privileged guardian process has accepted this node's lease for `epoch`."""
    armed: bool = False
    """The VIPs are up, and the escalation hook has succeeded."""
    blocked: bool = False
    """The manager must not start its workload yet: PostgreSQL waits for fencing, and the services
    wait for PostgreSQL's promotion."""
    released: int = 0
    """The last epoch whose coordinator has confirmed that it stopped everything; 0: none."""
    off: bool = True
    """Only with two managers: the guardian process confirms that no VIP or workload is left."""
    fit: tuple[str, ...] = ()
    """Only for the manager of services: the peers that could become coordinator."""
    witnesses: tuple[str, ...] = ()
    """Only for the manager of services: the peers that vote but never become coordinator."""
    servers: tuple[tuple[str, str], ...] = ()
    """Names and addresses of the members that are not witnesses; empty if unknown."""
    commands: tuple[tuple[Any, ...], ...] = ()
    """Only for the manager of services: the replicated commands, as `MaintenanceEntry` rows."""
    stores: tuple[tuple[str, bool], ...] = ()
    """Only for the manager of services: each peer that stores `quorumdog service` commands, and
    whether it has all of them."""
    stopping: tuple[str, ...] = ()
    """The peers whose daemons are stopping. They still vote, but will not take over."""
    two_node: str = ""
    """The two-node mode that is in effect; "" if there is none."""
    pair_peer: str = ""
    """With such a mode: the other voter. Two quorums may then have no member in common."""
    vote_source: str = ""
    """The lower-case `VoteSource` of the deciding vote; "" if this node does not have it."""
    was_away: bool = False
    """This node was frozen or had no network, and its view of the peer may be from before that."""
    peer_fence: PeerFence = PeerFence()
    vote_since_ms: int = 0
    """BOOTTIME since which this node has had the deciding vote without interruption; 0: not."""
    incarnation: str = ""
    """Identifies the node process."""
    peer_exited: bool = False
    """The last known node process of `pair_peer` has announced its exit."""
    isolated: bool = False
    """In a pair: this node has no network, or no gateway answers. Used only in messages."""
    provider_fails: bool = False
    """This node could not claim one of the external addresses."""

    def voters(self, own: str) -> Weights:
        """Return the voting weights of this node, called `own`, and of its reachable peers."""
        weights = {own: self.weight} | {peer.node: peer.weight for peer in self.others}
        coming = Weights(dict(self.coming)) if self.coming else None
        return Weights(weights, coming, total=2 * self.need - 1)

    def has_quorum(self, names: Collection[str], own: str) -> bool:
        return self.voters(own).has_quorum(names)

    def to_message(self) -> dict[str, object]:
        others = [dict(zip(PEER_KEYS, peer, strict=True)) for peer in self.others]
        return {"event": VIEW_EVENT, **self._asdict(), "others": others}

    @classmethod
    def from_message(cls, message: Mapping[str, Any]) -> "ClusterView":
        """Decode a view from an IPC message, ignoring keys that this version does not know."""
        values = {key: _frozen(message[key]) for key in cls._fields if key in message}
        rows = message["others"]
        values["others"] = tuple(PeerView(*(row[key] for key in PEER_KEYS)) for row in rows)
        values["peer_fence"] = PeerFence(*values.get("peer_fence", ()))
        return cls(**values)


NO_VIEW: Final = ClusterView()
"""A manager's view before the first message of the node process."""


class HandoverProgress(NamedTuple):
    """A resource manager's progress in stopping its workload for a planned handover."""

    needed: bool = False
    """A workload runs here, and must be stopped cleanly before the node steps down."""
    can_succeed: bool = False
    """This node will be eligible once the coordinator has stopped its workload."""
    done: int = 0
    """The number (`ClusterView.preparation`) of the last handover that this manager has finished
    preparing; 0: none."""
    successor: str = ""
    """The node that has everything it needs to take over; "" if any node may."""
    failure: str = ""
    """Why the handover with the number `done` failed; "" if it succeeded."""


class ResourceReport(NamedTuple):
    """Everything that the election knows about one resource manager."""

    ineligible: Reason | None = None
    """Why this node must not be the coordinator."""
    unsuitable: str = ""
    """Why another eligible node would be a better coordinator; "" if there is no such reason."""
    ready_epoch: int = 0
    """The last epoch in which this manager allows the node to begin acquiring the VIPs."""
    completed_epoch: int = 0
    """The epoch in which this manager completed the step that the other one waits for: fencing (for
    services), or a primary that a quorum has confirmed (for PostgreSQL)."""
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
    """How long a sync takes on the workload's disks, which raises time limits; 0: not slow."""

    @property
    def ineligible_text(self) -> str:
        return self.ineligible.text if self.ineligible else ""

    def to_message(self) -> dict[str, object]:
        """Encode this report for the IPC request that carries it to the node process."""
        code = self.ineligible.code if self.ineligible else ""
        return {
            "verdict": "alive",
            "reason": self.warning,
            "elsewhere": self.ineligible_text,
            "veto": self.unsuitable,
            "note": self.payload,
            "consent": self.ready_epoch,
            "preparation": dict(zip(HANDOVER_KEYS, self.handover, strict=True)),
            "manager": {
                "code": code,
                "completed": self.completed_epoch,
                "record": self.record,
                "sync_ms": self.sync_ms,
            },
        }


class NodeChannel(Protocol):
    """A resource manager's connection to the node process, which runs the election."""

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

    def update_cluster(self, view: ClusterView) -> None: ...

    def report(self) -> ResourceReport | None:
        """Return the manager's report; None until it has evaluated the latest cluster view."""

    def execute(self, command: Mapping[str, Any]) -> None:
        """Begin an operator's command, and answer it with `NodeChannel.reply`."""

    def apply_plan(self, plan: Plan) -> None:
        """Apply a reloaded configuration."""


def _frozen(value: Any) -> Any:  # noqa: ANN401 - any JSON value
    return tuple(map(_frozen, value)) if isinstance(value, list) else value
