"""Compares the instances of one promotable service. These are queries; `survey` gathers the facts.

The record *admits* the instances that may be promoted. It cannot tell which of them has received
the last writes, so positions and then generations order them, as peers of version 0.4.0 expect.
"""

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from watchdog.resources.services.rules import drbd
from watchdog.resources.services.rules import record as records
from watchdog.resources.services.rules.blockers import Blocker, Cause
from watchdog.resources.services.rules.payload import (
    DataRank,
    ServiceRecord,
)
from watchdog.resources.services.rules.rank import (
    Instance,
    LocalData,
    promotion_of,
    unverified,
)
from watchdog.resources.services.rules.record import Certainty
from watchdog.resources.services.rules.state import (
    ReplicationSample,
    ServiceState,
    is_ahead,
)

ABSENT_MS: Final = 30_000
"""How long a restarted instance waits for an unreachable node, which may have better data."""
SCORE_WAIT_MS: Final = 15_000
"""How long an instance with better data may lack a score before another one is promoted."""
SETTLE_MS: Final = 3_000
"""How long the best node may take to start its instance or to become eligible."""
PREFERENCES: Final = Cause.PEER_WAS_PRIMARY, Cause.PEER_HAS_NO_BACKLOG, Cause.PEER_SCORES_HIGHER
"""The criteria of `PromotionChoice.preference`."""


class Occupied(NamedTuple):
    """The service is promoted, or being promoted, on `node`."""

    node: str
    scores: Mapping[str, int | None]


class Vacant(NamedTuple):
    """There is no primary."""

    scores: Mapping[str, int | None] = {}
    """The promotion scores that the agent has not changed since there was one."""
    was_demoted: bool = False


