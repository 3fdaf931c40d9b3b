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
    """The handler's interface for pushing messages to a registered client."""

    @property
    def id(self) -> int:
        """The connection ID, which the server never reuses."""

    def push(self, kind: str, body: dict[str, object]) -> None:
        """Queue a frame for the client. A client that reads too slowly is disconnected."""


@dataclass(frozen=True, slots=True)
class Client:
    """A client's credentials (SO_PEERCRED). `channel` is None until the client has registered."""

    pid: int
    uid: int
    gid: int
    channel: Channel | None = None


@dataclass(frozen=True, slots=True)
class NodeList:
    """Request type `3`: return the node `node_id`, or all nodes if it is negative."""

    node_id: int


@dataclass(frozen=True, slots=True)
class StatusChange:
    """Request type `2`: report a node as dead (1) or alive (2), or a lifecheck as started (3)."""

    node_id: int
    status: int
    message: str


@dataclass(frozen=True, slots=True)
class Variable:
    """Request type `v`: return the value of a variable. The name is case-insensitive."""

    name: str


@dataclass(frozen=True, slots=True)
class Register:
    """Request type `0`: keep the connection open and push changes; `native` adds `q` pushes."""

    name: str
    native: bool


@dataclass(frozen=True, slots=True)
class Status:
    """Command: return the status of this node and its view of the cluster."""


@dataclass(frozen=True, slots=True)
class Ping:
    """Command: return an empty reply, to show that the daemon responds."""


@dataclass(frozen=True, slots=True)
class Form:
    """Command: bootstrap a new cluster without waiting for all configured nodes.

    Works only once.
    """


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


@dataclass(frozen=True, slots=True)
class Switchover:
    """Command: move the coordinator role to node `to`, or to the best other node if None."""

    to: str | None
    reason: str
    dry_run: bool


@dataclass(frozen=True, slots=True)
class PlanWork:
    """Command: drain `node`, pause the cluster, or schedule a switchover to `node`."""

    kind: Literal["drain", "pause", "switchover"]
    node: str | None
    for_ms: int | None
    """The duration, or the delay before the switchover. None means indefinite; 0 cancels."""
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
    """A resource manager's progress in shutting down cleanly before a planned handover."""

    needed: bool = False
    """The coordinator must stop a resource, such as PostgreSQL, before it steps down."""
    heir: bool = False
    """This node becomes eligible once the current coordinator has prepared the handover."""
    done: int = 0
    """The ID of the last finished preparation, or 0."""
    successor: str = ""
    """The node that is ready to take over."""
    failure: str = ""
    """The error message if the preparation `done` failed."""


@dataclass(frozen=True, slots=True)
class ManagerDetails:
    """The part of a report that only quorumdog's resource managers send."""

    code: str = ""
    """The reason code for `NodeHealth.elsewhere`."""
    completed: int = 0
    """The epoch in which fencing or the promotion is complete; 0: none."""
    record: str | None = None
    """How the note of every manager that has stored the same state begins; None: unknown."""


@dataclass(frozen=True, slots=True)
class NodeHealth:
    """The health of the local node, as reported by a lifecheck or a resource manager."""

    verdict: Verdict
    reason: str
    epoch: int
    """The escalation epoch to which the verdict applies; 0 means any epoch."""
    veto: str
    """Why another node should be coordinator if one is available; empty if there is no reason."""
    handicap: int
    """The amount subtracted from the node's election priority."""
    elsewhere: str | None = None
    """Why this node is ineligible for the VIPs; empty if it is eligible, None if not reported."""
    note: str = ""
    """An opaque payload from this node's resource manager for those on the other nodes."""
    consent: int = 0
    """The latest epoch in which the resource manager is ready for the VIPs on this node, or 0."""
    preparation: Preparation = Preparation()
    """Handover progress; only resource managers report it."""
    manager: ManagerDetails = ManagerDetails()


@dataclass(frozen=True, slots=True)
class PeerHealth:
    """The health of another node, as reported by a lifecheck."""

    verdict: Verdict
    reason: str


@dataclass(frozen=True, slots=True)
class Report:
    """A complete health report from a registered client; it replaces the previous one."""

    own: NodeHealth
    peers: Mapping[str, PeerHealth]
    valid_ms: int
    """If no new report arrives within this time, all its verdicts become UNKNOWN."""


@dataclass(frozen=True, slots=True)
class Answer:
    """A registered native client's response to the pushed request with ID `rid`."""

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
    """Command: override settings of the check `name` until a reload or a lifecheck restart."""

    name: str
    settings: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class CheckReset:
    """Command: clear the counters of the check `name` and drop its CheckSet overrides."""

    name: str


@dataclass(frozen=True, slots=True)
class ServiceOrder:
    """Command: restart, reset, stop or start a service, or confirm that a node is fenced."""

    action: str
    name: str
    """The service name, or the node name for `fenced`. An empty name resets all services."""
    by: str = ""
    reason: str = ""


@dataclass(frozen=True, slots=True)
class CheckEverywhere:
    """Command: apply CheckSet on every node, or CheckReset if `settings` is empty."""

    name: str
    settings: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class TakeOver:
    """Command: let this node's PostgreSQL server become primary even if commits may be lost."""

    accept_loss: bool
    """If False, only report which commits may be lost."""


@dataclass(frozen=True, slots=True)
class KeyCommand:
    """Command: perform one step of an authkey rotation. No request or reply contains a key."""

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
)


@dataclass(frozen=True, slots=True)
class Native:
    """Request type `q`: a native quorumdog command."""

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
        """Return the reply to one request.

        `Report` and `Answer` arrive only from registered clients. `Register` goes to `registered`.
        """

    def registered(self, client: Client, request: Register, channel: Channel) -> Reply:
        """Answer a registration with the node list. Frames pushed during the call follow the reply.

        If the reply is not of type '7', the connection is closed, and `gone` is not called.
        """

    def gone(self, channel: Channel) -> None:
        """Handle the disconnection of a registered client."""


def ok(body: dict[str, object] | None = None) -> Reply:
    return Reply(OK, body)


def bad(message: str) -> Reply:
    """Return the reply for a request that was invalid or refused, or that failed."""
    return Reply(BAD, {"MESSAGE": message})


def in_transition(message: str) -> Reply:
    """Return the reply while the cluster is changing: the client may try again later."""
    return Reply(IN_TRANSITION, {"MESSAGE": message})


def timed_out(message: str) -> Reply:
    """Return the reply when other nodes did not answer in time."""
    return Reply(TIMED_OUT, {"MESSAGE": message})
