"""The requests, native commands and replies of the control socket, as dataclasses. No I/O.

The request types are pgpool's, plus `q` for quorumdog's native commands ("verbs"). `ipc.requests`
validates each frame and builds these dataclasses, so a handler never receives an invalid request.
`Handler` and `Channel` are the whole interface between the server and the daemon.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal, Protocol

from ipc.words import BAD, IN_TRANSITION, OK, TIMED_OUT

Verdict = Literal["alive", "dead", "unknown"]


class BadRequestError(ValueError):
    """The request is invalid; the text is sent to the client."""


class Channel(Protocol):
    """The interface through which the daemon sends notifications to a subscribed client."""

    @property
    def id(self) -> int:
        """The connection ID, which the server never reuses."""

    def push(self, kind: str, body: dict[str, object]) -> None:
        """Queue a frame for the client. A client that reads too slowly is disconnected."""


@dataclass(frozen=True, slots=True)
class Client:
    """A client's credentials (SO_PEERCRED). `channel` is None unless the client has subscribed."""

    pid: int
    uid: int
    gid: int
    channel: Channel | None = None


@dataclass(frozen=True, slots=True)
class NodeList:
    """pgpool request `3`: describe the node with ID `node_id`, or all nodes for a negative ID."""

    node_id: int


@dataclass(frozen=True, slots=True)
class StatusChange:
    """pgpool request `2`: `status` is 1 (node dead), 2 (node alive) or 3 (health checks began)."""

    node_id: int
    status: int
    message: str


@dataclass(frozen=True, slots=True)
class Variable:
    """pgpool request `v`: return a variable such as WDState. The name is case-insensitive."""

    name: str


@dataclass(frozen=True, slots=True)
class Register:
    """Request `0`: subscribe to node list changes and, with `native`, to quorumdog's own events."""

    name: str
    native: bool
    lease: bool = False
    """Repeat `armed` with its validity at each renewal of the lease."""
    no_nodes: bool = False
    """Omit the node list from the reply, and do not push it."""


@dataclass(frozen=True, slots=True)
class Status:
    """Command: return the status of this node and its view of the cluster."""


@dataclass(frozen=True, slots=True)
class Ping:
    """Command: return an empty reply, to show that the daemon responds."""


@dataclass(frozen=True, slots=True)
class Form:
    """Command: bootstrap a new cluster, once only, without waiting for all configured nodes."""


@dataclass(frozen=True, slots=True)
class LeaveOut:
    """Command: remove the votes of `nodes`, which are permanently switched off."""

    nodes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ChangeMembers:
    """Command: change the cluster membership. `add` and `replace` map node names to addresses."""

    add: Mapping[str, str]
    remove: tuple[str, ...]
    replace: Mapping[str, str]
    witness: bool = False
    """Add the nodes as witnesses, which vote but never become coordinator."""
    tie_breaker: str | None = None
    """The new tie-breaker node. None keeps the current one while it remains a member."""
    dry_run: bool = False
    by: str = ""
    no_tie_breaker: bool = False
    """Remove the tie-breaker, so that all votes have their configured weight."""


@dataclass(frozen=True, slots=True)
class Switchover:
    """Command: move the coordinator role to node `to`, or to the best other node if None."""

    to: str | None
    reason: str
    dry_run: bool
    force: bool = False
    """Switch over even if the target node is predicted to be unable to serve.

    The checks that protect against data loss still apply.
    """
    for_removal: bool = False
    """The coordinator is about to be removed. This only affects how the move is described."""


@dataclass(frozen=True, slots=True)
class RestartServers:
    """Command: pass a request of `quorumdog postgresql restart` to `node`, or to all nodes.

    The client repeats it until the reply has their answers. An empty `action` withdraws it.
    """

    id: int
    round: int = 0
    action: str = ""
    node: str = ""
    pid: int = 0


@dataclass(frozen=True, slots=True)
class Drill:
    """Command: test `nodes`, or all standbys, by switching over to each in turn.

    With `id`, return the progress of that running drill instead, or cancel it.
    """

    nodes: tuple[str, ...] = ()
    hold_ms: int = 0
    ignore_ports: tuple[int, ...] = ()
    dry_run: bool = False
    id: int = 0
    cancel: bool = False
    has_test: bool = False
    """Whether the client tests the service itself after each move (`quorumdog drill --test`).

    The daemon requests each run by putting a new number into the field `test` of its progress
    report. The client sends that number back in `test`, with the result in `test_error`.
    """
    test: int = 0
    test_error: str = ""
    """Why the client's test with the number `test` failed; empty if it passed."""


