"""Messages between nodes: frozen data without behaviour. `wire.codec` turns them into bytes.

The sender of a message is the name in the certificate of the connection, not a field. A `Tenure` is
one unbroken claim to lead, by one incarnation of one node; a grant counts only for its own tenure.
docs/protocol.md has the meaning and the bytes of each message.
"""

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from watchdog.core.members.membership import Membership, Seats
from watchdog.timing.instant import Instant

PROTOCOL: Final = 1
INC_SIZE: Final = 16
GONE_NO: Final = 2**64 - 1
"""`Tenure.no` that stands for every tenure of an incarnation. Wills and orderly stops use it."""


class Tenure(NamedTuple):
    """A claim to lead: node name, incarnation (16 random bytes per start), number of candidacy."""

    node: str
    inc: bytes
    no: int


class MaintenanceEntry(NamedTuple):
    """An operator command in the replicated store (`core.maintenance`)."""

    kind: str
    """drain, pause, switchover, stop, restart or reset. Unknown kinds are ignored."""
    node: str | None
    """The node or the service that the command is about."""
    stamp: int
    author: str
    """The node on which the command was given. For a service: the node of a restart, else ""."""
    for_ms: int
    """The duration; 0 makes the entry a tombstone, which cancels earlier ones of its subject."""
    age_ms: int
    """The age of the entry when it was sent or stored."""
    by: str
    """The user who gave the command, for display only."""
    reason: str


@dataclass(frozen=True, slots=True)
class Hello:
    """The state of a node: sent every beacon interval, and at once when something changes."""

    inc: bytes
    cluster_id: bytes
    proto: int
    digest: bytes
    seq: int
    hard_ms: int
    promise_ms: int
    priority: int
    witness: bool
    eligible: bool
    standing_down: bool
    quorum_connected: bool
    state: str
    leader: str | None
    term: int
    healthy: bool
    verdicts: tuple[str, ...] = ()
    """Names of the members that a health source of this node calls dead."""
    alarms: tuple[str, ...] = ()
    config_digests: tuple[tuple[str, bytes], ...] = ()
    unfit: str = ""
    """Why the node is not eligible, as text for people; "" if it is eligible."""
    vetoed: bool = False
    """Another node should lead if one can, for example because the ping targets are silent."""
    unwatched: bool = False
    """Missing heartbeats are no sign that this node is dead. Always true: nodes send none."""
    vips_down: int = 0
    """Number of VIPs whose interface on this node is missing, down or without carrier."""
    claimants: tuple[bytes, ...] = ()
    """Machines that answer for a VIP although this node holds it: hardware address (6 bytes), VIP
    (16 bytes)."""
    foreign: tuple[bytes, ...] = ()
    """The claimants of another node whose hardware address this machine does not have."""
    hook_runs: bool = False
    """The node leads, and its escalation hook has not succeeded yet."""
    left_out: tuple[str, ...] = ()
    """Members that lost their vote, because they were off for good."""
    history: bool = False
    """The node answers HISTORY_REQUEST. Others must not be asked: they would close the link."""
    note: str = ""
    """The payload of the resource manager that is registered as KEEPER."""
    work: tuple[MaintenanceEntry, ...] | None = None
    """The planned work that the node knows; None: its version knows none."""
    heir: bool = False
    """The node is not eligible, but will be once the coordinator has prepared its resignation."""
    rotates: bool = False
    """The node knows KEY_STATE and KEY_OFFER. Others would close the link."""
    address: str = ""
    """The node's own address and port; "": its version cannot change the members while it runs."""
    membership: Membership | None = None
    """Its list of members; None: that of the files, or one that it is still accepting."""
    note_rest: tuple[bytes, ...] = ()
    """The rest of a long `note`, as UTF-8."""
    sets_checks: bool = False
    """The node answers CHECK_REQUEST. Others would close the link."""
    tickles: bool = False
    """The node knows TICKLE_REQUEST and TICKLE_REPLY. Others would close the link."""
    commands: tuple[MaintenanceEntry, ...] | None = None
    """The operator commands that do not fit into `work`; None before version 0.3.0."""
    unfit_code: str = ""
    """The `ReasonCode` of `unfit`. Versions before 0.3.0 send none."""
    runner_note: tuple[bytes, ...] = ()
    """The payload of a service runner that runs beside a keeper, as UTF-8."""


@dataclass(frozen=True, slots=True)
class PreVote:
    """Asks whether the receiver would vote for the sender. Changes no state (Ongaro 9.6)."""

    rid: int
    next_term: int
    tenure: Tenure
    priority: int
    hard_ms: int
    digest: bytes


@dataclass(frozen=True, slots=True)
class PreVoteReply:
    """Answer to PREVOTE. `retry_ms`: what is left of a promise that prevents a vote, or 0."""

    rid: int
    ok: bool
    term: int
    reason: str
    retry_ms: int


@dataclass(frozen=True, slots=True)
class Vote:
    """A round of a candidacy. The voter copies `sent` into its answer without using it."""

    term: int
    tenure: Tenure
    round: int
    sent: Instant
    hard_ms: int
    digest: bytes
    transfer: Tenure | None = None
    """The tenure whose RELEASE named the sender successor. This VOTE may arrive before that
    RELEASE."""


@dataclass(frozen=True, slots=True)
class Beacon:
    """A round of a leader: asks every voter to renew its promise. Also reveals a second leader."""

    term: int
    tenure: Tenure
    round: int
    sent: Instant
    hard_ms: int
    digest: bytes
    epoch: int


@dataclass(frozen=True, slots=True)
class Grant:
    """The answer of a voter to a VOTE or BEACON. This message *is* the promise."""

    term: int
    tenure: Tenure
    round: int
    sent: Instant
    voter_inc: bytes
    is_vote: bool
    stored: bytes | None = None
    """The digest of the list of members on the voter's disk; None: it is that of the files."""


