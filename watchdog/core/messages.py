"""The messages between nodes, as immutable data. `wire.codec` serializes them.

The sender is the name in the connection's certificate, not a field. A `Tenure` is one continuous
claim to leadership by one run of a node's process; a vote counts only for that claim.
docs/internals/protocol.md specifies their encoding.
"""

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from watchdog.core.members.membership import MemberEntries, Membership
from watchdog.status import alarm_fields, legacy
from watchdog.status.reasons import Reason
from watchdog.timing.instant import Instant

PROTOCOL: Final = 1
INC_SIZE: Final = 16
PIECE_SIZE_MAX: Final = 1024
SPARE_TOPIC: Final = alarm_fields.TOPIC
"""The fact that a full `Hello` loses first, because `findings` has the same as text."""
GONE_NO: Final = 2**64 - 1
"""The `Tenure.no` in the `Release` message that announces the exit of a node's process.

It is the highest possible number, so the message gives up every lease of that process.
"""


class Tenure(NamedTuple):
    """One claim to leadership: the node, the random ID of its process, and a candidacy number."""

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
    reason: str


@dataclass(frozen=True, slots=True)
class Hello:
    """A node's status, sent to its peers every heartbeat interval and at once after a change."""

    inc: bytes
    """The random ID of the sender's process. Messages of its earlier processes are ignored."""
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
    """The sender has just resigned or is reported dead, so it ranks behind other candidates."""
    quorum_connected: bool
    """The sender reaches a quorum."""
    state: str
    leader: str | None
    term: int
    """The sender's term. Receivers do not adopt it from this message."""
    healthy: bool
    """False if a health check or an operator on the sending node reports that node as dead."""
    verdicts: tuple[str, ...] = ()
    """The members that a health source on the sender reports dead."""
    alarms: tuple[str, ...] = ()
    config_digests: tuple[tuple[str, bytes], ...] = ()
    unfit: str = ""
    """Why the sender is ineligible, for display; "" if it is eligible."""
    vetoed: bool = False
    """Another node should lead if one can, for example because the ping targets are silent."""
    unwatched: bool = False
    """Always true. It tells older versions that the sender's health checker sends no heartbeats."""
    vips_down: int = 0
    """Number of VIPs whose interface on this node is missing, down or without carrier."""
    claimants: tuple[bytes, ...] = ()
    """Other hosts that answer for a VIP of the sender: MAC address (6 bytes) and VIP (16)."""
    foreign: tuple[bytes, ...] = ()
    """The entries of the coordinator's `claimants` field whose MAC address is not the sender's.

    If all members confirm this, the host that answers for the VIP is outside the cluster.
    """
    hook_runs: bool = False
    """The sender leads, but its escalation hook or its services are not ready yet."""
    left_out: tuple[str, ...] = ()
    """The members whose vote was removed by `quorumdog form --without`."""
    history: bool = False
    """The sender supports HISTORY_REQUEST. Older versions would close the connection."""
    payload: str = ""
    """The state that the sender's main resource manager (PostgreSQL's, if any) publishes."""
    work: tuple[MaintenanceEntry, ...] | None = None
    """The sender's maintenance entries; None if its version does not support them."""
    successor: str | None = None
    """The node to which the sending leader will hand over, so voters can store a vote early."""
    stored_for: str | None = None
    """The successor for which the sender has stored a vote in advance of a handover.

    It is "" if there is none, and None if the sender is older than version 0.3.0.
    """
    can_succeed: bool = False
    """The sender will be eligible once the coordinator has stopped its workloads."""
    rotates: bool = False
    """The sender supports KEY_STATE and KEY_OFFER. Older versions would close the connection."""
    address: str = ""
    """The sender's address and port; "" if it does not support online membership changes."""
    membership: Membership | None = None
    """The sender's member list; None if it is the configured one, or is still being accepted."""
    payload_rest: tuple[bytes, ...] = ()
    """The part of the resource manager's state that does not fit into `payload`, as UTF-8."""
    sets_checks: bool = False
    """The sender supports CHECK_REQUEST. Older versions would close the connection."""
    tickles: bool = False
    """The sender supports TCP tickle requests. Older versions would close the connection."""
    superseded: bool = False
    """The sender refuses the receiver's process, because it has seen a newer one of that node."""
    successor_gone: bool = False
    """The process that superseded the receiver is disconnected, and has been silent for 10 s."""
    commands: tuple[MaintenanceEntry, ...] | None = None
    """The operator commands that do not fit into `work`; None before version 0.3.0."""
    unfit_code: str = ""
    """The code for why the sender is ineligible. Versions before 0.3.0 send none."""
    runner_payload: tuple[bytes, ...] = ()
    """The state of the sender's service manager, as chunks of UTF-8. Used only if the sender also
    manages PostgreSQL; otherwise that state is in `payload` and `payload_rest`."""
    findings: tuple[tuple[str, str], ...] | None = None
    """The code and text of each failover problem of the sender; None before version 0.3.0."""
    unreachable: tuple[str, ...] = ()
    """The members that the sender does not hear. Complete only if `findings` is not None, or the
    sender is newer than 0.5.0 and has services without a fence."""
    stop_ms: int = 0
    """How long the sender's workloads may take to stop. If not 0, its voters ask before exiting."""
    stopping: bool = False
    """The sender's daemon is stopping, and keeps voting until its coordinator lets it exit."""
    restarting: bool = False
    """The sender's daemon is stopping only for a restart, and will be back shortly."""
    may_exit: tuple[str, ...] = ()
    """The stopping voters that the sender, as coordinator, does not need."""
    two_node: str = ""
    """The `two_node` mode in the sender's configuration file; "" if none."""
    two_node_stored: bool = False
    """The sender has stored on disk that both nodes use the same `two_node` mode."""
    deciding: bool = False
    """The sender is the node of a pair that may lead without the other. For display only."""
    standby_gap_ms: int = 0
    """The longer interval at which the sender offers to exchange this message between standbys.

    Two standbys use it only if both offer the same value. 0 means no offer.
    """
    facts: tuple[tuple[str, bytes], ...] = ()
    """Data for the peers' `status` output, as (topic, encoded value); see `status.facts`.

    Add new display data here, because released versions limit the number of fields in a message.
    """
    startup: str = ""
    """The sender's `StartPhase`; "" up to version 0.5.0."""
    relayed: tuple[str, ...] = ()
    """The healthy candidates that the sender hears, but that do not hear one of its other peers."""
    unstopped: bool = False
    """The sender does not lead, its services may still run, and a successor would not fence it."""
    hidden_stops: tuple[str, ...] = ()
    """The nodes that have reported `unstopped` to the sender, and that its leader may not hear."""
    unfit_form: str = ""
    """The `ReasonForm` of `unfit`. Versions up to 0.5.0 send none."""

    @property
    def unfit_reason(self) -> Reason:
        return legacy.reason(self.unfit_code, self.unfit, self.unfit_form)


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
    """The reply to a pre-vote. `retry_ms` is the time until the voter is free to vote, or 0."""

    rid: int
    ok: bool
    term: int
    reason: str
    retry_ms: int


