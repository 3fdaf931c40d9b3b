"""The service state that the nodes exchange in heartbeats, and their view of the election.

An *epoch* is the numbered term of one coordinator. Before the coordinator starts a service, it
sends a *probe request*: every node must run the agent's monitor, and confirm that the service is
not active there.
"""

import json
import re
from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache
from typing import Any, Final, NamedTuple

from watchdog.child.resource_api import (
    RUNNER_HUNG,
    STOP_UNCONFIRMED,
    STRAY_FOUND,
    ElectionView,
    PeerFence,
)
from watchdog.core.maintenance import FOREVER_MS, RESTART, STOP
from watchdog.core.messages import MaintenanceEntry
from watchdog.quorum import Weights
from watchdog.resources.services.rules.drbd_state import DrbdState
from watchdog.resources.services.rules.ocf_exchange import (
    AttributeValue,
    NotifyRow,
    decode_attributes,
    decode_notify_rows,
)
from watchdog.resources.services.rules.state import ReplicationSample

WHY_SIZE_MAX: Final = 160
ROW_ITEMS_MIN: Final = 7
"""The fewest items that a peer's `ServiceRow` may have; version 0.2.0 sends this many."""
RANK_ITEMS_MIN: Final = 8
RECORD_ITEMS_MIN: Final = 8
SAMPLE_ITEMS_MIN: Final = 10
GENERATION_MAX: Final = 2**96
OMITTED: Final = "*"
"""Stands in a record for replicas whose names did not fit. It sorts before every node name, so a
whole copy of a record replaces a shortened one. Version 0.5.0 takes it for an unknown node, and so
stores it and passes it on, which it would not do with a new field."""
is_machine: Final = re.compile(r"[a-z0-9][a-z0-9_.-]{0,62}@[0-9a-f:.]{2,45}").fullmatch
_encode: Final = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode
_encode_raw: Final = json.JSONEncoder(ensure_ascii=False, check_circular=False).encode


class ServiceRow(NamedTuple):
    state: str = "unknown"
    fail_count: int = 0
    starts: int = 0
    why: str = ""
    barred_until_ms: int = 0
    """The wall-clock time until which the sender avoids running the service because it has failed
    there; 0 if there is no such ban. It is used only for display in `status`."""
    question: str = ""
    """A unique token with which the coordinator asks all nodes to confirm that the service is not
    active there, before it starts or promotes the service."""
    answer: str = ""
    """The coordinator's last `question` token for which the sender has confirmed that the service
    is not active on its node."""
    score: int | None = None
    """The sender's promotion score; None if it has none."""
    lagging: str = ""
    """From a primary: the replicas that are too far behind to be complete, separated by spaces."""


class DataRank(NamedTuple):
    """How recent the data of one instance of a promotable service is.

    Data is numbered in generations; each promotion begins a new one (see `rank`).
    """

    generation: int = 0
    """The newest generation of data that this instance has fully received; 0 if it has none."""
    newest: int = 0
    """The highest generation that any node is known to have had."""
    saved: int = 0
    """The highest generation that any node is assumed to have on its disk."""
    is_live: bool = False
    """True if the instance has run without a restart since it received its data, so that it still
    has the writes that were only in memory."""
    is_source: bool = False
    """True if this instance was the primary that wrote the data of `generation`."""
    is_syncing: bool = False
    """The instance was told to follow a promoted one, and has not finished copying its data."""
    has_scores: bool = False
    """The agent has set a promotion score on some node."""
    is_forced: bool = False
    """An operator has chosen this instance with `quorumdog service promote`."""
    stamp: int = 0
    """The serial number of the last stamp that was written beside the data; see `evidence`."""
    source_stamp: int = 0
    """For a replica: the last `stamp` that it has seen of the primary of `generation`."""
    was_empty: bool = False
    """The instance had no keys or tables when it was last live."""
    unlogged: int = 0
    """For Redis without an append-only file: the last generation that it has had for some seconds.
    Its snapshot may have all of that, or be hours older. It is above 0 from before the first write
    until a clean stop."""
    was_alone: bool = False
    """As the primary of a pair, it has served without its peer for longer than a takeover takes."""
    was_held: bool = False
    """This former primary is held, whatever the epochs show. A forced promotion suspends that."""
    side: int = 0
    """A checksum of `ElectionView.declared_off` when this primary last served; 0 if it was empty.
    To save space, it is not sent to the peers, and is stored only if it is set."""
    ended: int = 0
    """For a MariaDB replica: a generation in which it can confirm no more commits. This and `end`
    are sent and stored only if it is set, and not up to 0.5.0."""
    end: int = 0
    """The `total` of a position that includes all commits which it has confirmed by then."""
    recovered: int = 0
    """The generation that followed the last restart or reset of a MariaDB primary (`gtid_domains`).
    This and `domains` are sent and stored only if it is set, and not up to 0.5.0."""
    domains: Mapping[str, int] = {}
    """The GTID domains that it then had, each with the last `recovered` at which it was missing.
    See also `gtid_domains.RESET`."""
    origin: int = 0
    """For a present or former MariaDB primary: where its binary log began (`gtid_reuse`). It is not
    sent to the peers, and is stored only if it is set."""
    stamp_generation: int = 0
    """The generation that a stamp must have at least; see `evidence`. It is not sent to the peers,
    and is stored only if it is set."""

    @property
    def trimmed(self) -> tuple[object, ...]:
        """The items without the optional ones at the end that are not set."""
        if self.stamp_generation or self.origin:
            return self if self.stamp_generation else self[:-1]
        return self[: -2 if self.recovered else -4 if self.ended else -6 if self.side else -7]