@dataclass(frozen=True, slots=True)
class Nack:
    """The refusal of a BEACON: the term of the sender, and whether it leads itself."""

    term: int
    leading: bool
    reason: str


@dataclass(frozen=True, slots=True)
class Release:
    """The tenure has ended and its holder is off: voters may forget their promises to it."""

    tenure: Tenure
    term: int
    successor: str | None
    gone: bool
    was_on: bool = False
    """Whether the tenure held the VIPs. If so, they are off now, and the next leader need not probe
    for them."""
    reason: str = ""
    """Why the tenure ended, as text for people. `status` shows it as the reason of the failover."""
    prepared: int = 0
    """The epoch of the tenure, if it ended after a preparation for `successor`; else 0."""
    reason_code: str = ""
    """The `ReasonCode` of `reason`. Versions before 0.3.0 send none."""


@dataclass(frozen=True, slots=True)
class Transfer:
    """The leader asks the receiver whether it is ready to lead in its place."""

    tenure: Tenure


@dataclass(frozen=True, slots=True)
class Ready:
    """Answer to TRANSFER, after a check by the guardian of the target."""

    tenure: Tenure
    ok: bool
    reason: str


@dataclass(frozen=True, slots=True)
class ResignRequest:
    """Asks the leader to hand over: for an operator of any node, or for a voter (verdicts)."""

    rid: int
    target: str | None
    reason: str
    by_verdict: bool


@dataclass(frozen=True, slots=True)
class ResignReply:
    """Whether the leader has started to hand over, or why not."""

    rid: int
    ok: bool
    reason: str


@dataclass(frozen=True, slots=True)
class StateRequest:
    """Asks for a peer's state, to recover or to detect an old copy. `seq`: last durable record."""

    rid: int
    seq: int


@dataclass(frozen=True, slots=True)
class StateReply:
    """`remembered_seq`: the highest `seq` that the sender remembers of the asking node, or 0."""

    rid: int
    inc: bytes
    seq: int
    term: int
    max_promise_ms: int
    amnesiac: bool
    digest: bytes
    wall_ms: int
    remembered_seq: int


@dataclass(frozen=True, slots=True)
class HistoryRequest:
    """Asks for a page of the peer's history. The election never sees this message."""

    rid: int
    before: int
    """Only entries with a lower number; 0: all."""
    until_ms: int
    """Only entries up to this time of the peer's wall clock, ms since 1970; 0: all."""
    moves: bool = False
    """Only entries that show a move of the VIPs."""


@dataclass(frozen=True, slots=True)
class HistoryReply:
    """The newest page that matches. The election never sees this message."""

    rid: int
    wall_ms: int
    """The present wall clock of the sender, so that differences can be shown."""
    before: int
    """`HistoryRequest.before` for the next older page; 0: there is none."""
    data: tuple[bytes, ...]
    """The compressed page, in pieces."""
    fault: str = ""
    """Why there is no page."""


@dataclass(frozen=True, slots=True)
class WorkRequest:
    """Asks the leader to give out an order of an operator. RESIGN_REPLY answers it.

    It is sent only to nodes whose HELLO has `work`: others would close the link.
    """

    rid: int
    work: MaintenanceEntry


@dataclass(frozen=True, slots=True)
class KeyState:
    """The keys that the sender has stored, by their marks. The election never sees this message."""

    used: bytes
    new: bytes | None
    old: bytes | None
    retired: bytes | None
    """The key that has ended last."""
    proofs: tuple[bytes, ...]
    """One for each key that it accepts."""
    saved: bool
    """Its `authkey_file` has the key in use."""
    fault: str
    """Why it cannot store its keys; "" if it can."""


@dataclass(frozen=True, slots=True)
class KeyOffer:
    """A new authkey. The election never sees this message."""

    after: bytes
    """The mark of the key that it replaces."""
    key: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class MembersRequest:
    """Asks the leader to change the members from `base` to `seats`. RESIGN_REPLY answers it.

    It is sent only to nodes whose HELLO has `address`: others would close the link.
    """

    rid: int
    base: Seats
    seats: Seats
    by: str
    """The user who typed it, as text for people."""


@dataclass(frozen=True, slots=True)
class CheckRequest:
    """Asks for `check set`, or for `check reset` without settings. The election never sees it."""

    rid: int
    check: str
    settings: tuple[tuple[str, str], ...]
    uid: int
    """The operator on the sending node, for the log."""


@dataclass(frozen=True, slots=True)
class CheckReply:
    """The outcome of a CHECK_REQUEST. The election never sees this message."""

    rid: int
    outcome: str
    text: str
    """All present changes of the check if it is done; otherwise the reason."""
    left_ms: int | None = None
    """When the changes end; None: at a reset, a reload or a restart."""


@dataclass(frozen=True, slots=True)
class TickleRequest:
    """TCP connections to the VIPs that were left on the sender. The election never sees it."""

    rid: int
    connections: bytes


@dataclass(frozen=True, slots=True)
class TickleReply:
    """The sender holds the VIPs and has tickled those connections. The election never sees it."""

    rid: int


Message = (
    Hello
    | PreVote
    | PreVoteReply
    | Vote
    | Beacon
    | Grant
    | Nack
    | Release
    | Transfer
    | Ready
    | ResignRequest
    | ResignReply
    | StateRequest
    | StateReply
    | HistoryRequest
    | HistoryReply
    | WorkRequest
    | CheckRequest
    | CheckReply
    | KeyState
    | KeyOffer
    | MembersRequest
    | TickleRequest
    | TickleReply
)