@dataclass(frozen=True, slots=True)
class Vote:
    """A candidate's vote request (Raft's RequestVote). The reply echoes the timestamp `sent`."""

    term: int
    tenure: Tenure
    round: int
    sent: Instant
    hard_ms: int
    digest: bytes
    transfer: Tenure | None = None
    """The leader that has handed over to the sender; its Release may arrive after this request."""
    epoch: int = 0
    """In a re-election, the epoch that it continues. Versions up to 0.5.0 send none."""
    voter_inc: bytes | None = None
    """In a re-election, the only process of the voter that may grant it."""


@dataclass(frozen=True, slots=True)
class Beacon:
    """The leader's heartbeat, which renews its lease and reveals rival leaders."""

    term: int
    tenure: Tenure
    round: int
    sent: Instant
    hard_ms: int
    digest: bytes
    epoch: int


@dataclass(frozen=True, slots=True)
class Grant:
    """A vote or heartbeat acknowledgement: the sender promises not to vote for another node."""

    term: int
    tenure: Tenure
    round: int
    sent: Instant
    voter_inc: bytes
    """The ID of the voter's process. A grant from a process that was replaced does not count."""
    is_vote: bool
    stored: bytes | None = None
    """The digest of the member list on the voter's disk; None if it is the configured list."""
    two_node: str = ""
    """The voter's `two_node` mode, or "". If it is set, the grant lets the receiver lead alone."""


@dataclass(frozen=True, slots=True)
class Nack:
    """The rejection of a heartbeat, with the sender's term and whether it is a leader itself."""

    term: int
    leading: bool
    reason: str


@dataclass(frozen=True, slots=True)
class Release:
    """Gives up a lease or a candidacy, which frees the voters. The sender holds no VIPs."""

    tenure: Tenure
    term: int
    successor: str | None
    gone: bool
    was_on: bool = False
    """The sender held the VIPs and has removed them, so the next leader need not probe."""
    reason: str = ""
    """Why the sender stopped leading. `status` shows this text as the reason for the failover."""
    prepared: int = 0
    """If the sender stopped its workloads cleanly, the term in which it became leader; else 0."""
    reason_code: str = ""
    """The `ReasonCode` of `reason`. Versions before 0.3.0 send none."""
    reason_form: str = ""
    """Its `ReasonForm`. Versions up to 0.5.0 send none."""

    @property
    def coded_reason(self) -> Reason:
        return legacy.reason(self.reason_code, self.reason or "released", self.reason_form)


@dataclass(frozen=True, slots=True)
class Transfer:
    """The leader asks the receiver whether it is ready to lead in its place."""

    tenure: Tenure


