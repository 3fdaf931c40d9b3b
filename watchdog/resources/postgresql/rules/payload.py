"""The state that the PostgreSQL managers (keepers) exchange, and what one of them knows from it.

Each keeper sends a *payload* in every heartbeat. It names the latest primary that the sender knows.
During a failover it also holds the state of the sender's server in the current epoch (coordinator
term). The coordinator prompts the other nodes to send theirs with `asks_in`, and then with its own
state. Versions up to 0.3.0 ignore `asks_in`.

In a two-node cluster the payload includes a `PairReport`. Each keeper sends a new timestamp
(*token*) once a second, and echoes its peer's. An echo proves that the report which carries it was
written after that token, however long the report has been under way.

`KeeperView` combines the peers' payloads with the local state. The other rules decide on it.
"""

import json
import re
from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from watchdog.child.resource_api import ClusterView
from watchdog.resources.postgresql.rules.choice import Candidate, CandidateProfile, Drawback
from watchdog.resources.postgresql.rules.server import (
    KeeperRecord,
    PrimaryRecord,
    ServerRole,
    ServerState,
    WalExtent,
    is_fork,
    is_same,
    newest,
)
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy, KnownLists, policy_of

# --- the part for a two-node cluster

TOKEN_MS: Final = 900
"""The minimum interval between two timestamps for the peer. It is a little shorter than the polling
interval, so that every regular poll produces a new one."""


class Token(NamedTuple):
    """A timestamp that the peer echoes, to prove that its report is more recent."""

    incarnation: str = ""
    """The ID of the current run of the sender's election process. A restart voids older tokens."""
    at_ms: int = 0
    """When the token was created, by the sender's clock. It cannot have been sent earlier."""

    def renewed(self, cluster: ClusterView, now_ms: int) -> "Token":
        """Return the token to send now.

        It is a new one after TOKEN_MS, after a restart of the node process, and when this node has
        just got the deciding vote.
        """
        is_current = self.incarnation == cluster.incarnation and now_ms - self.at_ms < TOKEN_MS
        precedes_vote = self.at_ms < cluster.vote_since_ms <= now_ms
        return self if is_current and not precedes_vote else Token(cluster.incarnation, now_ms)

    def is_after(self, other: "Token") -> bool:
        return self.incarnation == other.incarnation and self.at_ms > other.at_ms


class PairReport(NamedTuple):
    token: Token = Token()
    echo: Token = Token()
    wanted_ms: int = 0
    """For how long the primary must promise not to run without the sender's standby, so that the
    sender has enough time to take over."""
    streamed: int = 0
    """The WAL position that the sender's standby has confirmed; 0 unless it is streaming."""
    promise_ms: int = 0
    """For this long after the timestamp `echo`, the primary promises to acknowledge only commits
    that the standby has, or that a failover is allowed to lose. It is 0 if the sender is a standby,
    or a primary that runs without its standby."""
    is_alone: bool = False
    """True if the sender's primary has run without its standby, which may therefore lack any number
    of commits."""


def pair_report_of(value: object) -> PairReport | None:
    """Decode a report from JSON; None if it is invalid."""
    match value:
        case [
            [str(own), int(at_ms)],
            [str(peer), int(echo_ms)],
            int(wanted_ms),
            int(streamed),
            int(promise_ms),
            bool(is_alone),
            *_,
        ]:
            tokens = Token(own, at_ms), Token(peer, echo_ms)
            return PairReport(*tokens, wanted_ms, streamed, promise_ms, is_alone)
    return None


# --- the payload and its text format

