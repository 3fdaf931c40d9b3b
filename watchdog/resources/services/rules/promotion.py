"""Decides on which node the promotable services may be promoted, so that no data is lost.

Every node evaluates all reachable instances by the same rules (docs/internals/services.md, "Choice
of the promoted instance"). An *objection* keeps a node from promoting. A *preference* only chooses
among nodes without an objection. A coordinator gives up the lead only to an eligible node without
an objection, so the lead cannot move in circles. If there is no such node, it waits.

An instance needs data that matches the `record`. The `rank` orders those that do, in the way that
peers of version 0.4.0 expect.
"""

from collections.abc import Collection, Mapping
from typing import Final

from watchdog.resources.services.rules import record as records
from watchdog.resources.services.rules import recorder
from watchdog.resources.services.rules.contact import PeerContact
from watchdog.resources.services.rules.payload import (
    DataRank,
    ElectionState,
    RecordCopy,
    RunnerPeer,
    ServiceRecord,
    ServiceRow,
    ServicesPayload,
)
from watchdog.resources.services.rules.rank import (
    GENERATIONS_PER_PROMOTION,
    PROMOTIONS_PER_EPOCH,
    Instance,
    RankTracker,
    promotion_of,
    unverified,
)
from watchdog.resources.services.rules.record import Certainty
from watchdog.resources.services.rules.recorder import Claiming, Recorder
from watchdog.resources.services.rules.state import (
    Position,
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
PREFERENCES: Final = (
    "was last promoted",
    "has no backlog",
    "has a higher promotion score",
)
"""The phrases that tell an operator why another node is preferred for promotion, in the order of
the criteria that `PromotionChoice.preference` returns."""


class PromotionChoice:
    """Compares the instances of one promotable service, to decide which may be promoted."""

    def __init__(self, me: str, service: ServiceState, rank: DataRank) -> None:
        self.tracker = RankTracker(me, rank, is_redis=service.plan.is_redis)
        self.service = service
        self.instances: dict[str, Instance] = {}
        self.promoted = ""
        """The node on which the service is promoted or being promoted; "" if there is none."""
        self.age_ms = 0
        """The time since the promoted node last changed. It restarts from 0 while this node has no
        quorum, or an operator has stopped the service."""
        self.unseen = ""
        """The name of the unreachable peer of a two-node cluster, if that peer may have newer data
        than this instance; otherwise ""."""
        self.source_position: Position = {}
        """The last known position of the peer from which this instance has replicated."""
        self._me, self._name = me, service.plan.name
        self._since_ms = 0
        self._has_quorum = False
        self.record = ServiceRecord()
        """The record in force."""
        self.admitted: set[str] = set()
        """The nodes whose data the record allows to be promoted."""
        self.complete: set[str] = set()
        """Those of them that have the current data, and are not merely the best that is left."""
        self._certainty = Certainty.UNKNOWN
        self._is_uncovered = False
        """The last primary is reachable, and may have gone on without its listed replicas."""
        self._absent: Mapping[str, int] = {}
        self._unread: list[str] = []
        """The other data nodes that are silent, lack this service, or cannot query its server."""
        self._unranked: set[str] = set()
        """The peers that run version 0.2.0, and so do not report how recent their data is."""
        self._unranked_starts: dict[str, int] = {}
        """For each peer of version 0.2.0: its start count when it last ran beside a promoted
        instance. An unchanged count shows that it has not restarted since."""
        self._scores: dict[str, int | None] = {}
        """The promotion scores, by node, that the agent has not changed since there last was a
        primary. They may be outdated."""
        self._was_demoted = False
        self._compares_positions = False
        """True if the agent derives its promotion scores from replication positions, as MariaDB's
        does."""

    def update(
        self,
        election: ElectionState,
        kept: Recorder,
        absent: Mapping[str, int],
        now: int,
        *,
        is_disabled: bool,
        is_current: bool = True,
    ) -> None:
        """Refresh the view of all instances from the local service and the peers' reports.

        `absent` maps each member that does not report to the milliseconds for which it has been
        waited for. `is_current` is False if the peer of a two-node cluster may have run alone.
        """
        service, peers = self.service, self._peers(election)
        coordinator = election.coordinator or ""
        state = peers[coordinator].row.state if coordinator in peers else ""
        leader = coordinator if state == "promoted" else ""
        newest = kept.newest(election)
        self.tracker.learn(newest)
        self.tracker.update(service, peers, leader, now, is_disabled=is_disabled)
        for node in self.tracker.limit.lagging & peers.keys():
            peers[node] = peers[node]._replace(rank=peers[node].rank._replace(is_syncing=True))
        sample = service.replication if service.is_measured else None
        own = Instance(ServiceRow(service.status, score=service.score), self.tracker.rank, sample)
        if service.state != "running":
            self.source_position = {}
        elif state in ("promoted", "demoting"):
            source = peers[coordinator].sample
            self.source_position = (source.received or self.source_position) if source else {}
        self.instances, self._absent = {self._me: own, **peers}, absent
        others = {*absent, *(peer.name for peer in election.peers if not peer.is_witness)}
        # Versions before 0.4.0 never send a sample, so they cannot be waited for.
        answering = {x for x, one in peers.items() if not one.sample or one.sample.is_known}
        self._unread = sorted(others - answering)
        self._apply_record(kept.copy._replace(record=kept.wanted), newest, election)
        is_behind = not is_current or own.rank.generation < own.rank.newest
        is_behind |= kept.contact.has_gap and newest.primary == election.pair_peer
        self.unseen = election.pair_peer if is_behind and election.pair_peer in absent else ""
        promoted = coordinator if state in ("promoting", "promoted") else ""
        if service.epoch and service.status in ("unknown", "promoting", "promoted"):
            promoted = self._me
        self._has_quorum = election.has_quorum
        if promoted != self.promoted or not (self._has_quorum and self._since_ms) or is_disabled:
            self._since_ms = now
        self.promoted, self.age_ms = promoted, now - self._since_ms
        self._compares_positions |= bool(service.promotion_wait)
        scores = {name: one.row.score for name, one in self.instances.items()}
        if promoted:
            self._scores, self._was_demoted = scores, False
            self._unranked_starts = {x: peers[x].row.starts for x in self._unranked}
        else:
            self._scores = {x: was for x, was in self._scores.items() if scores.get(x) == was}
            self._was_demoted |= any(map(_is_demoted, self.instances.values()))

    def _apply_record(
        self, own: RecordCopy, newest: ServiceRecord, election: ElectionState
    ) -> None:
        rank, instances = self.tracker.rank, self.instances
        self.record = records.in_force(newest, rank)
        emptied = [node for node in instances if self._is_emptied(node)]
        self.admitted = records.admitted(self.record, instances, emptied, rank.saved)
        if not rank.newest:
            self.admitted = {x for x in self.admitted if not records.first_rivals(x, instances)}
        primary, service = self.record.primary, self.service
        self._is_uncovered = (
            primary in instances
            and bool(self.admitted)
            and not self.record.is_inferred
            and not records.is_covered(self._name, own, newest, election)
        )
        if self._is_uncovered:
            keeps_position = service.is_measured and not service.plan.is_redis
            self.admitted = records.without_cover(
                primary, self.admitted, instances, keeps_position=keeps_position
            )
        self.complete = {*self.admitted}
        if not (service.plan.has_stamp or self._absent_holders):
            self.admitted = {*instances}  # without a stamp, only the ranks describe the data
        self.admitted |= {node for node, one in instances.items() if one.rank.is_forced}
        ranked = self._unranked | {x for x, one in instances.items() if one.rank.generation}
        self._certainty = records.certainty(self._name, own, newest, ranked, election)
        has_led = 0 < election.epoch * PROMOTIONS_PER_EPOCH <= promotion_of(rank)
        if has_led or election.pair_peer:  # a pair has `unseen` instead
            self._certainty = Certainty.CERTAIN

    @property
    def _absent_holders(self) -> list[str]:
        return [node for node in self._absent if self.record.lists(node)]

    @property
    def knows_newest_record(self) -> bool:
        is_known = self._certainty is not Certainty.UNKNOWN and not self.unseen
        return is_known or not (self._absent and self.tracker.rank.newest)

    @property
    def is_sole_holder(self) -> bool:
        """True if the record proves that no other node has the current data."""
        record = self.record
        is_alone = record.primary == self._me and not (record.replicas or record.is_inferred)
        return is_alone and self._certainty is Certainty.CERTAIN and self._me in self.admitted

    def _peers(self, election: ElectionState) -> dict[str, Instance]:
        found, self._unranked = {}, set()
        for peer in election.peers:
            if not peer.payload or (row := peer.payload.rows.get(self._name)) is None:
                continue
            rank = peer.payload.ranks.get(self._name)
            if rank is None:
                self._unranked.add(peer.name)
                rank = self._assumed_rank(peer.name, row)
            found[peer.name] = Instance(row, rank, peer.payload.replication.get(self._name))
        return found

    def _assumed_rank(self, node: str, row: ServiceRow) -> DataRank:
        """Estimate how recent the data is on a peer of version 0.2.0, which does not report that.

        Its data counts as complete if it is promoted, or has not restarted since it ran beside a
        primary.
        """
        has_run = self._unranked_starts.get(node) == row.starts
        is_up = row.state in ("running", "promoting", "demoting")
        if row.state != "promoted" and not (has_run and is_up):
            return DataRank()
        return DataRank(max(self.tracker.rank.newest, GENERATIONS_PER_PROMOTION), is_live=True)

    def objection(self, node: str) -> str:
        """Return why the instance on `node` must not be promoted; "" if it may."""
        name, one = self._name, self.instances.get(node)
        if one is None or node == self.promoted:
            return ""
        if self.promoted:
            source = self.instances[self.promoted]
            if source.row.state == "promoted" and not one.follows(source):
                if one.row.state != "running":
                    return f"{name} is not running on {node}"
                cause = f" ({one.sample.why})" if one.sample and one.sample.why else ""
                return f"{name} is still syncing on {node}{cause}"
        elif better := self.better_than(node) or self._ahead_of(node):
            return f"{name} has more recent data on {better} than on {node}"
        elif self.service.plan.has_stamp and one.rank.newest and not one.rank.generation:
            return f"the data of {name} on {node} is incomplete, or was lost or replaced"
        elif self._is_excluded(node):
            return self._mismatch(node)
        if (score := one.row.score) is not None and score < 0 and not one.rank.is_forced:
            return f"the agent of {name} forbids a promotion on {node} (score {score})"
        if self._lacks_score(node):
            return f"the agent of {name} has set no promotion score on {node}"
        return ""

    def _is_excluded(self, node: str) -> bool:
        """If no data is admitted, the lead still moves to the best, for an operator to accept."""
        return bool(self.admitted) and node not in self.admitted

    def _mismatch(self, node: str) -> str:
        name, rivals = self._name, records.first_rivals(node, self.instances)
        if rivals and not self.tracker.rank.newest:
            why = f"{name} has existing data on {', '.join(rivals)} that {node} may lack"
            samples = (x.sample for x in self.instances.values() if x.sample)
            is_pending = any(not x.has_rows_of(x) for x in samples)
            return f"{why} (the rows are not compared yet)" if is_pending else why
        if self.admitted:
            how = "may have" if self._is_uncovered else "has"
            return f"{name} {how} more recent data on {min(self.admitted)} than on {node}"
        if holders := self._absent_holders:
            how = "has" if len(holders) == 1 else "may have"
            return f"waiting for {', '.join(holders)}, which {how} newer data of {name}"
        if self._is_uncovered:
            return (
                f"{name} cannot be compared: {self.record.primary} may have gone on without its "
                f"replicas, but has since lost its memory or its files"
            )
        return f"the newest data of {name} was lost or replaced; waiting until it is back"

    def better_than(self, node: str) -> str:
        """Return the node with the best promotable data, if it is better than that of `node`."""
        rivals = (x for x in self.instances if x == node or not self._is_rejected(x))
        best = max(rivals, key=self._quality)
        return best if self._quality(best) > self._quality(node) else ""

    def _ahead_of(self, node: str) -> str:
        further = self._further_than(node) or self._kept_more_than(node)
        return further or self._scored_above(node) or self._has_data_unlike(node)

    def _may_lack_data(self, node: str) -> bool:
        """Return True if the instance on `node` may be empty, although the service is not.

        Before the first promotion all ranks are equal, but one server may have data from before it
        was managed. Later, a server can restart without its data, and still have its stamp.
        """
        _, rank, sample = self.instances[node]
        if not sample or rank.is_live or rank.is_forced or (rank.was_empty and rank.generation):
            return False
        return sample.is_empty if sample.is_known else not self.tracker.rank.newest

    def _is_emptied(self, node: str) -> bool:
        """Without a stamp, an empty server may have an unmounted disk, even if all are empty."""
        rank = self.instances[node].rank
        is_unproven = bool(rank.generation) and not rank.stamp and self._may_lack_data(node)
        return is_unproven or bool(self._has_data_unlike(node))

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
        is_final = self._compares_positions and not self.service.promotion_wait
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
        is_sufficient = rank.is_live and rank.generation >= self.tracker.rank.saved
        return is_sufficient, rank.generation, rank.is_live, rank.is_live and not rank.is_syncing

    def _lacks_score(self, node: str) -> bool:
        """Return True if the agent sets scores, but has set none for the running instance.

        A complete replica needs none for a switchover, as with `crm_resource --move`: some agents
        set scores only after the promoted instance is gone.
        """
        row, rank, _ = self.instances[node]
        is_switchover = bool(self.promoted) or (self._was_demoted and rank.is_live)
        is_excused = is_switchover or rank.is_forced or node in self._unranked
        is_missing = row.state == "running" and row.score is None
        return is_missing and self.tracker.rank.has_scores and not is_excused

    def _is_rejected(self, node: str) -> bool:
        row, rank, _ = self.instances[node]
        is_negative = row.state == "running" and (row.score or 0) < 0 and not rank.is_forced
        is_overdue = self._lacks_score(node) and self.age_ms >= SCORE_WAIT_MS
        return is_negative or is_overdue or self._is_excluded(node) or bool(self._ahead_of(node))

    def may_have_unseen_writes(self, node: str) -> bool:
        """Return True unless replication positions show whether `node` is ahead of this node."""
        samples = self._comparable_with(self._me)
        return not all(name in samples and samples[name].is_known for name in (node, self._me))

    def preference(self, node: str) -> tuple[bool, bool, int]:
        """Return a sort key for choosing among nodes with equally recent data; greater is better.

        After a planned demotion, scores that were set before the demotion are ignored, so that they
        cannot overrule the target of the switchover.
        """
        own = self.instances[self._me]
        one = self.instances.get(node, own)
        is_outdated = self._was_demoted and own.rank.is_live and node in self._scores
        is_final = own.row.state == "running" and not self.service.promotion_wait
        is_comparable = is_final and node not in self._unranked
        score = one.row.score if is_comparable and not is_outdated else own.row.score
        is_slow = bool(one.sample and one.sample.backlog) and self.age_ms >= SETTLE_MS
        return one.rank.is_source and not one.rank.is_live, not is_slow, score or 0

    @property
    def awaited(self) -> str:
        """A message if a promotion must wait for a node that may have better data; else ""."""
        rank = self.tracker.rank
        if self.promoted or rank.is_forced:
            return ""
        if self._me not in self.admitted:
            return self._mismatch(self._me)
        if missing := self._required or self._expected:
            limit = "" if self._required else f" up to {ABSENT_MS // 1000} s"
            nodes = ", ".join(missing)
            return f"waiting{limit} for {nodes}, which may have newer data of {self._name}"
        if why := unverified(self.service, rank):
            return why
        is_unproven = self.service.is_measured and not (rank.stamp or rank.is_live)
        if (is_unproven or self._may_lack_data(self._me)) and self._unread:
            nodes = ", ".join(self._unread)
            return f"waiting until {self._name} answers on {nodes}, where it may have existing data"
        is_scored = rank.has_scores and not rank.is_source
        for node, one in self.instances.items():
            if node == self._me or rank.is_live or self._quality(node) < self._quality(self._me):
                continue
            is_starting = one.row.state in ("unknown", "starting")
            if one.rank.is_source and not rank.is_source:
                if is_starting or self.age_ms < SETTLE_MS:
                    return f"waiting for {node}, where {self._name} was last promoted"
            elif is_starting and is_scored and self.age_ms < SCORE_WAIT_MS:
                return f"waiting for the promotion score of {self._name} on {node}"
        return ""

    @property
    def undecided(self) -> str:
        """The message while a promotion waits for the peers' positions or scores; else ""."""
        own = self.instances[self._me].sample
        samples = self._comparable_with(self._me) | ({self._me: own} if own else {})
        unknown = (
            f"waiting for the position of {self._name} on {node} ({x.why or 'not read yet'})"
            for node, x in samples.items()
            if not (x.is_known and x.is_final)
        )
        return self._unless_forced(next(unknown, self.service.promotion_wait))

    @property
    def unapplied(self) -> str:
        """The message while a promotion waits for a local backlog or notification; else ""."""
        sample, why = self.service.replication, self.service.notify_wait
        if sample.backlog and self.service.status == "running":
            amount, cause = (
                self.service.plan.lag_text(sample.backlog),
                sample.why and f" ({sample.why})",
            )
            why = f"waiting until {self._name} on {self._me} has applied {amount}{cause}"
        return self._unless_forced(why)

    def _unless_forced(self, why: str) -> str:
        why = "" if self.tracker.rank.is_forced else why
        return why and f"{why}; {_remedy(self, self._me, is_paused=False)}"

    @property
    def _required(self) -> list[str]:
        """The unreachable nodes that may have newer data. No timeout ends the wait for them."""
        if self.unseen:
            return [self.unseen]
        has_restarted = self.service.plan.has_stamp and not self.tracker.rank.is_live
        is_unrecorded = self._certainty is Certainty.UNRECORDED and has_restarted
        if self.tracker.rank.newest and (self._certainty is Certainty.UNKNOWN or is_unrecorded):
            return [*self._absent]
        return [] if self.admitted else self._absent_holders

    @property
    def _expected(self) -> list[str]:
        """The unreachable nodes that may have the last writes before this instance restarted.

        Going on without them loses no more than a failover or the server's settings do.
        """
        rank = self.tracker.rank
        if not rank.newest or rank.is_live:
            return []
        is_saved = self._certainty is Certainty.CERTAIN and rank.saved >= rank.generation
        nodes = self._absent_holders if is_saved else self._absent
        return [node for node in nodes if self._absent[node] < ABSENT_MS]

    @property
    def must_stay_stopped(self) -> bool:
        """True while a start of this former primary could destroy the data of its replicas.

        Until they follow a new primary, the replicas reconnect to this instance by themselves. They
        would then copy the older data that it has loaded from disk.
        """
        rank = self.tracker.rank
        if not rank.is_source or rank.is_forced:
            return False
        if not self._has_quorum:
            return True
        if not self.promoted:
            better = self.better_than(self._me)
            if self._compares_positions and self.age_ms >= SCORE_WAIT_MS:
                better = ""  # the agent may need the position of this instance for its choice
            missing = self._required or self._expected
            return bool(missing or (better and self.instances[better].rank.is_live))
        source = self.instances[self.promoted]
        is_pending = source.row.state != "promoted" or any(
            one.rank.is_live and not one.follows(source)
            for node, one in self.instances.items()
            if node != self.promoted
        )
        plan = self.service.plan
        return is_pending and self.age_ms < plan.promote_timeout_ms + plan.notify_timeout_ms


def _is_demoted(one: Instance) -> bool:
    return one.rank.is_source and one.rank.is_live and one.row.state in ("demoting", "running")


def _is_same_instance(old: ServiceState, new: ServiceState) -> bool:
    """Return True if a reload has only renamed the service `old` to `new`, keeping its data."""
    return old.is_outgoing and old.plan.instance == new.plan.instance


def _remedy(choice: PromotionChoice, me: str, *, is_paused: bool) -> str:
    name = choice.service.plan.name
    force = f"to accept the data of {me}, run `quorumdog service promote {name}` there"
    if not (better := choice.better_than(me)):
        return force
    if is_paused:
        return f"run `quorumdog switchover --to {better}`, or, {force}"
    return f"waiting until {better} can take over (it must be healthy and not drained); {force}"


class PromotionPolicy:
    """Decides whether this node may promote the services, which must all move together."""

    def __init__(self, me: str, stored: ServicesPayload) -> None:
        self.witnessed: Collection[str] = ()
        """The services of which this node, a witness, keeps only the record."""
        self.recorders = {n: recorder.restored(n, x) for n, x in stored.records.items()}
        self.choices: dict[str, PromotionChoice] = {}
        self.objection = ""
        """Why this node could not promote all services now; "" if it could."""
        self.ineligible = ""
        """Why another node should be the coordinator; "" if there is no reason."""
        self.waiting = ""
        """Why a coordinator on this node must neither promote nor take the VIPs; "" if it may."""
        self.contact = PeerContact()
        self._me = me
        self._stored = dict(stored.ranks)
        self._wanted: list[PromotionChoice] = []
        self._absent: dict[str, int] = {}
        """For how long each silent member has been missing, counting only time with a quorum."""
        self._now = 0

    @property
    def ranks(self) -> dict[str, DataRank]:
        """How recent the local data of each service is, for the peers and the state file."""
        return self._stored | {name: x.tracker.rank for name, x in self.choices.items()}

    @property
    def is_starting(self) -> bool:
        """True until all local instances of the promotable services are running.

        The VIPs wait for this, because Redis accepts writes while its agent is still starting it.
        """
        return not all(choice.service.is_up for choice in self._wanted)

    @property
    def takeover_objection(self) -> str:
        """Why this node of a pair could not promote even if its peer were off; "" if it could."""
        stale = (x for x in self._wanted if x.unseen and not x.tracker.rank.is_forced)
        return next((f"{x.unseen} may have newer data of {x.service.plan.name}" for x in stale), "")

    def has_promoted(self, epoch: int) -> bool:
        """Return True if this node has promoted a service in the coordinator term `epoch`."""
        first = epoch * PROMOTIONS_PER_EPOCH
        return any(x.is_source and promotion_of(x) >= first for x in self.ranks.values())

    def update(
        self,
        services: Collection[ServiceState],
        wanted: Collection[ServiceState],
        election: ElectionState,
        now: int,
        silent: Collection[str] = (),
    ) -> None:
        """Evaluate all instances. `wanted` are the services that a coordinator must run.

        The `silent` peers are reachable, but have long sent no service state.
        """
        earlier, stored, self.choices, self._stored = self.choices, self.ranks, {}, {}
        for service in (x for x in services if x.plan.where == "promoted"):
            name = service.plan.name
            choice = earlier.get(name)
            if choice is None or choice.service is not service:
                before = (x for x in earlier.values() if _is_same_instance(x.service, service))
                if_renamed = next((x.tracker.rank for x in before), DataRank())
                choice = PromotionChoice(self._me, service, stored.get(name, if_renamed))
            self.choices[name] = choice
        self._wanted = [x for x in self.choices.values() if x.service in wanted]
        if self.choices:
            self._count_absence(election, now)
        is_promoted = any(choice.promoted == self._me for choice in self.choices.values())
        self.contact.update(election, now, is_promoted=is_promoted)
        self.recorders = {
            name: self.recorders.get(name) or Recorder(name, ServiceRecord(), ServiceRecord())
            for name in (*self.choices, *self.witnessed)
        }
        for name, last in self.recorders.items():
            kept = recorder.listen(last, election, now)
            if choice := self.choices.get(name):
                is_disabled, is_current = choice not in self._wanted, self.contact.is_current
                choice.update(
                    election,
                    kept,
                    self._absent,
                    now,
                    is_disabled=is_disabled,
                    is_current=is_current,
                )
            kept = self._recorded(kept, election, silent, now)
            if choice:
                reached_ms, is_active = choice.tracker.receipts.reached_ms, choice.service.epoch > 0
                kept = recorder.pulse(kept, reached_ms, election, now, is_active=is_active)
            self.recorders[name] = kept
        self.objection = self.ineligible = self.waiting = ""
        if self._wanted:
            self._judge(election)

    def _recorded(
        self, kept: Recorder, election: ElectionState, silent: Collection[str], now: int
    ) -> Recorder:
        if (choice := self.choices.get(kept.name)) and choice in self._wanted:
            status = choice.service.status
            if status == "promoted" and choice.service.epoch:
                return recorder.serve(kept, choice.instances, election, silent, now)
            if status in ("running", "promoting") and kept.phase == Claiming(election.epoch):
                return kept
        if choice and election.epoch and choice.knows_newest_record:
            return recorder.relay(kept, election)
        return recorder.follow(kept, election)

    def claim(self, name: str, election: ElectionState, silent: Collection[str]) -> str:
        """Record that this node promotes a service. Return what that must wait for, or ""."""
        choice = self.choices[name]
        is_forced = choice.tracker.rank.is_forced
        complete = {x: choice.instances[x] for x in (self._me, *choice.complete)}
        kept = self.recorders[name] = recorder.claim(self.recorders[name], complete, election)
        if is_forced or kept.is_confirmed(election, silent):
            return ""
        return f"waiting until a quorum has stored that {name} is promoted on {self._me}"

    def saved(self, copies: Mapping[str, RecordCopy]) -> None:
        for name in self.recorders.keys() & copies.keys():
            self.recorders[name] = recorder.saved(self.recorders[name], copies[name].record)

    def _count_absence(self, election: ElectionState, now: int) -> None:
        passed_ms = now - self._now if election.has_quorum and self._now else 0
        present = {self._me, *(x.name for x in election.peers if x.payload or x.is_witness)}
        absent = sorted(set(election.servers) - present)
        self._absent = {name: self._absent.get(name, -passed_ms) + passed_ms for name in absent}
        self._now = now

    def _judge(self, election: ElectionState) -> None:
        me, wanted = self._me, self._wanted
        candidates = [x for x in election.peers if x.is_eligible and self._is_ready(x.name)]
        for choice in wanted:
            why = choice.objection(me)
            self.objection = self.objection or why
            if why and choice.promoted:
                self.ineligible = self.ineligible or why
            elif why and not election.epoch and choice.age_ms < SETTLE_MS:
                self.ineligible = self.ineligible or (choice.better_than(me) and why)
            if not self.waiting and (why := why or choice.awaited):
                self.waiting = f"{why}; {_remedy(choice, me, is_paused=election.is_paused)}"
        if self.objection and candidates:
            self.ineligible = self.objection
        elif why := self._preferred(candidates):
            remedy = "; switch over to it, or run `quorumdog resume`" if election.is_paused else ""
            self.ineligible, self.waiting = why, why + remedy

    def _preferred(self, candidates: Collection[RunnerPeer]) -> str:
        """Return why one of the `candidates` is preferred to this node; "" if none is.

        A node with failures is never preferred, because it would in turn defer to this one. One
        that is reported dead is preferred only if that may save data.
        """
        me, wanted = self._me, self._wanted
        if any(choice.promoted or choice.tracker.rank.is_forced for choice in wanted):
            return ""
        payloads = (
            (peer.name, peer.payload)
            for peer in candidates
            if not peer.is_called_dead or any(x.may_have_unseen_writes(peer.name) for x in wanted)
        )
        healthy = [name for name, x in payloads if x and not (x.is_barred or x.failed)]
        best = max([me, *healthy], key=lambda node: [x.preference(node) for x in wanted])
        for choice in wanted:
            if (theirs := choice.preference(best)) > (ours := choice.preference(me)):
                why = next(x for x, a, b in zip(PREFERENCES, theirs, ours, strict=True) if a != b)
                return f"{choice.service.plan.name} {why} on {best}"
        return ""

    def _is_ready(self, node: str) -> bool:
        """Return True if all services run on `node`, and may be promoted there."""
        instances = (choice.instances.get(node) for choice in self._wanted)
        return all(x and x.row.state == "running" for x in instances) and self.accepts(node)

    def accepts(self, node: str) -> bool:
        """Return True if nothing is known against promoting all services on `node`."""
        return not any(choice.objection(node) for choice in self._wanted)

    def successor(self, eligible: Collection[str]) -> str:
        """Return the `eligible` peer with the highest promotion scores; "" if none, or a tie."""
        scores = {
            node: [choice.instances[node].row.score or 0 for choice in self._wanted]
            for node in eligible
            if self._wanted and self._is_ready(node)
        }
        best = [node for node, own in scores.items() if own == max(scores.values())]
        return best[0] if len(best) == 1 else ""

    def must_stay_stopped(self, name: str) -> bool:
        """Return True if a start of the service here could destroy the data of its replicas."""
        return name in self.choices and self.choices[name].must_stay_stopped

    def force(self, name: str, epoch: int) -> str:
        """Accept an operator's choice of this node's data. Return an error, or ""."""
        choice = self.choices.get(name)
        if choice is None:
            return f"{name} is not a promotable service"
        if choice.promoted and not (choice.promoted == self._me and choice.unapplied):
            return f"{name} is promoted on {choice.promoted}; use `quorumdog switchover` to move it"
        if choice not in self._wanted:
            return f"{name} was stopped by an operator; use `quorumdog service start`"
        choice.tracker.force(epoch)
        return ""
