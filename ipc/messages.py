"""The messages of the control socket as dataclasses: requests, native verbs and replies. Pure.

The request types are those of pgpool, and one of our own (`q`).  `ipc.requests` checks each frame
once and creates these dataclasses, so a handler never gets an invalid request.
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
    """A registered connection, as the handler sees it."""

    @property
    def id(self) -> int:
        """A number that the server never gives to another connection."""

    def push(self, kind: str, body: dict[str, object]) -> None:
        """Queue a frame for the client. A client that reads too slowly is disconnected."""


@dataclass(frozen=True, slots=True)
class Client:
    """The process at the other end (SO_PEERCRED). `channel` is None until it has registered."""

    pid: int
    uid: int
    gid: int
    channel: Channel | None = None


@dataclass(frozen=True, slots=True)
class NodeList:
    """Type `3`: return the list of nodes, or only one; a negative `node_id` means all."""

    node_id: int


@dataclass(frozen=True, slots=True)
class StatusChange:
    """Type `2`: node `node_id` is dead (1) or alive (2); 3 means that a lifecheck has started."""

    node_id: int
    status: int
    message: str


@dataclass(frozen=True, slots=True)
class Variable:
    """Type `v`: return the value of a variable; the case of its name is ignored."""

    name: str


@dataclass(frozen=True, slots=True)
class Register:
    """Type `0`: keep the connection and push changes; `native` adds pushes of our own types."""

    name: str
    native: bool


@dataclass(frozen=True, slots=True)
class Status:
    """Return the state of this node and what it knows about others."""


@dataclass(frozen=True, slots=True)
class Ping:
    """Return an empty reply."""


@dataclass(frozen=True, slots=True)
class Form:
    """Form a new cluster without waiting for all configured nodes. Possible only once."""


@dataclass(frozen=True, slots=True)
class LeaveOut:
    """Continue without `nodes`, which are switched off for good: they lose their votes."""

    nodes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ChangeMembers:
    """Change the members of the running cluster. `add` and `replace` have addresses by name."""

    add: Mapping[str, str]
    remove: tuple[str, ...]
    replace: Mapping[str, str]
    witness: bool = False
    """The added nodes never lead."""
    tie_breaker: str | None = None
    """None: it stays, as long as it is a member."""
    dry_run: bool = False
    by: str = ""


@dataclass(frozen=True, slots=True)
class Switchover:
    """Move the coordinator to node `to`; None: to the best other node."""

    to: str | None
    reason: str
    dry_run: bool


@dataclass(frozen=True, slots=True)
class PlanWork:
    """Order planned work: a drain of `node`, a pause, or a switchover to `node` at a later time."""

    kind: Literal["drain", "pause", "switchover"]
    node: str | None
    for_ms: int | None
    """How long it lasts, or the time until the switchover. None: no end; 0: end it now."""
    reason: str = ""
    by: str = ""
    """Who typed it, if the request says so."""


@dataclass(frozen=True, slots=True)
class Inform:
    """Report `node` as dead or alive; this stands until the opposite is reported."""

    node: str
    verdict: Literal["dead", "alive"]
    message: str


@dataclass(frozen=True, slots=True)
class Preparation:
    """What the keeper must end in order before this node gives up the lead as planned."""

    needed: bool = False
    """There is something."""
    heir: bool = False
    """This node may lead once the coordinator has prepared its resignation."""
    done: int = 0
    """The number of the last preparation that has ended; 0: none."""
    successor: str = ""
    """The node that has everything it needs to lead."""
    failure: str = ""
    """Why the preparation `done` has failed."""


@dataclass(frozen=True, slots=True)
class NodeHealth:
    """The state of this node, as found by its lifecheck."""

    verdict: Verdict
    reason: str
    epoch: int
    """The escalation for which this counts; 0: always."""
    veto: str
    """Why another node should lead if possible; "" if there is no reason."""
    handicap: int
    """Number that is subtracted from the priority of the node."""
    elsewhere: str | None = None
    """Why the VIP belongs to another node now; "": it belongs here; None: not reported."""
    note: str = ""
    """Text of the keeper of this node for the keepers of the other nodes."""
    consent: int = 0
    """The last epoch in which the keeper lets the VIPs come here; 0: none."""
    preparation: Preparation = Preparation()
    """Only of the keeper."""


@dataclass(frozen=True, slots=True)
class PeerHealth:
    """The state of another node, as found by a lifecheck."""

    verdict: Verdict
    reason: str


@dataclass(frozen=True, slots=True)
class Report:
    """All results of a registered lifecheck; each report replaces the one before."""

    own: NodeHealth
    peers: Mapping[str, PeerHealth]
    valid_ms: int
    """After this time without a new report, everything in it becomes UNKNOWN."""


@dataclass(frozen=True, slots=True)
class Answer:
    """The answer of a registered native client to the pushed request `rid`."""

    rid: int
    ok: bool
    body: dict[str, object]


@dataclass(frozen=True, slots=True)
class History:
    """Return a page of the history of each node, or only of `node`."""

    node: str | None
    before: int
    """Only entries with a lower number; 0: all."""
    until_ms: int
    """Only entries up to this time of the node's wall clock, ms since 1970; 0: all."""
    moves: bool = False
    """Only entries that show a move of the VIPs."""


@dataclass(frozen=True, slots=True)
class CheckSet:
    """Change settings of the check `name` until a reload, or until lifecheck restarts."""

    name: str
    settings: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class CheckReset:
    """Clear the counters of the check `name`, and undo its CheckSet changes."""

    name: str


@dataclass(frozen=True, slots=True)
class ServiceOrder:
    """Restart, reset, stop or start a service; or confirm that a node is `fenced`."""

    action: str
    name: str
    """The service, or the node. "" resets all services."""
    by: str = ""
    reason: str = ""


@dataclass(frozen=True, slots=True)
class CheckEverywhere:
    """CheckSet on every node; without settings, CheckReset."""

    name: str
    settings: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class TakeOver:
    """Let the database server of this node lead, although rows of the last primary may be lost."""

    accept_loss: bool
    """False: only say what may be lost."""


@dataclass(frozen=True, slots=True)
class KeyCommand:
    """A step in the rotation of the authkey. No request or reply contains a key."""

    action: Literal["rotate", "retire", "saved"]
    force: bool = False
    """Retire the old key although members may be locked out."""
    fingerprint: str = ""
    """Of the key that was saved to `authkey_file`."""


@dataclass(frozen=True, slots=True)
class Reload:
    """Read the configuration file again."""

    dry_run: bool = False
    node: str | None = None
    """Only if the daemon is this node."""
    file: str | None = None
    """Only if the daemon reads this file."""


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
    """Type `q`: one of our own verbs."""

    verb: Verb


Request = NodeList | StatusChange | Variable | Register | Native


@dataclass(frozen=True, slots=True)
class Reply:
    """The answer to a request: the type byte and the object in the body."""

    kind: str
    body: dict[str, object] | None


class Handler(Protocol):
    """The daemon's side of the server. It decides which client may do what."""

    async def handle(self, client: Client, request: Request) -> Reply:
        """Answer one request.

        Reports and answers come only from registered clients, Register never.
        """

    def registered(self, client: Client, request: Register, channel: Channel) -> Reply:
        """Answer a registration with the node list. Frames pushed during the call follow the reply.

        If the reply is not of type '7', the connection is closed, and `gone` is not called.
        """

    def gone(self, channel: Channel) -> None:
        """A registered connection has ended."""


def ok(body: dict[str, object] | None = None) -> Reply:
    """Return the reply for a request that succeeded."""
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