@dataclass(frozen=True, slots=True)
class PlanWork:
    """Command: drain `node`, pause the cluster, or schedule a switchover."""

    kind: Literal["drain", "pause", "switchover"]
    node: str | None
    for_ms: int | None
    """How long the drain or pause lasts, or how long to wait before the switchover.

    None means that a drain or pause never expires. 0 cancels an earlier command of this kind.
    """
    reason: str = ""
    by: str = ""
    """The user who issued the command, if the request includes one."""


@dataclass(frozen=True, slots=True)
class Inform:
    """Command: report `node` as dead or alive, until the opposite is reported."""

    node: str
    verdict: Literal["dead", "alive"]
    message: str


@dataclass(frozen=True, slots=True)
class Preparation:
    """The progress of stopping PostgreSQL or other services cleanly before a planned switchover."""

    needed: bool = False
    """The coordinator must stop a resource, such as PostgreSQL, before it steps down."""
    heir: bool = False
    """This node can take over once the current coordinator has stopped its resources."""
    done: int = 0
    """The ID of the last switchover preparation that has finished; 0 if there is none."""
    successor: str = ""
    """The node that is ready to take over."""
    failure: str = ""
    """Why the last switchover preparation failed; empty if it succeeded."""


@dataclass(frozen=True, slots=True)
class ManagerDetails:
    """The health report fields that only the PostgreSQL manager and the service manager send."""

    code: str = ""
    """A machine-readable code for why this node is ineligible for the VIPs."""
    completed: int = 0
    """The epoch for which the sender has finished fencing or promotion; 0 if there is none.

    An epoch is a number that identifies one period in which a node is the coordinator.
    """
    record: str | None = None
    """A string that identifies the state that the sending manager has stored; None if unknown.

    A manager on another node that has stored the same state begins its `NodeHealth.note` with this
    string. The daemon can therefore tell which nodes have it, without parsing that state.
    """
    sync_ms: int = 0
    """How long a flush to PostgreSQL's disks takes, in ms; 0 if the disks are not slow."""
    measured_ms: int = 0
    """The CLOCK_BOOTTIME at which an asynchronous primary was last examined; 0 if none runs."""
    promised_until_ms: int = 0
    """The CLOCK_BOOTTIME until which the sender must limit that primary's commits, or 0."""
    killable: bool = False
    """Whether a failed node may kill the sender's workload when the sender hangs."""
    postmaster: int = 0
    """The pid of the PostgreSQL server that the sender has last found; 0 if there is none."""
    numbers: tuple[tuple[str, int], ...] = ()
    """Each key with a non-negative integer, including those that have no field above."""
    form: str = ""
    """Selects the wording of the reason that has `code`."""
    occurrence: str = ""
    """The code, variant and fields of the warning in `NodeHealth.reason`, as JSON."""
    failure_cause: str = ""
    """With `failure_remedy`: why a handover has failed, worded for readers on any node."""
    failure_remedy: str = ""


@dataclass(frozen=True, slots=True)
class NodeHealth:
    """This node's health, as reported by the health checks or the PostgreSQL or service manager."""

    verdict: Verdict
    reason: str
    epoch: int
    """Restricts the verdict to one period in which this node holds the VIPs.

    The value is the number (epoch) of that period. With 0, the verdict applies at all times.
    """
    veto: str
    """Why another node should be coordinator if one is available; empty if there is no reason."""
    handicap: int
    """The amount subtracted from the node's election priority."""
    elsewhere: str | None = None
    """Why this node is ineligible for the VIPs; empty if it is eligible, None if not reported."""
    note: str = ""
    """Opaque state that this node's PostgreSQL or service manager sends to its peers."""
    consent: int = 0
    """The latest epoch in which the sending manager allows this node to add the VIPs; 0 if none.

    An epoch is a number that identifies one period in which a node is the coordinator.
    """
    preparation: Preparation = Preparation()
    manager: ManagerDetails = ManagerDetails()


@dataclass(frozen=True, slots=True)
class PeerHealth:
    """The health of another node, as reported by a health-check client."""

    verdict: Verdict
    reason: str


@dataclass(frozen=True, slots=True)
class Report:
    """A complete health report from a subscribed client; it replaces that client's previous one."""

    own: NodeHealth
    peers: Mapping[str, PeerHealth]
    valid_ms: int
    """How long this report is valid. Unless it is renewed, its verdicts then become "unknown"."""