_RECORD: Final = r"1 ([0-9]{1,19}) ([0-9a-f]{1,16}) ([0-9]{1,10}) ([a-z0-9][a-z0-9_.-]{0,62})"
_ANSWER: Final = r"(?: ([0-9]{1,19}) ([0-9a-f]{1,16}) ([0-9]{1,10}) ([0-9a-f]{1,16}) ([0-3]))?"
_POSITION: Final = r"(?: @([0-9]{1,10}) ([0-9a-f]{1,16}) ([01]))?"
_REACHED: Final = r"(?: \+([0-9a-f]{1,16}))?"
_MANUAL: Final = r"( off)?"
_read: Final = re.compile(rf"{_RECORD}{_ANSWER}{_POSITION}{_REACHED}{_MANUAL}(?: (.*))?")
"""The first word is the version. Keepers of 0.2.0 ignore the JSON object at the end."""
NO_RECORD: Final = "1"
"""How the payload of a running PostgreSQL manager begins; see `without_record`."""
_USABLE, _FORK, _NONE, _LATE = "0", "1", "2", "3"
BRANCHES_MAX: Final = 16
EVERY_MS: Final = 1000
COARSE: Final = 1 << 20
"""Outside a failover, nodes pass on the primary's WAL position rounded down to a multiple of this,
so that their heartbeats rarely change. A standby that was cut off can then learn its lag from any
node, even a witness."""


class DetachedState(NamedTuple):
    """The state of a node's server after it has stopped receiving WAL for `epoch`."""

    epoch: int
    answer: Candidate | None
    """The server as a candidate for promotion; None if it cannot be promoted."""


class WalPosition(NamedTuple):
    """A server's WAL position, exchanged during a planned switchover."""

    timeline: int
    position: int
    is_final: bool = False
    """The server was shut down cleanly, and this is the end of its WAL."""


class StandbyDisk(NamedTuple):
    """The disk speed and readiness of a standby. It is sent only while the disk works."""

    sync_ms: int
    """How long a sync takes; 0 if the disk is not slow."""
    can_succeed: bool
    """The standby could be promoted now."""


class KeeperPayload(NamedTuple):
    """The state that a PostgreSQL manager sends to its peers. `record` names the latest primary."""

    record: PrimaryRecord
    answered: DetachedState | None = None
    wal_position: WalPosition | None = None
    reached: int = 0
    """The highest WAL position of the recorded primary that the sender knows; 0 if unknown."""
    is_manual: bool = False
    """The node has a server that only an operator promotes: `failover = "off"`."""
    published: Mapping[str, object] | None = None
    """Values for the background tasks of the peers, such as addresses, slots and problems."""
    profile: CandidateProfile | None = None
    policy: CommitPolicy | None = None
    """The synchronous replication settings of the recorded primary."""
    is_confirmed: bool = False
    """The sender is the coordinator, and a quorum has recorded its server as the primary."""
    lacks_standbys: bool = False
    """The sender's commits wait, because too few synchronous standbys confirm them."""
    pair: PairReport | None = None
    """The tokens and the promise of a two-node cluster; None in other clusters."""
    disk: StandbyDisk | None = None
    is_restored: bool = False
    """The sender's data conflicts with the recorded primary, for example after a restore from a
    backup. An operator must decide which data to keep."""
    is_declared: bool = False
    """An operator has declared the sender's server the primary, which is not confirmed yet."""
    declared_in: int = 0
    """The last epoch in which an operator declared a server the primary; 0 if unknown."""
    is_stopped: bool = False
    """The recorded primary was last seen during a planned stop or a cluster pause."""
    extent: WalExtent | None = None
    """The end and the timeline history of the sender's WAL. It is sent only while a peer has
    restored data, to show the operator what each choice would lose."""
    asks_in: int = 0
    """The epoch in which the sender, a new coordinator, asks all standbys to stop streaming and
    report their positions. It is 0 once the sender's own standby has done so, and on other
    nodes."""

    def has_primary(self, record: PrimaryRecord) -> bool:
        """Return True if the sender's server runs as a primary on the timeline of `record`."""
        answer = None if self.answered is None else self.answered.answer
        return answer is not None and answer.timeline == record.timeline and not answer.position