class ServiceRecord(NamedTuple):
    """Which instances have the current data of a promotable service. A greater record is newer."""

    generation: int = 0
    """The primary's generation. In a claim, the last one before that of the coming promotion."""
    serial: int = 0
    """Counts the changes; 0 if no coordinator has written this record."""
    oldest: int = 0
    """The lowest generation of a listed instance. One that has less has lost its data since."""
    primary: str = ""
    replicas: tuple[str, ...] = ()
    """The complete replicas; see also `OMITTED`."""
    exempt: tuple[str, ...] = ()
    """The witnesses that keep no record, as those up to version 0.4.0."""
    stamp: int = 0
    """The serial number of a recent stamp of the primary."""
    is_claim: bool = False
    """The primary is about to be promoted."""
    is_alone: bool = False
    """There is no complete replica. An empty `replicas` does not prove that, because version 0.5.0
    shortens a record by emptying it. That version drops this field, so its copy sorts lower."""

    @property
    def key(self) -> tuple[int, int, str]:
        return self.generation, self.serial, self.primary

    @property
    def is_inferred(self) -> bool:
        return not self.serial

    @property
    def is_shortened(self) -> bool:
        """True if the names of replicas may be missing."""
        return OMITTED in self.replicas or not (self.replicas or self.is_alone or self.is_inferred)

    @property
    def names(self) -> set[str]:
        """The primary and the replicas, as far as they are named. Some may have been removed."""
        return {self.primary, *self.replicas} - {"", OMITTED}

    def shortened(self) -> "ServiceRecord":
        return self._replace(replicas=(OMITTED,)) if self.replicas else self

    def lists(self, node: str) -> bool:
        """Return True if `node` counts as having the current data. An inferred record lists all."""
        return self.is_inferred or node == self.primary or node in self.replicas

    def may_list(self, node: str) -> bool:
        """Return True unless the whole record is known not to list `node`."""
        return self.is_shortened or self.lists(node)


Exclusions = Mapping[str, ServiceRecord]
"""Records without replicas, by service."""


class RecordCopy(NamedTuple):
    record: ServiceRecord = ServiceRecord()
    is_stored: bool = True
    is_announced: bool = False
    """The sender is the coordinator, and asks all voters to store the record."""
    is_current: bool = False
    """The sender has heard the primary for about as long as that can have served."""
    has_gap: bool = False
    """The sender may have voted for the primary while the record did not cover its writes."""
    pulse: int = 0
    """Changes while the sender watches its own primary; 0 if it has none. See `contact`."""
    cover_ms: int = 0
    """For how long after that change the record covers the primary's writes."""


class LegacyOrder(NamedTuple):
    """A `quorumdog service` command in the format of version 0.2.0.

    In that version, the service runners exchange the commands in heartbeats, and store them in
    `guardian.services`. They still do, to support old peers, an old node process and a downgrade.
    """

    stamp: int = 0
    value: str = ""
    by: str = ""
    reason: str = ""


