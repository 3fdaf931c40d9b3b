"""Tracks which data the local instance of a promotable service has.

No agent reports how recent its data is, so `RankTracker` derives that from what happened to the
instance. Data is numbered in *generations*. Every promotion begins a new one. The promoted instance
also begins one when it loses a replica, so that this replica ranks behind those that stayed. A
replica has the generation of the promoted instance from the time that its post-promote notification
returns successfully. Redis and MariaDB must also prove their rank; see `evidence`.

An instance is *live* until it stops. After a restart it has only what it had saved, which for Redis
may be an old snapshot. A generation counts as *saved* after a clean stop, or after one to two
minutes. For a server that logs every write, it takes seconds.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from watchdog.observation import Unknown
from watchdog.resources.services.rules.evidence import (
    LagLimit,
    Mark,
    ReceiptTimes,
    ReplicaProgress,
    verified,
)
from watchdog.resources.services.rules.payload import (
    DataRank,
    ServiceRecord,
    ServiceRow,
)
from watchdog.resources.services.rules.state import (
    DataStamp,
    ReplicationSample,
    ServiceState,
)

GENERATIONS_PER_PROMOTION: Final = 1_000_000
PROMOTIONS_PER_EPOCH: Final = 1_000
SAVED_AFTER_MS: Final = 60_000
"""How long an instance must have had a generation before it is assumed to be on its disk."""
LOGGED_AFTER_MS: Final = 2_000
"""The same for MariaDB, and for Redis with an append-only file, which it syncs every second."""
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


def unverified(service: ServiceState, rank: DataRank) -> str:
    """Return why `rank` could not be compared with the local data; "" if it was, or need not be."""
    is_needed = (rank.stamp or service.replication.is_known) and not rank.is_live and service.is_up
    return str(service.stamp) if is_needed and isinstance(service.stamp, Unknown) else ""


class RankTracker:
    """Tracks how recent the data of the local instance is (its `DataRank`).

    Call `update` between any two agent actions, so that no stop or promotion is missed.
    """

    def __init__(self, me: str, rank: DataRank, *, is_redis: bool) -> None:
        self.rank = rank
        self.limit = LagLimit()
        self.receipts = ReceiptTimes()
        self._me = me
        self._progress = ReplicaProgress(is_redis=is_redis)
        self._status, self._now = "unknown", 0
        self._recorded = 0
        self._has_aof = False
        """Redis had an append-only file when it last answered."""
        self._stops_cleanly = False
        self._source: tuple[str, int] | None = None
        """The primary that this instance replicates from, or is about to, as (node, serial number
        of its promotion)."""
        self._replicas: set[str] | None = None
        """The replicas that have the complete data of the local primary. It is None while that is
        unknown, after a restart of this process."""
        self._within_reach: set[str] = set()
        """Those and the syncing ones, which may become complete before they can report it."""
        self._unsaved: tuple[int, int] | None = None
        """A generation of data that may still be only in memory, and the time at which the instance
        was first seen with it."""

    def update(
        self,
        service: ServiceState,
        peers: Mapping[str, Instance],
        leader: str,
        now: int,
        *,
        is_disabled: bool,
    ) -> None:
        """Recompute the rank of the local data from the state of `service` and its `peers`.

        `leader` is the peer that runs the promoted instance, or "" if no peer does.
        """
        ranks = [self.rank, *(peer.rank for peer in peers.values())]
        scores = [service.score, *(peer.row.score for peer in peers.values())]
        has_scores = any(score is not None for score in scores)
        if not leader and service.status != "promoted":  # else the agent may have been replaced
            has_scores |= any(rank.has_scores for rank in ranks)
        self.rank = self.rank._replace(
            newest=max(rank.newest for rank in ranks),
            saved=max(rank.saved for rank in ranks),
            has_scores=has_scores,
        )
        self._track_restarts(service, peers)
        self._track_data(service, peers)
        if service.status == "promoted" and service.epoch:
            self._track_replicas(service, peers, now, is_disabled=is_disabled)
        else:
            self.limit, self.receipts = LagLimit(), ReceiptTimes()
        is_lagging = any(self._me in peer.row.lagging.split() for peer in peers.values())
        if is_lagging and service.status == "running":
            self.rank = self.rank._replace(is_syncing=True)
        self._keep_up(peers, now)
        self._track_source(service, leader, peers.get(leader), now)
        if not is_lagging:
            self._track_completion(service)
        self._track_saving(service, now)
        self._status, self._now = service.status, now

    def learn(self, record: ServiceRecord) -> None:
        """Note the newest record, of which only a witness may know."""
        self._recorded = max(self._recorded, record.generation)
        newest = record.oldest if record.is_claim else record.generation
        self.rank = self.rank._replace(newest=max(self.rank.newest, newest))

    def force(self, epoch: int) -> None:
        """Rank this instance above all others, because an operator has chosen its data."""
        self._begin_promotion(epoch)
        self.rank = self.rank._replace(saved=self.rank.generation, is_forced=True)

    def _begin_promotion(self, epoch: int) -> None:
        self._advance(next_promotion(epoch, max(self.rank.newest, self._recorded)))
        self.rank = self.rank._replace(is_source=True, is_syncing=False, is_forced=False)

    def _advance(self, generation: int, stamp: int = 0) -> None:
        newest = max(generation, self.rank.newest)
        self.rank = self.rank._replace(generation=generation, newest=newest, source_stamp=stamp)

    def _track_restarts(self, service: ServiceState, peers: Mapping[str, Instance]) -> None:
        rank, status = self.rank, service.status
        if status == "stopping":
            self._stops_cleanly |= rank.is_live and service.is_up
        else:
            if self._stops_cleanly and status == "stopped":
                rank = rank._replace(saved=max(rank.saved, rank.generation))
            self._stops_cleanly = False
        # A replica reconnects to its source by itself, and copies what that has loaded.
        may_have_copied = not rank.is_source and any(
            peer.rank.is_source
            and not peer.rank.is_live
            and peer.row.state in ("starting", "running")
            and promotion_of(peer.rank) >= promotion_of(rank)
            for peer in peers.values()
        )
        if status not in LIVE_STATES:
            rank = rank._replace(is_live=False, is_syncing=False)
        elif may_have_copied and (self._source is None or rank.is_syncing):
            rank = rank._replace(is_live=False)
        self.rank = rank

    def _track_data(self, service: ServiceState, peers: Mapping[str, Instance]) -> None:
        rank, stamp = self.rank, service.stamp
        if rank.is_live and service.replication.is_known:
            rank = rank._replace(was_empty=service.replication.is_empty)
        if rank.is_source:  # a snapshot of the whole machine restores the state file too
            same = (x.rank for x in peers.values() if promotion_of(x.rank) == promotion_of(rank))
            rank = rank._replace(stamp=max([rank.stamp, *(x.source_stamp for x in same)]))
        if service.is_up and isinstance(stamp, DataStamp):
            if rank.is_live:
                rank = rank._replace(stamp=max(rank.stamp, stamp.serial))
            elif not rank.is_forced:
                rank = verified(rank, stamp)
        self.rank = rank

    def _track_replicas(
        self, service: ServiceState, peers: Mapping[str, Instance], now: int, *, is_disabled: bool
    ) -> None:
        is_new = self._status == "promoting" or self.rank.generation < self._recorded
        if is_new or not (self.rank.is_live and self.rank.is_source):
            self._begin_promotion(service.epoch)
            self.rank, self._replicas = self.rank._replace(is_live=True), set()
            self._within_reach = set()
        own = Instance(ServiceRow(), self.rank)
        samples = {name: peer.sample for name, peer in peers.items() if peer.sample}
        self.limit.observe(service.replication, samples, min(now - self._now, STALL_MS))
        running = {name for name, peer in peers.items() if peer.row.state == "running"}
        within_reach = running - self.limit.lagging
        replicas = {name for name in within_reach if peers[name].follows(own)}
        self.receipts.observe(service, samples, now)
        self.receipts.reached_ms |= dict.fromkeys(replicas - samples.keys(), now)
        has_lost = self._replicas is None or self._replicas - replicas
        if (has_lost or self._within_reach - within_reach) and not is_disabled:
            self._advance(self.rank.generation + 1)
        self._replicas, self._within_reach = replicas, within_reach

    def _keep_up(self, peers: Mapping[str, Instance], now: int) -> None:
        """Credit this replica with its primary's newest data, if it has stayed in contact."""
        if self._source is None or self.rank.is_syncing or not self.rank.is_live:
            return
        node, promotion = self._source
        source = peers.get(node)
        if source is None or promotion_of(source.rank) != promotion:
            return
        if now - self._now < STALL_MS:
            self._advance(source.rank.generation, source.rank.stamp)
        elif source.rank.generation != self.rank.generation:
            self._source = None

    def _track_source(
        self, service: ServiceState, leader: str, source: Instance | None, now: int
    ) -> None:
        if service.status != "running" or self.rank.is_forced:
            self._progress.reset()
        if source is None or service.status != "running":
            self._source = None
            if source is not None:
                self.rank = self.rank._replace(is_forced=False)
            return
        is_notifying = service.job is not None and service.job.verb == "follow"
        if self._source != (leader, promotion_of(source.rank)):
            self._source = leader, promotion_of(source.rank)
            self.rank = self.rank._replace(is_syncing=True, is_forced=False)
            self._progress.reset()
            service.followed = ""
            if is_notifying:
                service.job = None
        elif service.followed != leader or is_notifying:  # also after a lost replication link
            self.rank = self.rank._replace(is_syncing=True)
            self._progress.reset()
        elif service.is_measured:
            latest = Mark(source.rank.generation, source.sample, now)
            self._progress.observe(service.replication, latest, is_syncing=self.rank.is_syncing)
            if self._progress.is_left_behind:
                self.rank = self.rank._replace(is_live=False, is_syncing=True)
        elif self.rank.is_syncing and not unverified(service, self.rank):
            self._complete(source.rank.generation)

    def _track_completion(self, service: ServiceState) -> None:
        """Complete a replica that has reached the primary's position, even if that is now gone."""
        if not self.rank.is_syncing or unverified(service, self.rank) or service.has_foreign_data:
            return
        if generation := self._progress.reached(service.replication, self.rank):
            self._complete(generation)

    def _complete(self, generation: int) -> None:
        self.rank = self.rank._replace(is_live=True, is_source=False, is_syncing=False)
        self._advance(generation)

    def _track_saving(self, service: ServiceState, now: int) -> None:
        rank, sample = self.rank, service.replication
        self._has_aof = not sample.is_volatile if sample.is_known else self._has_aof
        may_serve = service.status == "promoted" and not self.receipts.is_quiet
        is_logged = not service.plan.is_redis or (self._has_aof and (sample.is_known or may_serve))
        after_ms = LOGGED_AFTER_MS if service.plan.lag_unit and is_logged else SAVED_AFTER_MS
        if not rank.is_live or rank.generation <= rank.saved:
            self._unsaved = None
        elif self._unsaved is None:
            self._unsaved = rank.generation, now
        elif now - self._unsaved[1] >= after_ms:
            self.rank = rank._replace(saved=max(rank.saved, self._unsaved[0]))
            self._unsaved = None