def header(record: PrimaryRecord) -> str:
    """Encode `record` as the prefix of the state that a node sends in its heartbeats."""
    return f"1 {record.epoch} {record.system:x} {record.timeline} {record.node}"


def without_record(timeline: int) -> str:
    """Return the payload of a manager that has recorded no primary, with its server's timeline."""
    return f"{NO_RECORD} {timeline}" if timeline > 1 else NO_RECORD


def is_blank(text: str, timeline: int) -> bool:
    """Return True if a peer's state `text` shows no sign of an earlier primary or promotion.

    The peer must have recorded no primary, and its timeline must not be later than `timeline`.
    """
    found = re.fullmatch(rf"{NO_RECORD}(?: (\d{{1,10}}))?", text)
    return found is not None and int(found[1] or 0) <= timeline


def write(payload: KeeperPayload) -> str:
    record, answered, wal_position, reached, is_manual, *_ = payload
    text = header(record)
    if answered is not None:
        text += f" {answered.epoch} {_format_answer(answered.answer)}"
    if wal_position is not None:
        text += f" @{wal_position.timeline} {wal_position.position:x} {wal_position.is_final:d}"
    text += f" +{reached:x}" if reached else ""
    text += " off" if is_manual else ""
    extension = {
        "published": payload.published,
        "profile": payload.profile and [payload.profile.drawbacks.value, *payload.profile[1:]],
        "policy": payload.policy,
        "disk": payload.disk,
        "confirmed": payload.is_confirmed,
        "lacks_standbys": payload.lacks_standbys,
        "pair": payload.pair,
        "restored": payload.is_restored,
        "declared": payload.is_declared,
        "declared_in": payload.declared_in,
        "asks_in": payload.asks_in,
        "stopped": payload.is_stopped,
        "extent": payload.extent and [*payload.extent[:3], payload.extent.branches[-BRANCHES_MAX:]],
    }
    present = {key: value for key, value in extension.items() if value}
    return f"{text} {json.dumps(present, separators=(',', ':'))}" if present else text


def _format_answer(answer: Candidate | None) -> str:
    if answer is None:
        return f"0 0 0 {_NONE}"
    state = _FORK if answer.is_fork else _USABLE if answer.was_there else _LATE
    return f"{answer.system:x} {answer.timeline} {answer.position:x} {state}"


def _object(text: str | None) -> dict[str, Any]:
    try:
        found = json.loads(text or "{}")
    except (ValueError, RecursionError):
        return {}
    return found if isinstance(found, dict) else {}


def _profile(value: object) -> CandidateProfile | None:
    match value:
        case [int(bits), str(name), int(promoted_in), bool(has_fetched), int(promoted_at), *_]:
            drawbacks = Drawback(bits & (~Drawback.NONE).value)
            return CandidateProfile(drawbacks, name, promoted_in, has_fetched, promoted_at)
    return None


def _disk(value: object) -> StandbyDisk | None:
    match value:
        case [int(sync_ms), bool(can_succeed), *_]:
            return StandbyDisk(sync_ms, can_succeed)
    return None


def _extent(value: object) -> WalExtent | None:
    match value:
        case [int(system), int(timeline), int(position), [*rows], *_]:
            pairs = (
                row for row in rows if isinstance(row, list) and [*map(type, row)] == [int] * 2
            )
            return WalExtent(system, timeline, position, tuple((x, y) for x, y in pairs))
    return None