def orders_of(entries: Iterable[MaintenanceEntry]) -> dict[str, LegacyOrder]:
    """Convert `service` commands for `ServicesPayload.orders`."""
    return {
        f"{x.kind} {x.node}": LegacyOrder(x.stamp, "yes" if x.for_ms else x.author, x.by, x.reason)
        for x in entries
    }


class StorageHolder(NamedTuple):
    """A fencing record: the last epoch in which a node was allowed to start services.

    When two records of a node are merged, the greater one is kept.
    """

    epoch: int = 0
    is_over: bool = False
    """The node has stopped its services, has released its lease, or was fenced."""
    is_fenced: bool = False


class ServicesPayload(NamedTuple):
    """The service state that a node sends to its peers. Later versions may add keys and items."""

    rows: Mapping[str, ServiceRow] = {}
    orders: Mapping[str, LegacyOrder] = {}
    holders: Mapping[str, StorageHolder] = {}
    """The last epoch in which each node could run services, keyed by NAME@ADDRESS: after `node
    replace`, another machine has the same name."""
    stored: int = 0
    """The highest epoch in the fencing records (`holders`) that the sender has written to disk."""
    is_barred: bool = False
    """A service that a coordinator needs, or the fence agent, has failed on the sender."""
    waiting: str = ""
    machine: str = ""
    """The sender, as NAME@ADDRESS."""
    is_stuck: bool = False
    """The sender's lease has expired, but PostgreSQL is not confirmed to have stopped there."""
    failed: Mapping[str, str] = {}
    """The services that have failed too often on the sender and have not run reliably since. Each
    name maps to the `ServicePlan.identity` of the definition that failed."""
    attributes: Mapping[str, AttributeValue] = {}
    """The node attributes and cluster properties of OCF agents."""
    notifications: Mapping[str, NotifyRow] = {}
    """The announced and handled OCF notifications, by service."""
    ranks: Mapping[str, DataRank] = {}
    """How recent the sender's data is, for each promotable service. Version 0.2.0 omits this."""
    active: tuple[str, ...] | None = None
    """The services that only one node may run or promote, and that may be in that state on the
    sender. It is None if the sender runs version 0.2.0, which omits this."""
    is_cut_off: bool = False
    """The sender was fenced, so the services that it cannot stop may start elsewhere."""
    replication: Mapping[str, ReplicationSample] = {}
    """The replication position of each Redis or MariaDB service. Not sent before 0.4.0."""
    is_catching_up: bool = False
    """The sender is handing over, and waits for the positions of the replicas."""
    records: Mapping[str, RecordCopy] = {}
    """The sender's copy of the record of each promotable service. Not sent up to 0.4.0."""
    sees: str | None = None
    """From a witness that keeps records: its coordinator, or "". Not sent up to 0.5.0."""
    has_stray: bool = False
    """The sender may have an instance that no lease covers. Not sent up to 0.5.0."""
    strays: Mapping[str, int] | None = None
    """With `fence`: the sender's `StrayRecords`. Not sent up to 0.5.0."""
    unstopped: tuple[tuple[str, str], ...] = ()
    """Without `fence`: each (service, node) whose stop the sender awaits. Not sent up to 0.5.0."""
    health: Mapping[str, str] = {}
    """The `Health` of each server that has a symptom. Not sent up to 0.5.0."""
    fallbacks: Mapping[str, bool] = {}
    """For each service with `synchronous_fallback`: whether the sender, as its primary, has
    outdated the replica. Not sent up to 0.5.0."""
    builtin: tuple[str, ...] = ()
    """The services for which the sender uses a built-in agent. Not sent up to 0.5.0."""
    drbd_states: Mapping[str, DrbdState] = {}
    """Only for display in `status`. Not sent up to 0.5.0."""
    takeover_ms: int = 0
    """In a pair whose primary excludes its replica: for how long after their last contact the
    sender may take over. The state file has the peer's value. Not sent up to 0.5.0."""
    removed: tuple[str, ...] = ()
    """Only in the state file: the names in `PromotionChoice.removed`."""
    failed_actions: Mapping[str, str] = {}
    """For each row with a `why`: the action whose error that is, or "". Only for display in
    `status`. Not sent up to 0.5.0."""

    def shortened(self, why_size: int) -> "ServicesPayload":
        """Cut the messages, and mark the records' replicas as unknown.

        A replica then matches a record only if it has the primary's generation.
        """
        rows = {name: x._replace(why=cut(x.why, why_size)) for name, x in self.rows.items()}
        short = {name: x._replace(record=x.record.shortened()) for name, x in self.records.items()}
        return self._replace(rows=rows, waiting=cut(self.waiting), records=short)

    @property
    def commands(self) -> list[MaintenanceEntry]:
        """The `orders` in the current format."""
        entries = []
        for key, (stamp, value, by, reason) in self.orders.items():
            kind, _, name = key.partition(" ")
            node = value if kind == RESTART else ""
            for_ms = FOREVER_MS if kind == STOP and value == "yes" else 0
            entries.append(MaintenanceEntry(kind, name, stamp, node, for_ms, 0, by, reason))
        return entries

    def is_stopped_by_operator(self, name: str) -> bool:
        return any((x.kind, x.node) == (STOP, name) and x.for_ms for x in self.commands)

    @property
    def preference(self) -> tuple[int, ...]:
        """A sort key for choosing the sender as the target of a switchover; greater is better."""
        if not self.ranks:
            return ()
        is_complete = not any(rank.is_syncing for rank in self.ranks.values())
        is_quick = not any(sample.backlog for sample in self.replication.values())
        return is_complete, is_quick, *(row.score or 0 for row in self.rows.values())

    @property
    def text(self) -> str:
        """This state as JSON in printable ASCII."""
        ranks = {name: x.trimmed for name, x in self.ranks.items()}
        records = {
            name: copy if copy.record.is_alone else (copy.record[:-1], *copy[1:])
            for name, copy in self.records.items()
        }
        fields = self._asdict() | {"ranks": ranks, "records": records}
        if self.sees is None:
            del fields["sees"]
        if self.strays is None:
            del fields["strays"]
        for key in ("takeover_ms", "removed", "failed_actions"):
            if not fields[key]:
                del fields[key]
        for key in ("has_stray", "unstopped", "builtin", "fallbacks", "health", "drbd_states"):
            if not fields[key]:
                del fields[key]
        return _encode(fields)