@dataclass(frozen=True, slots=True)
class Answer:
    """A subscribed client's response to the daemon's request with ID `rid`."""

    rid: int
    ok: bool
    body: dict[str, object]


@dataclass(frozen=True, slots=True)
class History:
    """Command: return a page of the event history of every node, or only of `node`."""

    node: str | None
    before: int
    """Return only entries with a lower sequence number; 0 means no limit."""
    until_ms: int
    """Return only entries up to this Unix time in ms (the node's clock); 0 means no limit."""
    moves: bool = False
    """Return only entries that record a move of the VIPs."""


@dataclass(frozen=True, slots=True)
class CheckSet:
    """Command: override settings of health check `name` until the checks reload or restart."""

    name: str
    settings: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class CheckReset:
    """Command: clear the counters and the temporary settings of health check `name`."""

    name: str


@dataclass(frozen=True, slots=True)
class ServiceOrder:
    """Command: restart, reset, stop or start a service, or confirm that a node is fenced."""

    action: str
    name: str
    """The service name (empty: reset all services), or the node name if the action is `fenced`."""
    by: str = ""
    reason: str = ""


@dataclass(frozen=True, slots=True)
class CheckEverywhere:
    """Command: override a health check's settings on all nodes; reset it if `settings` is empty."""

    name: str
    settings: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class RejoinServer:
    """Command: discard this node's restored PostgreSQL data, and make the server a standby."""

    accept_loss: bool
    """If False, only report which commits would be lost."""


@dataclass(frozen=True, slots=True)
class TakeOver:
    """Command: let this node's PostgreSQL server become primary even if commits may be lost."""

    accept_loss: bool
    """If False, only report which commits may be lost."""


@dataclass(frozen=True, slots=True)
class KeyCommand:
    """Command: perform one step of rotating the cluster key. The key itself is never sent."""

    action: Literal["rotate", "retire", "saved"]
    force: bool = False
    """Retire the old key even if that may lock out members."""
    fingerprint: str = ""
    """The fingerprint of the key that was saved to `authkey_file`."""


@dataclass(frozen=True, slots=True)
class Reload:
    """Command: reload the configuration file."""

    dry_run: bool = False
    node: str | None = None
    """If set, reload only if the daemon runs as this node."""
    file: str | None = None
    """If set, reload only if the daemon uses this configuration file."""


Verb = (
    Status
    | Ping
    | Reload
    | Form
    | LeaveOut
    | ChangeMembers
    | Switchover
    | Drill
    | RestartServers
    | PlanWork
    | Inform
    | Report
    | Answer
    | History
    | KeyCommand
    | CheckSet
    | CheckReset
    | ServiceOrder
    | CheckEverywhere
    | TakeOver
    | RejoinServer
)


@dataclass(frozen=True, slots=True)
class Native:
    """Request type `q`: a quorumdog command, as opposed to a pgpool-compatible request."""

    verb: Verb


Request = NodeList | StatusChange | Variable | Register | Native


@dataclass(frozen=True, slots=True)
class Reply:
    """The reply to a request: its type byte and its JSON body."""

    kind: str
    body: dict[str, object] | None


class Handler(Protocol):
    """The interface through which the server calls the daemon, which also authorizes clients."""

    async def handle(self, client: Client, request: Request) -> Reply:
        """Return the reply to any request other than a subscription.

        Health reports and answers to the daemon's requests arrive only from subscribed clients.
        """

    def registered(self, client: Client, request: Register, channel: Channel) -> Reply:
        """Return the reply to a new subscriber, which is the node list.

        Notifications that are pushed during this call are sent after the reply. A reply other than
        OK (type '7') closes the connection, and `gone` is then not called.
        """

    def gone(self, channel: Channel) -> None:
        """Handle the disconnection of a subscribed client."""


def ok(body: dict[str, object] | None = None) -> Reply:
    return Reply(OK, body)


def bad(message: str) -> Reply:
    """Return the reply for a request that was invalid or refused, or that failed."""
    return Reply(BAD, {"MESSAGE": message})


def in_transition(message: str) -> Reply:
    """Return the reply while the cluster is changing: the client may try again later."""
    return Reply(IN_TRANSITION, {"MESSAGE": message})


def timed_out(message: str) -> Reply:
    """Return the error reply for a request that was not answered in time."""
    return Reply(TIMED_OUT, {"MESSAGE": message})