def read(text: str, node: str) -> KeeperPayload | None:
    """Decode the PostgreSQL state that `node` has sent; None if it is empty or unparsable."""
    found = _read.fullmatch(text)
    if found is None:
        return None
    record = PrimaryRecord(int(found[1]), int(found[2], 16), int(found[3]), found[4])
    wal_position = None
    if found[10] is not None:
        wal_position = WalPosition(int(found[10]), int(found[11], 16), is_final=found[12] == "1")
    extension = _object(found[15])
    published, profile = extension.get("published"), _profile(extension.get("profile"))
    answered = None
    if found[5] is not None:
        numbers, state = (int(found[6], 16), int(found[7]), int(found[8], 16)), found[9]
        answer = Candidate(node, *numbers, state == _FORK, state != _LATE, profile)
        answered = DetachedState(int(found[5]), None if state == _NONE else answer)
    return KeeperPayload(
        record,
        answered,
        wal_position,
        reached=int(found[13] or "0", 16),
        is_manual=found[14] is not None,
        published=published if isinstance(published, dict) else None,
        profile=profile,
        disk=_disk(extension.get("disk")),
        policy=policy_of(extension.get("policy")),
        is_confirmed=extension.get("confirmed") is True,
        lacks_standbys=extension.get("lacks_standbys") is True,
        pair=pair_report_of(extension.get("pair")),
        is_restored=extension.get("restored") is True,
        is_declared=extension.get("declared") is True,
        declared_in=epoch if isinstance(epoch := extension.get("declared_in"), int) else 0,
        is_stopped=extension.get("stopped") is True,
        extent=_extent(extension.get("extent")),
        asks_in=asked if isinstance(asked := extension.get("asks_in"), int) else 0,
    )


# --- what a keeper knows


class WalProgress:
    """The primary's last known WAL position, as tracked on `node`.

    The primary publishes its position at most once a second, so the loss of a failover is known
    only to within a second. After the primary fails, all keepers relay the highest position that
    they know, so that they choose the same standby.
    """

    def __init__(self, node: str) -> None:
        self._node = node
        self._record: PrimaryRecord | None = None
        self._reported_ms: int | None = None
        self.reached = 0
        """The highest known WAL position of the recorded primary; 0 if unknown."""

    def update(
        self,
        server: ServerState,
        record: PrimaryRecord | None,
        payloads: Iterable[KeeperPayload],
        now_ms: int,
    ) -> None:
        """Update the primary's WAL position from the local server or from the peers' reports."""
        if record is None or not is_same(record, self._record):
            self._reported_ms, self.reached = None, 0
        self._record = record
        if record is None:
            return
        if record.node == self._node and server.role is ServerRole.PRIMARY:
            if self._reported_ms is None or now_ms - self._reported_ms >= EVERY_MS:
                self._reported_ms, self.reached = now_ms, server.position
            return
        known = (payload.reached for payload in payloads if is_same(payload.record, record))
        self.reached = max(self.reached, *known, 0)

    def to_report(self, server: ServerState, *, is_asked: bool) -> int:
        """Return the primary's last known LSN, to be sent to the peers.

        It is exact on the primary and during a failover (`is_asked`), and otherwise rounded down.
        """
        is_exact = server.role is ServerRole.PRIMARY or is_asked
        return self.reached if is_exact else self.reached - self.reached % COARSE