class RunnerPeer(NamedTuple):
    name: str
    payload: ServicesPayload | None
    """The peer's service state; None if the peer sends none, or it cannot be decoded."""
    is_eligible: bool = True
    is_witness: bool = False
    has_store: bool = False
    """True if the election processes of both this node and the peer replicate the `quorumdog
    service` commands, which version 0.2.0 does not."""
    is_synced: bool = False
    """True if the peer has stored every `quorumdog service` command that this node has stored."""
    is_called_dead: bool = False
    is_hung: bool = False
    """The peer's node process has already waited for its runner in vain."""
    is_stop_unconfirmed: bool = False
    """The peer has no working runner, and its services may still be active."""
    has_stray: bool = False
    """The unconfirmed stop is that of a stray instance, which may have started after a fence."""


class RunnerInputs(NamedTuple):
    epoch: int = 0
    """The epoch in which this node holds the lease and may run exclusive services; 0: it may
    not."""
    coordinator: str | None = None
    peers: tuple[RunnerPeer, ...] = ()
    voters: Weights = Weights({})
    me: str = ""
    has_vips: bool = False
    """The VIPs are up, and the escalation hook has succeeded."""
    is_leaving: bool = False
    """The coordinator is handing over, and waits until the services have stopped."""
    is_paused: bool = False
    released: int = 0
    """The last epoch whose coordinator has confirmed that it stopped everything."""
    is_blocked: bool = False
    """True while the services must wait for the local PostgreSQL to be confirmed as primary."""
    is_off: bool = True
    """The guardian process confirms that no VIP or workload is left, including a managed
    primary."""
    commands: tuple[MaintenanceEntry, ...] = ()
    """The replicated `quorumdog service` commands that the node process has stored."""
    servers: Mapping[str, str] = {}
    """The addresses of the members, without witnesses."""
    configured: Mapping[str, str] = {}
    """The members' addresses according to the configuration file. Only root can write that, so only
    these addresses are fenced."""
    two_node: str = ""
    """The takeover mode of a two-node cluster, such as "fence". It is copied from `ElectionView`,
    which also documents the fields below."""
    pair_peer: str = ""
    vote_source: str = ""
    was_away: bool = False
    peer_fence: PeerFence = PeerFence()
    preparation: int = 0
    successor: str = ""
    must_leave: bool = False
    vote_since_ms: int = 0
    declared_off: tuple[str, ...] = ()
    peer_exited: bool = False
    silence_ms: int = 0
    """The time after which the lease of a silent coordinator has expired."""
    fence_delay_ms: int = 0
    fence_timeout_ms: int = 0
    has_stalled: bool = False
    """This process or the node process has just been hung or down, so this state may be old."""
    witnessed: Collection[str] = ()
    """The services of which this node, a witness, keeps only the record."""
    has_indirect_candidate: bool = False
    relayed_stops: tuple[tuple[str, str], ...] = ()
    unstopped: tuple[str, ...] = ()
    peer_returned: bool = False
    peer_off_after: Mapping[str, ServiceRecord] = {}
    """What was stored here before the fence device last reported the peer of a pair as off."""

    @property
    def has_quorum(self) -> bool:
        """True if this node and its reachable peers form a quorum."""
        return self.is_quorum([peer.name for peer in self.peers])

    def is_quorum(self, names: Collection[str]) -> bool:
        """Return True if these peers and this node together form a quorum."""
        return self.voters.has_quorum({self.me, *names})


