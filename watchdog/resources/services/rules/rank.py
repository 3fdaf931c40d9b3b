"""Tracks which data the local instance of a promotable service has.

No agent reports how recent its data is, so `tracked` derives that from what happened to the
instance. Data is numbered in *generations*. Every promotion begins a new one. The promoted instance
also begins one when it loses a replica, so that this replica ranks behind those that stayed. A
replica has the generation of the promoted instance from the time that its post-promote notification
returns successfully. Redis and MariaDB must also prove their rank (`evidence`), and so must `drbd`.

An instance is *live* until it stops. After a restart it has only what it had saved, which for Redis
may be an old snapshot. A generation counts as *saved* after a clean stop, or after one to two
minutes. For a server that logs every write, it takes seconds.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from watchdog.observation import Unknown
from watchdog.resources.services.rules import drbd, gtid_domains, gtid_reuse
from watchdog.resources.services.rules.blockers import Blocker, quoted
from watchdog.resources.services.rules.evidence import (
    LagLimit,
    Mark,
    ReceiptTimes,
    ReplicaProgress,
    verified,
    with_expected_stamp,
)
from watchdog.resources.services.rules.payload import (
    DataRank,
    ServiceRecord,
    ServiceRow,
)
from watchdog.resources.services.rules.state import (
    DataStamp,
    LogStart,
    PeerDisks,
    Position,
    ReplicationSample,
    ServiceState,
    total,
)
from watchdog.terms import may_have_served_on

GENERATIONS_PER_PROMOTION: Final = 1_000_000
PROMOTIONS_PER_EPOCH: Final = 1_000
SAVED_AFTER_MS: Final = 60_000
"""How long an instance must have had a generation before it is assumed to be on its disk."""
LOGGED_AFTER_MS: Final = 2_000
"""The same for MariaDB, DRBD, and Redis with an append-only file, which it syncs every second."""
JUST_UNLOGGED: Final = 1
"""`DataRank.unlogged` in the first seconds. It is below every generation."""
STALL_MS: Final = 1_000
"""If two updates are this far apart, this process has stalled, and may have missed a loss of
contact with the primary. The replica is then not assumed to have the primary's newest data."""
LIVE_STATES: Final = ("unknown", "running", "promoting", "promoted", "demoting")


class Instance(NamedTuple):
    """One node's instance of a promotable service."""

    row: ServiceRow
    rank: DataRank
    sample: ReplicationSample | None = None
    """The replication position; None unless the service is Redis or MariaDB."""

    def follows(self, source: "Instance") -> bool:
        """Return True if this is a complete, running replica of the promoted instance `source`."""
        is_current = promotion_of(self.rank) == promotion_of(source.rank)
        is_complete = self.rank.is_live and not self.rank.is_syncing
        return self.row.state == "running" and is_complete and is_current


def promotion_of(rank: DataRank) -> int:
    """Return the serial number of the promotion whose primary wrote the data of `rank`."""
    return rank.generation // GENERATIONS_PER_PROMOTION


def ranks_after_reboot(ranks: Mapping[str, DataRank]) -> dict[str, DataRank]:
    """Return the services' data ranks for the state file, without the flags that a reboot voids.

    After a reboot, no instance has kept running or is still syncing, and a forced promotion has
    lapsed.
    """
    return {
        name: rank._replace(is_live=False, is_syncing=False, is_forced=False)
        for name, rank in ranks.items()
    }


