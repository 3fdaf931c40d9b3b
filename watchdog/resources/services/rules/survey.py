"""Gathers what is known about all instances of a promotable service, and applies the record."""

import zlib
from collections.abc import Mapping
from typing import Final

from watchdog.resources.services.rules import admission, contact, released
from watchdog.resources.services.rules import record as records
from watchdog.resources.services.rules.choice import (
    Occupied,
    PromotionChoice,
    Vacant,
)
from watchdog.resources.services.rules.payload import (
    RecordCopy,
    RunnerInputs,
    ServiceRecord,
    ServiceRow,
)
from watchdog.resources.services.rules.rank import (
    PROMOTIONS_PER_EPOCH,
    DataFacts,
    Instance,
    is_split,
    promotion_of,
    tracked,
)
from watchdog.resources.services.rules.record import Certainty
from watchdog.resources.services.rules.recorder import Recorder
from watchdog.resources.services.rules.state import (
    Position,
    ReplicationSample,
)

REMOVED_MS: Final = 20_000
"""For how long only members must have confirmed commits before a removed server is forgotten. This
is well above `cover_ms`, for which a listed replica may lack a write."""


def refreshed(
    choice: PromotionChoice, kept: Recorder, election: RunnerInputs, now: int, *, is_current: bool
) -> PromotionChoice:
    """`is_current` is False if the peer of a two-node cluster may have run alone."""
    newest, passed_ms = kept.newest(election), now - (choice.data.now or now)
    choice = _with_scoring(_with_removed(choice, election, passed_ms), election)
    choice = _with_instances(choice, newest, election, now)
    choice = with_record(choice, kept.copy._replace(record=kept.wanted), newest, election)
    peer, seat = election.pair_peer, _seat(choice, election)
    is_behind = not is_current or choice.rank.generation < choice.rank.newest
    is_behind |= kept.contact.has_gap and newest.primary == peer
    position, history = _source(choice, election)
    new = choice._replace(
        seat=seat,
        has_quorum=election.has_quorum,
        is_held=is_split(choice.data, is_pair=bool(peer)),
        unseen=peer if is_behind and peer in choice.absent else "",
        source_position=position,
        source_history=history,
    )
    is_ageing = new.promoted == choice.promoted and new.has_quorum and not new.is_disabled
    starts = {node: new.instances[node].row.starts for node in new.unranked}
    return new._replace(
        age_ms=new.age_ms + passed_ms if is_ageing else 0,
        unranked_starts=starts if new.promoted else new.unranked_starts,
    )


def _with_removed(
    choice: PromotionChoice, election: RunnerInputs, passed_ms: int
) -> PromotionChoice:
    if choice.service.plan.engine != "mariadb":
        return choice._replace(removed={})
    samples = {node: one.sample for node, one in choice.instances.items() if one.sample}
    links = samples.pop(choice.promoted, ReplicationSample()).confirming
    served_ms = passed_ms if links >= 0 else 0
    removed = {x: ms + served_ms for x, ms in choice.removed.items() if ms < REMOVED_MS}
    if links > sum(map(_is_confirming, samples.values())):
        removed = dict.fromkeys(removed, 0)
    removed |= dict.fromkeys((*choice.instances, *choice.unread), 0)
    return choice._replace(removed={x: n for x, n in removed.items() if x not in election.servers})


def _is_confirming(replica: ReplicationSample) -> bool:
    """Versions up to 0.5.0 do not report whether their connection is semi-synchronous."""
    return replica.confirming != 0 and replica.is_receiving and not replica.is_detached


def _with_scoring(choice: PromotionChoice, election: RunnerInputs) -> PromotionChoice:
    sent = (peer.payload for peer in election.peers if peer.payload)
    if choice.service.plan.is_builtin or any(choice.name in x.builtin for x in sent):
        return choice._replace(ignores_scores=True, compares_positions=False)
    compares_positions = choice.compares_positions or bool(choice.service.agent.score_wait)
    return choice._replace(ignores_scores=False, compares_positions=compares_positions)