@dataclass(frozen=True, slots=True)
class Ready:
    """The reply to an offer of leadership: whether the sender could acquire the VIPs now."""

    tenure: Tenure
    ok: bool
    reason: str


@dataclass(frozen=True, slots=True)
class ResignRequest:
    """Asks the leader to hand over, for an operator or because it is reported dead."""

    rid: int
    target: str | None
    """The successor; None lets the leader choose the best node."""
    reason: str
    by_verdict: bool
    reason_form: str = ""
    """The `ReasonForm` of an operator's reason. Versions up to 0.5.0 send none."""


@dataclass(frozen=True, slots=True)
class ResignReply:
    """The leader's reply to a forwarded switchover, maintenance or membership command."""

    rid: int
    ok: bool
    reason: str


@dataclass(frozen=True, slots=True)
class StateRequest:
    """Requests a peer's election state, to recover lost state or detect a restored backup."""

    rid: int
    seq: int
    """The number of the sender's last durable state record; 0 if it has none."""


@dataclass(frozen=True, slots=True)
class StateReply:
    """A node's election state, and the last version of the requester's state that it has seen."""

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
    """Requests a page of the peer's event history."""

    rid: int
    before: int
    """Requests only the entries whose number is below this value. 0 means no limit."""
    until_ms: int
    """Requests only the entries up to this Unix time on the receiver's clock. 0 means no limit."""
    moves: bool = False
    """Requests only the entries that show a move of the VIPs (`log.history_format.MOVES`)."""


@dataclass(frozen=True, slots=True)
class HistoryReply:
    """The newest page of event history that matches the request."""

    rid: int
    wall_ms: int
    """The sender's current wall-clock time, so that clock differences can be shown."""
    before: int
    """The value of `HistoryRequest.before` that fetches the next older page; 0 if there is none."""
    data: tuple[bytes, ...]
    """The compressed page, in pieces."""
    fault: str = ""


@dataclass(frozen=True, slots=True)
class WorkRequest:
    """Forwards a drain, pause or scheduled switchover to the leader."""

    rid: int
    work: MaintenanceEntry
    """The command. The leader overwrites its `stamp`, `author` and `age_ms`."""


@dataclass(frozen=True, slots=True)
class KeyState:
    """The IDs of the cluster keys that the sender has stored."""

    used: bytes
    new: bytes | None
    """A key that the sender accepts, but does not use yet."""
    old: bytes | None
    """A key that the sender no longer uses, but still accepts."""
    retired: bytes | None
    """The ID of the most recently retired key."""
    proofs: tuple[bytes, ...]
    """A proof of possession for each key that the sender accepts."""
    saved: bool
    """The sender's `authkey_file` contains the key in use."""
    fault: str
    """Why the sender cannot store its keys; "" if it can."""


@dataclass(frozen=True, slots=True)
class KeyOffer:
    """Distributes a new shared cluster key during a key rotation."""

    after: bytes
    """The ID of the key that `key` replaces."""
    key: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class MembersRequest:
    """Asks the leader to replace the member list `base` by `entries`, unless `base` is outdated."""

    rid: int
    base: MemberEntries
    entries: MemberEntries
    """The requested members. Their `joining` flags are ignored, because the leader sets them."""
    by: str


@dataclass(frozen=True, slots=True)
class CheckRequest:
    """Forwards `quorumdog check set`, or `check reset` if `settings` is empty, to a peer."""

    rid: int
    check: str
    settings: tuple[tuple[str, str], ...]
    uid: int
    """The user ID of the operator on the sending node. It is only logged."""


@dataclass(frozen=True, slots=True)
class CheckReply:
    """The outcome of a forwarded `quorumdog check set` or `check reset`."""

    rid: int
    outcome: str
    text: str
    """The check's current overrides on success; otherwise the error."""
    left_ms: int | None = None
    """The time until the overrides expire; None if they last until a reset, reload or restart."""


@dataclass(frozen=True, slots=True)
class TickleRequest:
    """Asks the new VIP holder to reset the sender's orphaned TCP connections by tickle ACKs."""

    rid: int
    connections: bytes
    remaining: int | None = None
    """If set, the connections are still open, and the receiver stores them in case the sender dies.
    The value is the number of batches that follow in this list. Such a request gets no reply."""


@dataclass(frozen=True, slots=True)
class TickleReply:
    """Confirms that the sender holds the VIPs and has sent the requested tickle ACKs."""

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


def in_pieces(data: bytes) -> tuple[bytes, ...]:
    """Split `data` for a message field, because peers reject longer byte strings."""
    return tuple(data[at : at + PIECE_SIZE_MAX] for at in range(0, len(data), PIECE_SIZE_MAX))


def truncated(text: str, bytes_max: int) -> str:
    """Return `text`, cut at a character boundary so that it fits into `bytes_max` of UTF-8."""
    return text.encode(errors="replace")[:bytes_max].decode(errors="ignore")