def election_state_of(me: str, view: ElectionView) -> RunnerInputs:
    """Convert the election's `view` for service scheduling, decoding each peer's service state."""
    stores = dict(view.stores)
    peers = tuple(
        RunnerPeer(
            peer.node,
            read(peer.payload),
            peer.node in view.fit,
            peer.node in view.witnesses,
            peer.node in stores,
            stores.get(peer.node, False),
            peer.node in view.called_dead,
            peer.payload.startswith(RUNNER_HUNG),
            peer.payload.endswith(STOP_UNCONFIRMED),
            STRAY_FOUND in peer.payload.split(maxsplit=2)[:2],
        )
        for peer in view.others
    )
    return RunnerInputs(
        epoch=view.epoch if view.escalated else 0,
        coordinator=view.coordinator,
        peers=peers,
        voters=view.voters(me),
        me=me,
        has_vips=view.armed,
        is_leaving=bool(view.preparation),
        is_paused=view.paused,
        released=view.released,
        is_blocked=view.blocked,
        is_off=view.off,
        commands=tuple(MaintenanceEntry(*row) for row in view.commands),
        two_node=view.two_node,
        pair_peer=view.pair_peer,
        vote_source=view.vote_source,
        was_away=view.was_away,
        peer_fence=view.peer_fence,
        preparation=view.preparation,
        successor=view.successor,
        must_leave=view.must,
        vote_since_ms=view.vote_since_ms,
        declared_off=view.declared_off,
        peer_exited=view.peer_exited,
        peer_returned=view.peer_returned,
        has_indirect_candidate=view.has_indirect_candidate,
        unstopped=view.unstopped,
        relayed_stops=view.relayed_stops,
    )


@lru_cache(maxsize=16)  # each view repeats the payloads that have not changed
def read(text: str) -> ServicesPayload | None:
    """Decode the service state that a peer sent, skipping any text before the JSON; None if bad."""
    try:
        found = json.loads(text[text.index("{") :])
        if not all(map(is_machine, found["holders"])):
            return None
        holders = found["holders"].items()
        return ServicesPayload(
            {name: _row(row) for name, row in found["rows"].items()},
            {name: _command(row) for name, row in found["orders"].items()},
            {name: _holder(row) for name, row in holders},
            *_typed((0, False, ""), [found["stored"], found["is_barred"], found["waiting"]]),
            *_typed(("", False), [found["machine"], found.get("is_stuck", False)]),
        )._replace(
            attributes=decode_attributes(found.get("attributes")),
            notifications=decode_notify_rows(found.get("notifications")),
            is_cut_off=found.get("is_cut_off") is True,
            has_stray=found.get("has_stray") is True,
            strays=_serials(found["strays"]) if "strays" in found else None,
            unstopped=tuple(map(_stop, found.get("unstopped", ()))),
            failed={name: _typed(("",), [x])[0] for name, x in found.get("failed", {}).items()},
            health={name: _typed(("",), [x])[0] for name, x in found.get("health", {}).items()},
            failed_actions={
                name: _typed(("",), [x])[0] for name, x in found.get("failed_actions", {}).items()
            },
            ranks={name: _rank(row) for name, row in found.get("ranks", {}).items()},
            fallbacks={name: x is True for name, x in found.get("fallbacks", {}).items()},
            builtin=_names(found.get("builtin")) or (),
            drbd_states={
                n: DrbdState(*_typed(DrbdState(), x))
                for n, x in found.get("drbd_states", {}).items()
            },
            active=_names(found.get("active")),
            replication={name: _sample(x) for name, x in found.get("replication", {}).items()},
            is_catching_up=found.get("is_catching_up") is True,
            records={name: _copy(*row) for name, row in found.get("records", {}).items()},
            takeover_ms=_typed((0,), [found.get("takeover_ms", 0)])[0],
            removed=_names(found.get("removed")) or (),
            sees=_typed(("",), [found["sees"]])[0] if "sees" in found else None,
        )
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
        return None