def _coordinator_in(instances: Mapping[str, Instance], election: RunnerInputs, *states: str) -> str:
    """Return the coordinator, if it is a peer whose instance is in one of the `states`."""
    node = election.coordinator or ""
    is_peer = node != election.me and node in instances
    return node if is_peer and instances[node].row.state in states else ""


def _with_instances(
    choice: PromotionChoice, newest: ServiceRecord, election: RunnerInputs, now: int
) -> PromotionChoice:
    me, name, service = choice.me, choice.name, choice.service
    peers, unranked = {}, set()
    for node, sent, *_ in election.peers:
        if sent is None or (row := sent.rows.get(name)) is None:
            continue
        if (rank := sent.ranks.get(name)) is None:
            unranked.add(node)
            rank = released.assumed_rank(row, choice.unranked_starts.get(node), choice.rank.newest)
        peers[node] = Instance(row, rank, sent.replication.get(name))
    leader = _coordinator_in(peers, election, "promoted")
    is_pair, is_alone = bool(election.pair_peer), contact.is_alone(election, choice.absent)
    side = zlib.crc32(" ".join(election.declared_off).encode())
    facts = DataFacts(
        me, service, peers, leader, newest, now, choice.is_disabled, is_pair, is_alone
    )._replace(side=side, leads=bool(election.epoch), servers=election.servers)
    data = tracked(choice.data, facts)
    for node in data.lagging & peers.keys():
        peers[node] = peers[node]._replace(rank=peers[node].rank._replace(is_syncing=True))
    sample = service.replication if service.is_measured else None
    own = Instance(ServiceRow(service.status, score=service.agent.score), data.rank, sample)
    others = {*choice.absent, *(peer.name for peer in election.peers if not peer.is_witness)}
    # Versions before 0.4.0 never send a sample, so they cannot be waited for.
    unread = sorted(others - {n for n, x in peers.items() if not x.sample or x.sample.is_known})
    instances = {me: own, **peers}
    return choice._replace(data=data, instances=instances, unread=unread, unranked=unranked)


def with_record(
    choice: PromotionChoice, own: RecordCopy, newest: ServiceRecord, election: RunnerInputs
) -> PromotionChoice:
    rank, instances = choice.rank, choice.instances
    choice = choice._replace(record=released.in_force(newest, rank))
    is_covered = records.is_covered(choice.name, own, newest, election)
    complete, doubt = admission.admit(choice, is_covered=is_covered)
    admitted = complete | {node for node, one in instances.items() if one.rank.is_forced}
    certainty = Certainty.CERTAIN
    has_led = 0 < election.epoch * PROMOTIONS_PER_EPOCH <= promotion_of(rank)
    if not (has_led or election.pair_peer):  # a pair has `unseen` instead
        ranked = {*choice.unranked, *(node for node, x in instances.items() if x.rank.generation)}
        certainty = records.certainty(choice.name, own, newest, ranked, election)
    return choice._replace(certainty=certainty, doubt=doubt, admitted=admitted, complete=complete)


def _seat(choice: PromotionChoice, election: RunnerInputs) -> Occupied | Vacant:
    scores = {node: one.row.score for node, one in choice.instances.items()}
    if choice.service.epoch and choice.service.status in ("unknown", "promoting", "promoted"):
        return Occupied(choice.me, scores)
    if node := _coordinator_in(choice.instances, election, "promoting", "promoted"):
        return Occupied(node, scores)
    is_demoted = any(
        rank.is_source and rank.is_live and row.state in ("demoting", "running")
        for row, rank, _ in choice.instances.values()
    )
    unchanged = {node: was for node, was in choice.seat.scores.items() if scores.get(node) == was}
    return Vacant(unchanged, choice.was_demoted or is_demoted)


def _source(choice: PromotionChoice, election: RunnerInputs) -> tuple[Position, Position]:
    if choice.service.state != "running":
        return {}, {}
    if node := _coordinator_in(choice.instances, election, "promoted", "demoting"):
        if (source := choice.instances[node].sample) is None:
            return {}, {}
        if source.received:
            return source.received, source.applied
    return choice.source_position, choice.source_history
