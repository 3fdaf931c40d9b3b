"""Tracks how recent the data of this node's instance of a promotable service is.

No agent reports that, so it is derived from what happened to the instance. Data is numbered in
*generations*. Every promotion begins a new one. The promoted instance also begins one when it
loses a replica, so that this replica ranks behind those that stayed. A replica has the generation
of the promoted instance from the time that its post-promote notification returns successfully.

An instance is *live* until it stops. After a restart it has only what it had saved, which for
Redis may be an old snapshot.
A generation counts as *saved* after a clean stop, or after one to two minutes.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from watchdog.resources.services.rules.payload import DataRank, ServiceRow
from watchdog.resources.services.rules.positions import ReplicationSample
from watchdog.resources.services.rules.state import ServiceState

GENERATIONS_PER_PROMOTION: Final = 1_000_000
PROMOTIONS_PER_EPOCH: Final = 1_000
SAVED_AFTER_MS: Final = 60_000
"""How long an instance must have had a generation before it is assumed to be on its disk."""
STALL_MS: Final = 1_000
"""A process that has stalled for this long may have missed that its node was unreachable."""
LIVE_STATES: Final = ("unknown", "running", "promoting", "promoted", "demoting")


class Instance(NamedTuple):
    """One node's instance of a promotable service."""

    row: ServiceRow
    rank: DataRank
    sample: ReplicationSample | None = None
    """None if the lag of this instance is not measured."""

    def follows(self, source: "Instance") -> bool:
        """Return True if this is a complete, running replica of the promoted instance `source`."""
        is_current = promotion_of(self.rank) == promotion_of(source.rank)
        is_complete = self.rank.is_live and not self.rank.is_syncing
        return self.row.state == "running" and is_complete and is_current


def promotion_of(rank: DataRank) -> int:
    """Return the number of the promotion that began the generation of `rank`."""
    return rank.generation // GENERATIONS_PER_PROMOTION


class RankTracker:
    """Keeps the `DataRank` of the local instance current. Call `update` between any two jobs."""

    def __init__(self, rank: DataRank) -> None:
        self.rank = rank
        self._status, self._now = "unknown", 0
        self._stops_cleanly = False
        self._source: tuple[str, int] | None = None
        """The node and the promotion that the instance follows, or is about to follow."""
        self._replicas: set[str] | None = None
        """While promoted: the complete replicas. None if an earlier process knew them."""
        self._unsaved: tuple[int, int] | None = None
        """A generation that the instance may not have saved yet, and since when it has had it."""

    def update(
        self,
        service: ServiceState,
        peers: Mapping[str, Instance],
        leader: str,
        now: int,
        *,
        is_disabled: bool,
    ) -> None:
        """Apply the state of all instances. `leader` is the peer with the promoted one, or ""."""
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
        if service.status == "promoted" and service.epoch:
            self._track_replicas(service, peers, is_disabled=is_disabled)
        self._keep_up(peers, now)
        self._track_source(service, leader, peers.get(leader))
        self._track_saving(now)
        self._status, self._now = service.status, now

    def force(self, epoch: int) -> None:
        """Rank this instance above all others, because an operator has chosen its data."""
        self._begin_promotion(epoch)
        self.rank = self.rank._replace(saved=self.rank.generation, is_forced=True)

    def _begin_promotion(self, epoch: int) -> None:
        known = self.rank.newest // GENERATIONS_PER_PROMOTION
        self._advance(max(epoch * PROMOTIONS_PER_EPOCH, known + 1) * GENERATIONS_PER_PROMOTION)
        self.rank = self.rank._replace(is_source=True, is_syncing=False, is_forced=False)

    def _advance(self, generation: int) -> None:
        newest = max(generation, self.rank.newest)
        self.rank = self.rank._replace(generation=generation, newest=newest)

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

    def _track_replicas(
        self, service: ServiceState, peers: Mapping[str, Instance], *, is_disabled: bool
    ) -> None:
        if self._status == "promoting" or not (self.rank.is_live and self.rank.is_source):
            self._begin_promotion(service.epoch)
            self.rank, self._replicas = self.rank._replace(is_live=True), set()
        own = Instance(ServiceRow(), self.rank)
        replicas = {name for name, peer in peers.items() if peer.follows(own)}
        if (self._replicas is None or self._replicas - replicas) and not is_disabled:
            self._advance(self.rank.generation + 1)
        self._replicas = replicas

    def _keep_up(self, peers: Mapping[str, Instance], now: int) -> None:
        """Adopt the generation of the source, if this replica has stayed in contact with it."""
        if self._source is None or self.rank.is_syncing or not self.rank.is_live:
            return
        node, promotion = self._source
        source = peers.get(node)
        if source is None or promotion_of(source.rank) != promotion:
            return
        if now - self._now < STALL_MS:
            self._advance(source.rank.generation)
        elif source.rank.generation != self.rank.generation:
            self._source = None

    def _track_source(self, service: ServiceState, leader: str, source: Instance | None) -> None:
        if source is None or service.status != "running":
            self._source = None
            if source is not None:
                self.rank = self.rank._replace(is_forced=False)
            return
        is_notifying = service.job is not None and service.job.verb == "follow"
        if self._source != (leader, promotion_of(source.rank)):
            self._source = leader, promotion_of(source.rank)
            self.rank = self.rank._replace(is_syncing=True, is_forced=False)
            service.followed = ""
            if is_notifying:
                service.job = None
        elif service.followed != leader or is_notifying:  # also after a lost replication link
            self.rank = self.rank._replace(is_syncing=True)
        elif self.rank.is_syncing:
            self.rank = self.rank._replace(is_live=True, is_source=False, is_syncing=False)
            self._advance(source.rank.generation)

    def _track_saving(self, now: int) -> None:
        rank = self.rank
        if not rank.is_live or rank.generation <= rank.saved:
            self._unsaved = None
        elif self._unsaved is None:
            self._unsaved = rank.generation, now
        elif now - self._unsaved[1] >= SAVED_AFTER_MS:
            self.rank = rank._replace(saved=max(rank.saved, self._unsaved[0]))
            self._unsaved = None