def _names(items: list[Any] | None) -> tuple[str, ...] | None:
    return None if items is None else tuple(_typed(("",) * len(items), items))


def _serials(found: dict[str, Any]) -> dict[str, int]:
    if not all(type(x) is int and 0 <= x <= GENERATION_MAX for x in found.values()):
        raise ValueError(found)
    return found


def _stop(row: list[Any]) -> tuple[str, str]:
    service, node = _typed(("", ""), row)
    return service, node


def _row(items: list[Any]) -> ServiceRow:
    """Decode the row of a service. The items that an older version does not send get defaults."""
    if len(items) < ROW_ITEMS_MIN:
        raise TypeError(items)
    row = ServiceRow(*items[: len(ServiceRow._fields)])
    _typed(ServiceRow(score=None if row.score is None else 0), list(row))
    return row


def _rank(row: list[Any]) -> DataRank:
    rank = DataRank(*_padded(DataRank(), row, RANK_ITEMS_MIN))
    if not all(0 <= number <= GENERATION_MAX for number in rank if isinstance(number, int)):
        raise ValueError(row)
    return rank._replace(domains=_serials({**rank.domains}))


def _copy(row: list[Any], *flags: object) -> RecordCopy:
    known = row[: len(ServiceRecord._fields)]
    items = [_names(item) if isinstance(item, list) else item for item in known]
    record = ServiceRecord(*_padded(ServiceRecord(), items, RECORD_ITEMS_MIN))
    if not all(0 <= item <= GENERATION_MAX for item in record if isinstance(item, int)):
        raise ValueError(row)
    return RecordCopy(record, *_padded(RecordCopy()[1:], [*flags], 0))


def _sample(row: list[Any]) -> ReplicationSample:
    sample = ReplicationSample(*_padded(ReplicationSample(), row, SAMPLE_ITEMS_MIN))
    counts: tuple[Any, ...] = (
        *sample.received.values(),
        *sample.applied.values(),
        sample.lag,
        sample.lag_s,
        sample.tables,
    )
    if not all(type(count) is int and 0 <= count <= GENERATION_MAX for count in counts):
        raise ValueError(row)
    return sample._replace(why=cut(sample.why))


def _holder(row: list[Any]) -> StorageHolder:
    """Decode a fencing record. Version 0.2.0 omits `is_fenced`."""
    return StorageHolder(*_typed(StorageHolder(), [*row, False] if row[1:] else row))


def _command(row: list[Any]) -> LegacyOrder:
    """Decode a peer's `quorumdog service` command, truncating its texts to fit the state file."""
    stamp, *texts = _typed(LegacyOrder(), row)
    return LegacyOrder(stamp, *map(cut, texts))


def _padded(defaults: tuple[object, ...], row: list[Any], items_min: int) -> list[Any]:
    """Like `_typed`, with `defaults` for the items that an older version does not send."""
    return _typed(defaults, [*row, *defaults[max(len(row), items_min) :]])


def _typed(sample: tuple[object, ...], row: list[Any]) -> list[Any]:
    known = row[: len(sample)]
    if [*map(type, known)] != [*map(type, sample)]:
        raise TypeError(row)
    _encode_raw(known).encode()  # the node process refuses lone surrogates
    return known


def cut(text: str, size: int = WHY_SIZE_MAX) -> str:
    """Truncate `text` so that its JSON encoding takes at most `size` characters."""
    text = text[:size]
    while len(json.dumps(text)) - len('""') > size:
        text = text[:-1]
    return text