class PromotionChoice(NamedTuple):
    me: str
    service: ServiceState
    data: LocalData
    seat: Occupied | Vacant = Vacant()
    age_ms: int = 0
    """The time since the promoted node last changed. It restarts from 0 while this node has no
    quorum, or an operator has stopped the service."""
    source_position: Mapping[str, int] = {}
    """The last known position of the peer from which this instance has replicated."""
    compares_positions: bool = False
    """The agent derives its promotion scores from replication positions, as MariaDB's does."""
    unranked_starts: Mapping[str, int] = {}
    """For each peer of version 0.2.0: its start count when it last ran beside a primary."""
    # derived anew in each step
    is_disabled: bool = False
    has_quorum: bool = False
    is_held: bool = False
    """The instance may have writes from a split brain, and stays stopped for an operator."""
    instances: Mapping[str, Instance] = {}
    absent: Mapping[str, int] = {}
    """For how long each member that does not report has been waited for."""
    unread: Collection[str] = ()
    """The other data nodes that are silent, lack this service, or cannot query its server."""
    unranked: Collection[str] = ()
    """The peers of version 0.2.0."""
    unseen: str = ""
    """The unreachable peer of a two-node cluster, if it may have newer data than this node."""
    record: ServiceRecord = ServiceRecord()
    certainty: Certainty = Certainty.UNKNOWN
    has_match: bool = False
    """Some reachable data matches the record, even if a doubt keeps it from being admitted."""
    is_snapshot_in_doubt: bool = False
    """Only snapshots of Redis match the record, and another server may have more than those."""
    is_uncovered: bool = False
    """The last primary is reachable, and may have gone on without its listed replicas."""
    admitted: Collection[str] = ()
    complete: Collection[str] = ()
    """The admitted nodes that match the record, which an operator's choice need not."""

    @property
    def name(self) -> str:
        return self.service.plan.name

    @property
    def rank(self) -> DataRank:
        return self.data.rank

    @property
    def promoted(self) -> str:
        return self.seat.node if isinstance(self.seat, Occupied) else ""

    @property
    def was_demoted(self) -> bool:
        return isinstance(self.seat, Vacant) and self.seat.was_demoted

    @property
    def absent_holders(self) -> list[str]:
        return [node for node in self.absent if self.record.may_list(node)]

    @property
    def knows_newest_record(self) -> bool:
        is_known = self.certainty is not Certainty.UNKNOWN and not self.unseen
        return is_known or not (self.absent and self.rank.newest)

    @property
    def is_sole_holder(self) -> bool:
        """True if the record proves that no other node has the current data."""
        record = self.record
        has_others = record.replicas or record.is_inferred or record.is_shortened
        is_alone = record.primary == self.me and not has_others
        return is_alone and self.certainty is Certainty.CERTAIN and self.me in self.admitted

    def objection(self, node: str) -> Blocker | None:
        """Return why the instance on `node` must not be promoted."""
        name, one = self.name, self.instances.get(node)
        if one is None or node == self.promoted:
            return None
        if self.promoted:
            source = self.instances[self.promoted]
            if source.row.state == "promoted" and not one.follows(source):
                if one.row.state != "running":
                    return Blocker(Cause.NOT_RUNNING, name, node)
                note = one.sample.why if one.sample else ""
                note = note or drbd.why_behind(self.service.plan, one.row.score)
                return Blocker(Cause.SYNCING, name, node, note=note)
        elif better := self.better_than(node) or self._ahead_of(node):
            is_incomparable = self.has_match and not self.admitted
            cause = Cause.POSSIBLY_OLDER_DATA if is_incomparable else Cause.OLDER_DATA
            return self._snapshot_doubt or Blocker(cause, name, node, better)
        elif self._is_excluded(node):
            return self._mismatch(node)
        if (score := one.row.score) is not None and score < 0 and not one.rank.is_forced:
            return Blocker(Cause.NEGATIVE_SCORE, name, node, detail=score)
        return Blocker(Cause.NO_SCORE, name, node) if self._lacks_score(node) else None

    def _is_excluded(self, node: str) -> bool:
        """If no data is admitted, the lead still moves to the best, for an operator to accept."""
        return bool(self.admitted) and node not in self.admitted

    def _mismatch(self, node: str) -> Blocker:
        name, rivals = self.name, records.first_rivals(node, self.instances)
        if rivals and not self.rank.newest:
            samples = (x.sample for x in self.instances.values() if x.sample)
            is_pending = any(not x.has_rows_of(x) for x in samples)
            cause = Cause.ROWS_NOT_COMPARED if is_pending else Cause.EXISTING_DATA
            return Blocker(cause, name, node, ", ".join(rivals))
        if self._has_lost_stamp(node):
            return Blocker(Cause.NO_DATA, name, node)
        if self.admitted:
            cause = Cause.POSSIBLY_OLDER_DATA if self.is_uncovered else Cause.OLDER_DATA
            return Blocker(cause, name, node, min(self.admitted))
        if holders := self.absent_holders:
            cause = Cause.HOLDER_ABSENT if len(holders) == 1 else Cause.NODES_ABSENT
            return Blocker(cause, name, ", ".join(holders))
        cause = Cause.NOT_COMPARABLE if self.has_match else Cause.DATA_LOST
        return self._snapshot_doubt or Blocker(cause, name, self.record.primary)

    @property
    def _snapshot_doubt(self) -> Blocker | None:
        if self.admitted or not self.is_snapshot_in_doubt:
            return None
        crashed = [n for n, x in self.instances.items() if x.rank.unlogged and not x.rank.is_live]
        node = self.record.primary if self.record.primary in crashed else min(crashed)
        return Blocker(Cause.SNAPSHOT_IN_DOUBT, self.name, node)

    def better_than(self, node: str) -> str:
        """Return the node with the best promotable data, if it is better than that of `node`."""
        rivals = (x for x in self.instances if x == node or not self._is_rejected(x))
        best = max(rivals, key=self._quality)
        return best if self._quality(best) > self._quality(node) else ""

    def _ahead_of(self, node: str) -> str:
        further = self._further_than(node) or self._kept_more_than(node) or self._cut_from(node)
        return further or self._scored_above(node) or self._has_data_unlike(node)

    def _cut_from(self, node: str) -> str:
        """Return a demoted DRBD primary whose last writes may not have reached `node`, or ""."""
        row, rank, _ = self.instances[node]
        if rank.is_source or not drbd.may_be_behind(self.service.plan, row.score):
            return ""
        demoted = (
            name
            for name, (_, theirs, _) in self.instances.items()
            if theirs.is_source and theirs.is_live and theirs.generation >= rank.generation
        )
        return next(demoted, "")

    def _may_lack_data(self, node: str) -> bool:
        """Return True if the instance on `node` may be empty, although the service is not.

        Before the first promotion all ranks are equal, but one server may have data from before it
        was managed. Later, a server can restart without its data, and still have its stamp.
        """
        _, rank, sample = self.instances[node]
        if not sample or rank.is_live or rank.is_forced or (rank.was_empty and rank.generation):
            return False
        return sample.is_empty if sample.is_known else not self.rank.newest

    def is_emptied(self, node: str) -> bool:
        """Without a stamp, an empty server may have an unmounted disk, even if all are empty."""
        rank = self.instances[node].rank
        is_unproven = bool(rank.generation) and not rank.stamp and self._may_lack_data(node)
        return is_unproven or self._has_lost_stamp(node) or bool(self._has_data_unlike(node))

    def _has_lost_stamp(self, node: str) -> bool:
        rank = self.instances[node].rank
        return self.service.plan.has_stamp and bool(rank.newest) and not rank.generation

    def _has_data_unlike(self, node: str) -> str:
        """Return a node with data that the promotion of an empty `node` would discard, or ""."""
        samples = {name: one.sample for name, one in self.instances.items() if one.sample}
        filled = (name for name, x in samples.items() if x.is_known and not x.is_empty)
        return next(filled, "") if self._may_lack_data(node) else ""

    def _kept_more_than(self, node: str) -> str:
        """Return a replica with all that the restarted MariaDB on `node` has, and more; or ""."""
        _, rank, own = self.instances[node]
        if rank.is_live or rank.is_forced or self.service.plan.is_redis:
            return ""
        ahead = (
            name
            for name, (row, theirs, sample) in self.instances.items()
            if row.state == "running" and theirs.generation and (row.score or 0) >= 0
            if theirs.is_live or not theirs.is_source
            if own and own.received and sample
            if is_ahead(sample, own) and not sample.lacks(own.received)
        )
        return next(ahead, "")

    def _comparable_with(self, node: str) -> dict[str, ReplicationSample]:
        """Return the replication positions that can be compared with that of `node`, by node.

        They belong to the running instances that have data of the same primary and have not
        restarted.
        """
        promotion = promotion_of(self.instances[node].rank)
        return {
            name: one.sample
            for name, one in self.instances.items()
            if one.sample and one.row.state == "running" and (one.row.score or 0) >= 0
            if one.rank.is_live and promotion_of(one.rank) == promotion
        }

    def _further_than(self, node: str) -> str:
        """Return a node that has more writes than `node`, possibly the demoted primary; or ""."""
        samples = self._comparable_with(node)
        return next(
            (x for x in samples if node in samples and is_ahead(samples[x], samples[node])), ""
        )

    def _scored_above(self, node: str) -> str:
        """Return a replica whose promotion score shows that it is ahead of `node`; "" if none.

        The former primary is not considered, because no replica has confirmed the writes that only
        the primary has.
        """
        row, rank, _ = self.instances[node]
        is_final = self.compares_positions and not self.service.agent.score_wait
        if not is_final or row.state != "running" or rank.is_forced:
            return ""
        ahead = (
            name
            for name, one in self.instances.items()
            if one.row.state == "running" and not one.rank.is_source
            if promotion_of(one.rank) >= promotion_of(rank) and name in self.admitted
            if (one.row.score or 0) > (row.score or 0)
        )
        return next(ahead, "")

    def _quality(self, node: str) -> tuple[bool, int, bool, bool]:
        """Return a sort key for the data on `node`; greater is better."""
        rank = self.instances[node].rank
        saved = 0 if self.is_snapshot_in_doubt else self.rank.saved
        is_sufficient = rank.is_live and rank.generation >= saved
        return is_sufficient, rank.generation, rank.is_live, rank.is_live and not rank.is_syncing

    def _lacks_score(self, node: str) -> bool:
        """Return True if the agent sets scores, but has set none for the running instance.

        A complete replica needs none for a switchover, as with `crm_resource --move`: some agents
        set scores only after the promoted instance is gone.
        """
        row, rank, _ = self.instances[node]
        is_switchover = bool(self.promoted) or (self.was_demoted and rank.is_live)
        is_excused = is_switchover or rank.is_forced or node in self.unranked
        is_missing = row.state == "running" and row.score is None
        return is_missing and self.rank.has_scores and not is_excused

    def _is_rejected(self, node: str) -> bool:
        row, rank, _ = self.instances[node]
        is_negative = row.state == "running" and (row.score or 0) < 0 and not rank.is_forced
        is_overdue = self._lacks_score(node) and self.age_ms >= SCORE_WAIT_MS
        return is_negative or is_overdue or self._is_excluded(node) or bool(self._ahead_of(node))

    def may_have_unseen_writes(self, node: str) -> bool:
        """Return True unless replication positions show whether `node` is ahead of this node."""
        samples = self._comparable_with(self.me)
        return not all(name in samples and samples[name].is_known for name in (node, self.me))

    def preference(self, node: str) -> tuple[bool, bool, int]:
        """Return a sort key for choosing among nodes with equally recent data; greater is better.

        After a planned demotion, scores that were set before the demotion are ignored, so that they
        cannot overrule the target of the switchover.
        """
        own = self.instances[self.me]
        one = self.instances.get(node, own)
        is_outdated = self.was_demoted and own.rank.is_live and node in self.seat.scores
        is_final = own.row.state == "running" and not self.service.agent.score_wait
        is_comparable = is_final and node not in self.unranked
        score = one.row.score if is_comparable and not is_outdated else own.row.score
        is_slow = bool(one.sample and one.sample.backlog) and self.age_ms >= SETTLE_MS
        return one.rank.is_source and not one.rank.is_live, not is_slow, score or 0

    @property
    def awaited(self) -> Blocker | None:
        """Why a promotion must wait for a node that may have better data."""
        rank = self.rank
        if self.promoted or rank.is_forced:
            return None
        if self.me not in self.admitted:
            return self._mismatch(self.me)
        if missing := self._required or self._expected:
            cause = Cause.NODES_ABSENT if self._required else Cause.NODES_EXPECTED
            return Blocker(cause, self.name, ", ".join(missing), detail=ABSENT_MS // 1000)
        if why := unverified(self.service, rank):
            return why
        is_unproven = self.service.is_measured and not (rank.stamp or rank.is_live)
        if (is_unproven or self._may_lack_data(self.me)) and self.unread:
            return Blocker(Cause.NO_ANSWER, self.name, ", ".join(self.unread))
        is_scored = rank.has_scores and not rank.is_source
        for node, one in self.instances.items():
            if node == self.me or rank.is_live or self._quality(node) < self._quality(self.me):
                continue
            is_starting = one.row.state in ("unknown", "starting")
            if one.rank.is_source and not rank.is_source:
                if is_starting or self.age_ms < SETTLE_MS:
                    return Blocker(Cause.PRIMARY_STARTING, self.name, node)
            elif is_starting and is_scored and self.age_ms < SCORE_WAIT_MS:
                return Blocker(Cause.SCORE_PENDING, self.name, node)
        return None

    @property
    def undecided(self) -> Blocker | None:
        """Why a promotion must wait for the peers' positions or scores."""
        own = self.instances[self.me].sample
        samples = self._comparable_with(self.me) | ({self.me: own} if own else {})
        unknown = (
            Blocker(Cause.POSITION_PENDING, self.name, node, note=x.why or "not read yet")
            for node, x in samples.items()
            if not (x.is_known and x.is_final)
        )
        return self._unless_forced(next(unknown, self.service.agent.score_wait))

    @property
    def unapplied(self) -> Blocker | None:
        """Why a promotion must wait for a local backlog or notification."""
        sample, why = self.service.replication, self.service.agent.notify_wait
        if sample.backlog and self.service.status == "running":
            amount = self.service.plan.lag_text(sample.backlog)
            why = Blocker(Cause.BACKLOG, self.name, self.me, detail=amount, note=sample.why)
        return self._unless_forced(why)

    def _unless_forced(self, why: Blocker | None) -> Blocker | None:
        return self.with_remedy(why, is_paused=False) if why and not self.rank.is_forced else None

    def with_remedy(self, why: Blocker, *, is_paused: bool) -> Blocker:
        cause, better = Cause.FORCE, self.better_than(self.me)
        if why.cause is Cause.SNAPSHOT_IN_DOUBT:  # no node takes over by itself
            return why._replace(remedy=Blocker(cause, self.name, better or self.me))
        if better:
            cause = Cause.SWITCH_OR_FORCE if is_paused else Cause.AWAIT_OR_FORCE
        return why._replace(remedy=Blocker(cause, self.name, self.me, better))

    @property
    def _required(self) -> list[str]:
        """The unreachable nodes that may have newer data. No timeout ends the wait for them."""
        if self.unseen:
            return [self.unseen]
        has_restarted = self.service.plan.has_stamp and not self.rank.is_live
        is_unrecorded = self.certainty is Certainty.UNRECORDED and has_restarted
        if self.rank.newest and (self.certainty is Certainty.UNKNOWN or is_unrecorded):
            return [*self.absent]
        return [] if self.admitted else self.absent_holders

    @property
    def _expected(self) -> list[str]:
        """The unreachable nodes that may have the last writes before this instance restarted.

        Going on without them loses no more than a failover or the server's settings do.
        """
        rank = self.rank
        if not rank.newest or rank.is_live:
            return []
        is_saved = self.certainty is Certainty.CERTAIN and rank.saved >= rank.generation
        nodes = self.absent_holders if is_saved else self.absent
        return [node for node in nodes if self.absent[node] < ABSENT_MS]

    @property
    def must_stay_stopped(self) -> bool:
        """True while a start of this former primary could destroy the data of its replicas.

        Until they follow a new primary, the replicas reconnect to this instance by themselves. They
        would then copy the older data that it has loaded from disk.
        """
        rank = self.rank
        if not rank.is_source or rank.is_forced:
            return False
        if self.is_held or not self.has_quorum or self.is_snapshot_in_doubt:
            return True
        if not self.promoted:
            better = self.better_than(self.me)
            if self.compares_positions and self.age_ms >= SCORE_WAIT_MS:
                better = ""  # the agent may need the position of this instance for its choice
            missing = self._required or self._expected
            return bool(missing or (better and self.instances[better].rank.is_live))
        source = self.instances[self.promoted]
        is_pending = source.row.state != "promoted" or any(
            one.rank.is_live and not one.follows(source)
            for node, one in self.instances.items()
            if node != self.promoted
            if not self.service.plan.is_drbd  # its secondaries need this instance to be complete
        )
        plan = self.service.plan
        return is_pending and self.age_ms < plan.promote_timeout_ms + plan.notify_timeout_ms