def next_promotion(epoch: int, known: int) -> int:
    """Return the first generation of a promotion in `epoch` that follows generation `known`."""
    serial = max(epoch * PROMOTIONS_PER_EPOCH, known // GENERATIONS_PER_PROMOTION + 1)
    return serial * GENERATIONS_PER_PROMOTION


def unverified(service: ServiceState, rank: DataRank) -> Blocker | None:
    """Return why `rank` could not be compared with the local data, if that is needed."""
    is_needed = (rank.stamp or service.replication.is_known) and not rank.is_live and service.is_up
    return quoted(str(service.stamp)) if is_needed and isinstance(service.stamp, Unknown) else None


@dataclass(frozen=True)
class Idle:
    """Neither writes nor receives data."""


@dataclass(frozen=True)
class Saving:
    """Is being stopped cleanly, which puts its generation on the disk."""


class Replicating(NamedTuple):
    """Receives the data of one promotion of one node, or is about to."""

    source: tuple[str, int]
    progress: ReplicaProgress
    is_new: bool = False


class Orphaned(NamedTuple):
    """Has lost its primary, but may still reach one of its last positions."""

    progress: ReplicaProgress


class Writing(NamedTuple):
    """Is the primary, and watches how far its replicas are."""

    replicas: frozenset[str] | None = None
    """Those with the complete data; None while that is unknown, after a restart of this process."""
    within_reach: frozenset[str] = frozenset()
    """Those and the syncing ones, which may become complete before they can report it."""
    limit: LagLimit = LagLimit()
    receipts: ReceiptTimes = ReceiptTimes()


Role = Idle | Saving | Replicating | Orphaned | Writing


class LocalData(NamedTuple):
    rank: DataRank
    role: Role = Idle()
    now: int = 0
    recorded: int = 0
    """The highest generation of any record."""
    has_aof: bool = False
    """Redis had an append-only file when it last answered."""
    unsaved: tuple[int, int] | None = None
    """A generation that may still be only in memory, and since when the instance has had it."""
    unlogged: tuple[int, int] | None = None
    """The same for the next value of `DataRank.unlogged`."""
    is_recovered: bool = False
    """The generation comes from the stamp, so the state file has missed how the instance ended."""
    discarded: int = 0
    """The last epoch whose writes an operator has given up with `quorumdog service rejoin`."""
    unconnected: frozenset[str] = frozenset()
    """The servers that are not known to receive the writes of the local synchronous primary."""
    is_excluding: bool = False
    """That primary has asked to write without them; see `exclusion`."""
    has_kept_running: bool = False
    """MariaDB has not restarted since it was last live, so it has lost no relay log."""
    demotion: tuple[int, Position] | None = None
    """The generation and the last position of a MariaDB primary that was seen demoted."""

    @property
    def lagging(self) -> frozenset[str]:
        return self.unconnected.union(
            self.role.limit.lagging if isinstance(self.role, Writing) else ()
        )

    @property
    def receipts(self) -> ReceiptTimes:
        return self.role.receipts if isinstance(self.role, Writing) else ReceiptTimes()

    @property
    def has_new_source(self) -> bool:
        return isinstance(self.role, Replicating) and self.role.is_new


class DataFacts(NamedTuple):
    me: str
    service: ServiceState
    peers: Mapping[str, Instance]
    leader: str
    """The peer that runs the promoted instance, or ""."""
    record: ServiceRecord
    """The newest one, of which only a witness may know."""
    now: int
    is_disabled: bool
    is_pair: bool = False
    is_alone: bool = False
    side: int = 0
    """The present value for `DataRank.side`."""
    leads: bool = False
    servers: Collection[str] = ()


def tracked(data: LocalData, facts: DataFacts) -> LocalData:
    """Call this between any two agent actions, so that no stop or promotion is missed."""
    service, recorded = facts.service, max(data.recorded, facts.record.generation)
    rank = _with_stamp(_with_restarts(_with_news(data.rank, facts), data.role, facts), facts)
    rank = _with_successor(_with_tampering(rank, service), facts)
    if service.plan.engine == "mariadb":
        rank = _with_domains(_with_reset(rank, service), facts)
    old, data = data.rank, data._replace(rank=rank, recorded=recorded)
    if service.plan.excludes_replicas:
        data = _with_peer_disks(data, facts)
    if service.status == "promoted" and service.epoch and not is_split(data, is_pair=facts.is_pair):
        rank, role = _as_primary(data, facts)
    elif service.status == "running":
        rank, role = _as_replica(data, facts)
    else:
        rank, role = _as_neither(data, facts, was_live=old.is_live)
    data = _with_saving(data._replace(rank=rank, role=role, now=facts.now), service)
    if service.plan.engine == "mariadb":
        data = _with_demotion(_with_end(data, facts), facts)
    return _with_unlogged(data, old, service)


def before_writes(data: LocalData, service: ServiceState) -> DataRank:
    """Return the rank of an instance that may get writes. Redis must prove that it logs them."""
    if data.has_aof or not service.plan.is_redis:
        return data.rank
    return data.rank._replace(unlogged=data.rank.unlogged or JUST_UNLOGGED)


def forced(data: LocalData, epoch: int, *, is_held: bool) -> LocalData:
    """Rank this instance above all others, because an operator has chosen its data."""
    rank = _promoted(data, epoch)._replace(was_held=is_held or data.rank.was_held)
    return data._replace(rank=rank._replace(saved=rank.generation, is_forced=True))


def discarded(data: LocalData) -> LocalData:
    return data._replace(discarded=_epoch_of(data.rank.generation))


def is_split(data: LocalData, *, is_pair: bool) -> bool:
    """Return True if this former primary may have writes from a split brain."""
    rank = data.rank
    epoch, successor = _epoch_of(rank.generation), _epoch_of(rank.newest)
    if not rank.is_source or rank.is_forced or epoch <= data.discarded:
        return False
    return rank.was_held or may_have_served_on(
        epoch, successor, is_pair=is_pair, was_alone=rank.was_alone
    )


def _with_successor(rank: DataRank, facts: DataFacts) -> DataRank:
    """Hold a primary that served after a takeover, if the other side has replaced it."""
    is_replaced = facts.leader or _epoch_of(rank.newest) > _epoch_of(rank.generation)
    if not (rank.side and is_replaced):
        return rank
    if rank.side == facts.side:
        return rank._replace(side=0) if facts.leader else rank
    return rank._replace(side=0, was_held=True)


def _with_tampering(rank: DataRank, service: ServiceState) -> DataRank:
    """Also outdate the stamp, and one that is being written: either would restore the rank."""
    if not (service.reading.is_tampered and rank.generation) or rank.is_forced:
        return rank
    return rank._replace(
        generation=0, is_live=False, is_source=False, is_syncing=True, stamp=rank.stamp + 2
    )


def _with_reset(rank: DataRank, service: ServiceState) -> DataRank:
    if not rank.generation:
        return rank._replace(origin=0)
    start = _log_start(rank, service)
    if not rank.is_source:  # its position is in the log only until it applies a newer transaction
        is_moot = start and not (start.has_own_writes or _has_begun_again(rank, service))
        return rank._replace(origin=0) if is_moot else rank
    is_reset = service.reading.reset_in == rank.generation or _has_begun_again(rank, service)
    if is_reset:
        rank = gtid_domains.after_reset(_advanced(rank, rank.generation + 1))._replace(origin=0)
    return rank._replace(origin=gtid_reuse.next_origin(rank.origin, start)) if start else rank


def _log_start(rank: DataRank, service: ServiceState) -> LogStart | None:
    """The binary log of a restarted server counts only once its stamp has confirmed the rank."""
    is_confirmed = rank.generation and rank.stamp and not unverified(service, rank)
    return service.reading.log_start if is_confirmed and service.is_up else None


def _has_begun_again(rank: DataRank, service: ServiceState) -> bool:
    start = _log_start(rank, service)
    return start is not None and gtid_reuse.has_begun_again(rank.origin, start)


def _with_domains(rank: DataRank, facts: DataFacts) -> DataRank:
    service, own = facts.service, facts.service.replication
    if service.status != "running" or not own.is_known or unverified(service, rank):
        return rank
    if not facts.leader:
        record = facts.record
        others = (x.rank for x in facts.peers.values() if x.row.state == "running")
        ranks = (rank, *others) if record.is_claim else (rank,)
        is_due = record.primary == facts.me and any(x.is_source and not x.is_live for x in ranks)
        return gtid_domains.noted(rank, own, record.generation + 1) if is_due else rank
    if _cannot_continue(rank, facts):
        generation = 0 if service.has_foreign_data else rank.generation  # until the stamp says so
        return rank._replace(generation=generation, is_live=False, is_syncing=True)
    if service.has_foreign_data:
        return rank
    primary = facts.peers[facts.leader].rank
    return rank._replace(recovered=primary.recovered, domains=primary.domains)


def cannot_continue(rank: DataRank, service: ServiceState, primary: DataRank) -> bool:
    """Return True if this MariaDB replica would skip commits of `primary`, or apply some twice.

    The rank outlasts a restore of the data. So without a generation, only the stamp counts.
    """
    has_lost_position = not rank.is_source and _has_begun_again(rank, service)
    if isinstance(stamp := service.stamp, DataStamp):
        if 0 < stamp.as_of < gtid_domains.last_reset(primary):
            return True
        rank = rank if rank.generation else DataRank(generation=stamp.as_of)
    return has_lost_position or gtid_domains.has_discarded(rank, service.replication, primary)


def _cannot_continue(rank: DataRank, facts: DataFacts) -> bool:
    primary = facts.peers.get(facts.leader)
    return primary is not None and cannot_continue(rank, facts.service, primary.rank)


def _with_peer_disks(data: LocalData, facts: DataFacts) -> LocalData:
    rank, service = data.rank, facts.service
    is_excluding = service.peer_disks is PeerDisks.OUTDATED and service.epoch > 0
    if is_excluding and rank.is_source and not data.is_excluding and service.status != "promoting":
        rank = _advanced(rank, rank.generation + 1)
    is_in_doubt = service.status == "promoted" and service.peer_disks is not PeerDisks.CURRENT
    unconnected = frozenset((*facts.servers, *facts.peers) if is_in_doubt else ()) - {facts.me}
    return data._replace(rank=rank, unconnected=unconnected, is_excluding=is_excluding)


def _epoch_of(generation: int) -> int:
    return generation // GENERATIONS_PER_PROMOTION // PROMOTIONS_PER_EPOCH


def _promoted(data: LocalData, epoch: int) -> DataRank:
    rank = _advanced(data.rank, next_promotion(epoch, max(data.rank.newest, data.recorded)))
    return rank._replace(is_source=True, is_syncing=False, is_forced=False)


def _advanced(rank: DataRank, generation: int, stamp: int = 0) -> DataRank:
    newest = max(generation, rank.newest)
    return rank._replace(generation=generation, newest=newest, source_stamp=stamp)


def _completed(rank: DataRank, generation: int) -> DataRank:
    rank = rank._replace(is_live=True, is_source=False, is_syncing=False)
    return _advanced(rank._replace(was_alone=False, was_held=False, side=0), generation)


def _with_news(rank: DataRank, facts: DataFacts) -> DataRank:
    service, peers, record = facts.service, facts.peers.values(), facts.record
    ranks = [rank, *(peer.rank for peer in peers)]
    has_scores = service.agent.score is not None or any(x.row.score is not None for x in peers)
    if not facts.leader and service.status != "promoted":  # else the agent may have been replaced
        has_scores |= any(x.has_scores for x in ranks)
    recorded = record.oldest if record.is_claim else record.generation
    newest = max(recorded, *(x.newest for x in ranks))
    return rank._replace(newest=newest, saved=max(x.saved for x in ranks), has_scores=has_scores)


def _with_restarts(rank: DataRank, role: Role, facts: DataFacts) -> DataRank:
    if facts.service.status not in LIVE_STATES:
        return rank._replace(is_live=False, is_syncing=False)
    if rank.is_source or (isinstance(role, Replicating) and not rank.is_syncing):
        return rank
    # A replica reconnects to its source by itself, and copies what that has loaded.
    may_have_copied = any(
        peer.rank.is_source
        and not peer.rank.is_live
        and peer.row.state in ("starting", "running")
        and promotion_of(peer.rank) >= promotion_of(rank)
        for peer in facts.peers.values()
    )
    return rank._replace(is_live=False) if may_have_copied else rank


def _with_stamp(rank: DataRank, facts: DataFacts) -> DataRank:
    service, stamp = facts.service, facts.service.stamp
    if rank.is_live and service.replication.is_known:
        rank = rank._replace(was_empty=service.replication.is_empty)
    if rank.is_source:  # a snapshot of the whole machine restores the state file too
        same = (x.rank for x in facts.peers.values() if promotion_of(x.rank) == promotion_of(rank))
        rank = rank._replace(stamp=max([rank.stamp, *(x.source_stamp for x in same)]))
    if not (service.is_up and isinstance(stamp, DataStamp)):
        return rank
    if rank.is_live:
        return with_expected_stamp(rank, stamp)
    return rank if rank.is_forced else verified(rank, stamp)


def _as_primary(data: LocalData, facts: DataFacts) -> tuple[DataRank, Role]:
    rank, service, peers, now = data.rank, facts.service, facts.peers, facts.now
    last = data.role if isinstance(data.role, Writing) else Writing()
    is_claimed = rank.generation < data.recorded
    if is_claimed or rank.is_forced or not (rank.is_live and rank.is_source):
        rank = _promoted(data, service.epoch)._replace(is_live=True, was_held=False)
        last = last._replace(replicas=frozenset(), within_reach=frozenset())
    own = Instance(ServiceRow(), rank)
    samples = {name: peer.sample for name, peer in peers.items() if peer.sample}
    limit = last.limit.after(service.reading.sent, samples, min(now - data.now, STALL_MS))
    running = frozenset(name for name, peer in peers.items() if peer.row.state == "running")
    within_reach = running - limit.lagging - data.unconnected
    replicas = frozenset(name for name in within_reach if peers[name].follows(own))
    receipts = last.receipts.after(service, samples, now)
    unmeasured = dict.fromkeys(replicas - samples.keys(), now)
    receipts = receipts._replace(reached_ms={**receipts.reached_ms, **unmeasured})
    has_lost = last.replicas is None or last.replicas - replicas or last.within_reach - within_reach
    # A secondary can become complete and lose its link again between two of its reports.
    was_missed = service.plan.is_drbd and any(
        peers[name].rank.generation == rank.generation
        for name in peers.keys() - replicas - data.unconnected
    )
    if (has_lost or was_missed) and not facts.is_disabled:
        rank = _advanced(rank, rank.generation + 1)
    rank = rank._replace(was_alone=not replicas and (rank.was_alone or facts.is_alone))
    if facts.leads:
        rank = rank._replace(side=facts.side)
    return rank, Writing(replicas, within_reach, limit, receipts)


def _as_replica(data: LocalData, facts: DataFacts) -> tuple[DataRank, Role]:
    rank, role, service = data.rank, data.role, facts.service
    is_lagging = any(facts.me in peer.row.lagging.split() for peer in facts.peers.values())
    if is_lagging:
        rank = rank._replace(is_syncing=True)
    if rank.is_forced or service.reading.is_tampered:  # its progress so far no longer counts
        role = Idle()
    if isinstance(role, Replicating) and rank.is_live and not rank.is_syncing:
        rank, role = _kept_up(rank, role, facts, has_stalled=facts.now - data.now >= STALL_MS)
    if facts.leader:
        rank, role = _following(rank, role, facts, is_lagging=is_lagging)
    elif isinstance(role, Replicating | Orphaned):
        role = Orphaned(role.progress)
    else:
        return rank, Idle()
    is_foreign = service.has_foreign_data or _cannot_continue(rank, facts)
    if is_lagging or not rank.is_syncing or unverified(service, rank) or is_foreign:
        return rank, role
    generation = role.progress.reached(service.replication, rank)
    return _completed(rank, generation) if generation else rank, role


def _kept_up(
    rank: DataRank, role: Replicating, facts: DataFacts, *, has_stalled: bool
) -> tuple[DataRank, Role]:
    """Credit a complete replica with its primary's newest data, if it has stayed in contact."""
    node, promotion = role.source
    source = facts.peers.get(node)
    if source is None or promotion_of(source.rank) != promotion:
        return rank, role
    # Only a promoted instance reports whom it has excluded.
    may_be_excluded = source.row.state != "promoted" and facts.service.plan.excludes_replicas
    if not (has_stalled or may_be_excluded or gtid_domains.predates_reset(rank, source.rank)):
        return _advanced(rank, source.rank.generation, source.rank.stamp), role
    return rank, role if source.rank.generation == rank.generation else Orphaned(role.progress)


def _following(
    rank: DataRank, role: Role, facts: DataFacts, *, is_lagging: bool
) -> tuple[DataRank, Replicating]:
    service, primary = facts.service, facts.peers[facts.leader]
    source = facts.leader, promotion_of(primary.rank)
    anew = Replicating(source, ReplicaProgress(service.plan.is_redis))
    if not isinstance(role, Replicating) or role.source != source:
        return rank._replace(is_syncing=True, is_forced=False), anew._replace(is_new=True)
    if service.followed != facts.leader:  # also after a lost replication link
        return rank._replace(is_syncing=True), anew
    if drbd.may_be_behind(service.plan, service.agent.score) or (
        is_lagging and service.plan.excludes_replicas
    ):
        return rank._replace(is_syncing=True), anew
    if not service.is_measured:
        is_complete = rank.is_syncing and not unverified(service, rank)
        return _completed(rank, primary.rank.generation) if is_complete else rank, anew
    latest = Mark(primary.rank.generation, primary.sample, facts.now)
    progress = role.progress.after(service.replication, latest, is_syncing=rank.is_syncing)
    if progress.is_left_behind(facts.now):
        rank = rank._replace(is_live=False, is_syncing=True)
    return rank, Replicating(source, progress)


def _as_neither(data: LocalData, facts: DataFacts, *, was_live: bool) -> tuple[DataRank, Role]:
    rank, service, is_saving = data.rank, facts.service, isinstance(data.role, Saving)
    if facts.leader:
        rank = rank._replace(is_forced=False)
    if service.status == "stopping" and (is_saving or (was_live and service.is_up)):
        return rank, Saving()
    if service.status == "stopped" and is_saving:
        rank = rank._replace(saved=max(rank.saved, rank.generation), unlogged=0)
    return rank, Idle()


def _with_saving(data: LocalData, service: ServiceState) -> LocalData:
    rank, sample, unsaved = data.rank, service.replication, data.unsaved
    has_aof = not sample.is_volatile if sample.is_known else data.has_aof
    is_logged = not service.plan.is_redis or (has_aof and _may_write(data, service))
    is_durable = service.plan.is_drbd or (service.plan.lag_unit and is_logged)
    after_ms = LOGGED_AFTER_MS if is_durable else SAVED_AFTER_MS
    if data.is_excluding:  # even after a crash, its disk has more than a running secondary
        rank = rank._replace(saved=max(rank.saved, rank.generation))
    if not rank.is_live or rank.generation <= rank.saved:
        unsaved = None
    elif unsaved is None:
        unsaved = rank.generation, data.now
    elif data.now - unsaved[1] >= after_ms:
        rank, unsaved = rank._replace(saved=max(rank.saved, unsaved[0])), None
    return data._replace(rank=rank, has_aof=has_aof, unsaved=unsaved)


def _with_end(data: LocalData, facts: DataFacts) -> LocalData:
    """Note what a MariaDB replica must still have after a restart has discarded its relay log."""
    rank, own = data.rank, facts.service.replication
    has_kept_running = facts.service.status in LIVE_STATES and (
        rank.is_live or data.has_kept_running
    )
    ends = [
        total(last.received)
        for row, source, last in facts.peers.values()
        if source.is_source and promotion_of(source) == promotion_of(rank)
        if last and last.is_detached and last.received
        if source.is_live or row.state in ("stopping", "stopped")  # its stamp has been checked
    ]
    ended = rank.generation
    if has_kept_running and own.is_known and own.is_final and not own.has_relay_log:
        ends = [total(own.applied)]
        ended = ended if facts.record.is_claim else max(ended, facts.record.generation)
    if facts.leader or rank.is_source:
        rank = rank._replace(ended=0, end=0)
    elif ends:
        rank = rank._replace(ended=ended, end=max(ends))
    return data._replace(rank=rank, has_kept_running=has_kept_running)


def _with_demotion(data: LocalData, facts: DataFacts) -> LocalData:
    if (primary := facts.peers.get(facts.record.primary)) is None:
        return data
    row, rank, last = primary
    if row.state == "running" and rank.is_source and rank.is_live and last and last.is_detached:
        return data._replace(demotion=(rank.generation, last.received))
    return data._replace(demotion=None) if facts.leader else data


def _with_unlogged(data: LocalData, old: DataRank, service: ServiceState) -> LocalData:
    rank, pending, is_volatile = data.rank, None, service.replication.is_volatile
    if not rank.is_live:
        is_remounted = old.stamp and not old.generation
        is_recovered = data.is_recovered or (rank.generation > old.generation and not is_remounted)
        if is_recovered and is_volatile:
            rank = rank._replace(unlogged=max(rank.unlogged, rank.generation))
        return data._replace(rank=rank, unlogged=None, is_recovered=is_recovered)
    if is_volatile or not old.is_live:  # a new runner keeps the verdict of the last one
        rank = before_writes(data, service)
    if data.has_aof:
        rank = rank._replace(unlogged=0)
    elif 0 < rank.unlogged < rank.generation:
        pending = data.unlogged or (rank.generation, data.now)
        if data.now - pending[1] >= LOGGED_AFTER_MS and _may_write(data, service):
            rank, pending = rank._replace(unlogged=pending[0]), None
    return data._replace(rank=rank, unlogged=pending, is_recovered=False)


def _may_write(data: LocalData, service: ServiceState) -> bool:
    may_serve = service.status == "promoted" and not data.receipts.is_quiet
    return service.replication.is_known or may_serve