class KeeperView(NamedTuple):
    """A snapshot of what one keeper knows: its server, its state file and its peers' payloads."""

    node: str
    server: ServerState = ServerState(ServerRole.STARTING)
    """The last poll that showed the server's state. A brief failure to answer does not count."""
    stored: KeeperRecord = KeeperRecord()
    cluster: ClusterView = ClusterView()
    payloads: Mapping[str, KeeperPayload] = MappingProxyType({})
    now_ms: int = 0
    reached: int = 0
    """The highest known WAL position of the last primary."""

    @property
    def last_record(self) -> PrimaryRecord | None:
        """The latest primary that this node or any reachable peer has recorded."""
        return newest(self.stored.record, *(payload.record for payload in self.payloads.values()))

    @property
    def coordinator_payload(self) -> KeeperPayload | None:
        """The PostgreSQL state that the coordinator has sent; None if no peer is coordinator."""
        return self.payloads.get(self.cluster.coordinator or "")

    @property
    def peer_report(self) -> PairReport | None:
        """What the other node of a pair has sent, if it has stored the same primary."""
        record = self.stored.record
        reports = (one.pair for one in self.payloads.values() if is_same(one.record, record))
        return next(filter(None, reports), None)

    @property
    def policy(self) -> CommitPolicy:
        """The last primary's synchronous replication settings, or else the local server's."""
        return self.stored.policy or self.server.policy

    @property
    def known_lists(self) -> KnownLists:
        record, policy = self.stored.record, self.stored.policy
        if record is None or record.node != self.node or policy is None:
            return KnownLists()
        peers = {
            node
            for node, one in self.payloads.items()
            if one.record == record and one.policy and one.policy.names == policy.names
        }
        # In a pair one node can be a quorum, but it is the other one that would take over.
        is_stored = bool(peers) and self.cluster.has_quorum({self.node, *peers}, self.node)
        return KnownLists(self.server.policy.names, policy.names if is_stored else None)

    @property
    def is_fork(self) -> bool:
        """True if the local server may have diverged from the cluster's primary.

        Either it is on a timeline that no quorum has confirmed and the latest primary record does
        not name, or an operator has since declared another server the primary.
        """
        record, own = self.last_record, (self.node, self.server.timeline)
        is_claimed = record is not None and (record.node, record.timeline) == own
        return self.is_superseded or (is_fork(self.server, self.stored) and not is_claimed)

    @property
    def declared_in(self) -> int:
        """The last epoch in which an operator is known to have declared a primary; or 0."""
        return max([self.stored.declared_in, *(one.declared_in for one in self.payloads.values())])

    @property
    def is_superseded(self) -> bool:
        """True if an operator has declared a primary since the local server last took part.

        That primary may have been restored from a backup, so equal timeline IDs prove nothing.
        """
        return 0 < max(self.stored.member_in, self.stored.promoted_in) < self.declared_in

    @property
    def is_stopped(self) -> bool:
        """True if any reachable node remembers that the last primary was stopped on purpose."""
        record = self.last_record
        records: list[KeeperRecord | KeeperPayload] = [self.stored, *self.payloads.values()]
        return any(one.is_stopped and one.record == record for one in records)

    @property
    def is_led(self) -> bool:
        """True if a quorum has confirmed a peer's server as primary, and it accepts writes."""
        record = self.stored.record
        if record is None or (payload := self.payloads.get(record.node)) is None:
            return False
        if not (payload.is_manual or payload.has_primary(record)):
            return False
        if payload.is_confirmed and payload.record == record:
            return True
        agreeing = {node for node, payload in self.payloads.items() if payload.record == record}
        return self.cluster.has_quorum({self.node, *agreeing}, self.node)

    @property
    def hears_quorum(self) -> bool:
        """True if the reachable PostgreSQL managers, including this one, form a quorum.

        With fewer, it is possible that none of them knows the last primary.
        """
        running = (
            other.node for other in self.cluster.others if other.payload.startswith(NO_RECORD)
        )
        return self.cluster.has_quorum({self.node, *running}, self.node)

    def is_new_cluster(self, servers: Iterable[str]) -> bool:
        """Return True if a quorum that includes all `servers` has never recorded a primary.

        A later timeline shows a promotion without a record, such as one by an operator.
        """
        own = self.server.extent.timeline
        blank = {
            self.node,
            *(one.node for one in self.cluster.others if is_blank(one.payload, own)),
        }
        return self.last_record is None and self.hears_quorum and blank.issuperset(servers)

    def has_primary(self, record: PrimaryRecord) -> bool:
        """Return True if the primary of `record` is remote, reachable and accepts writes."""
        payload = self.payloads.get(record.node)
        return payload is not None and payload.has_primary(record)

    def is_standby_on(self, record: PrimaryRecord) -> bool:
        """Return True if the local server is a standby on the timeline of `record`."""
        server = self.server
        is_same_timeline = (server.system, server.timeline) == (record.system, record.timeline)
        return server.role is ServerRole.STANDBY and is_same_timeline and not self.is_fork
