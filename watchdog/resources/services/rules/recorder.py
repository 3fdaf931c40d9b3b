"""Writes the record of a promotable service, and keeps this node's copy of it.

Only the coordinator writes. It announces a record once that is on its own disk, and the other
voters store nothing else. So an outdated copy never spreads to a voter that has none.

    Following -> Claiming   all else is ready for a promotion, which now waits for a quorum
    any       -> Serving    the local instance is promoted
    any       -> Following  the lease has ended, or the instance is stopped or demoted
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from watchdog.resources.services.rules import record as records
from watchdog.resources.services.rules.payload import ElectionState, RecordCopy, ServiceRecord
from watchdog.resources.services.rules.rank import Instance, next_promotion

GRACE_MS: Final = 2_000
"""How long a replica stays listed after it has ceased to follow. A primary that is about to fail
often loses its replicas first, and that must not prevent the failover."""
STAMP_PERIOD_MS: Final = 5_000
"""How often the primary's stamp is recorded, and how old it then is. The replicas have long stored
one of that age."""


class Listing(NamedTuple):
    """A replica when it last followed the primary."""

    generation: int
    seen_ms: int


@dataclass(frozen=True, slots=True)
class Following:
    pass


@dataclass(frozen=True, slots=True)
class Claiming:
    epoch: int


@dataclass(frozen=True, slots=True)
class Serving:
    replicas: Mapping[str, Listing]
    next_stamp: int
    stamped_ms: int
    confirmed_ms: int
    """When a quorum last had the current record."""


@dataclass(frozen=True, slots=True)
class Recorder:
    name: str
    stored: ServiceRecord
    wanted: ServiceRecord
    """What the state file must contain."""
    phase: Following | Claiming | Serving = field(default_factory=Following)

    @property
    def copy(self) -> RecordCopy:
        """What the peers see. A failing disk does not hide what this node has heard."""
        if isinstance(self.phase, Following):
            return RecordCopy(self.wanted, is_stored=self.wanted == self.stored)
        is_announced = isinstance(self.phase, Serving) or self.wanted == self.stored
        return RecordCopy(self.stored, is_announced=is_announced)

    def newest(self, election: ElectionState) -> ServiceRecord:
        copies = records.copies_of(self.name, election).values()
        return max([self.wanted, *(copy.record for copy in copies)])

    def is_confirmed(self, election: ElectionState, silent: Collection[str]) -> bool:
        """Return True if a quorum has stored `wanted`, counting the voters that never will."""
        copies = records.copies_of(self.name, election).items()
        agreed = {x for x, one in copies if one.is_stored and one.record.key == self.wanted.key}
        agreed |= records.without_record(self.name, self.wanted, election)
        if election.vote_source and election.pair_peer in silent:
            agreed.add(election.pair_peer)  # a standby without a runner counts as an absent one
        return self.stored == self.wanted and election.is_quorum(agreed)


def saved(state: Recorder, record: ServiceRecord) -> Recorder:
    return replace(state, stored=record)


def follow(state: Recorder, election: ElectionState) -> Recorder:
    """Adopt the coordinator's record."""
    name, heard = state.name, [state.wanted]
    for peer in election.peers:
        if (sent := peer.payload) is None:
            continue
        if (copy := sent.records.get(name)) is not None:
            heard += [copy.record] if copy.is_announced else []
        elif peer.name == election.coordinator and (rank := sent.ranks.get(name)):
            is_primary = rank.is_source and rank.is_live and rank.generation == rank.newest
            heard += [records.inferred(rank, peer.name)] if is_primary else []
    return replace(state, wanted=max(heard), phase=Following())


def claim(state: Recorder, complete: Mapping[str, Instance], election: ElectionState) -> Recorder:
    """Name this node as the next primary. If it fails, the other `complete` ones can take over."""
    last = state.newest(election)
    if state.phase == Claiming(election.epoch) and last == state.wanted:
        return state
    known = max(last.generation, complete[election.me].rank.newest)
    record = ServiceRecord(
        generation=next_promotion(election.epoch, known) - 1,
        serial=last.serial + 1,
        oldest=min(one.rank.generation for one in complete.values()),
        primary=election.me,
        replicas=tuple(sorted(complete.keys() - {election.me})),
        exempt=tuple(sorted({*last.exempt} | records.exempt_witnesses(last, election))),
        is_claim=True,
    )
    return replace(state, wanted=record, phase=Claiming(election.epoch))


def serve(
    state: Recorder,
    instances: Mapping[str, Instance],
    election: ElectionState,
    silent: Collection[str],
    now: int,
) -> Recorder:
    """Keep the record of the local primary current. The `silent` peers have long sent nothing."""
    last, phase, own = state.newest(election), state.phase, instances[election.me]
    is_ours = last.primary == election.me
    stamp = last.stamp if is_ours else 0
    if not isinstance(phase, Serving):
        listed = dict.fromkeys(last.replicas if is_ours else (), Listing(last.oldest, now))
        phase = Serving(listed, own.rank.stamp, now, now)
    if now - phase.stamped_ms >= STAMP_PERIOD_MS:
        stamp, phase = phase.next_stamp, replace(phase, next_stamp=own.rank.stamp, stamped_ms=now)
    if state.is_confirmed(election, silent):
        phase = replace(phase, confirmed_ms=now)
    replicas = {node: x for node, x in phase.replicas.items() if now - x.seen_ms < GRACE_MS}
    replicas |= {n: Listing(x.rank.generation, now) for n, x in instances.items() if x.follows(own)}
    record = ServiceRecord(
        generation=own.rank.generation,
        serial=last.serial,
        oldest=min([own.rank.generation, *(x.generation for x in replicas.values())]),
        primary=election.me,
        replicas=tuple(sorted(replicas)),
        exempt=_exempt(state.name, last, election, silent),
        stamp=stamp,
    )
    if record != last or last.is_inferred:
        record = record._replace(serial=last.serial + 1)
    is_due = election.has_quorum and record >= last
    wanted = record if is_due else state.wanted
    return replace(state, wanted=wanted, phase=replace(phase, replicas=replicas))


def _exempt(
    name: str, last: ServiceRecord, election: ElectionState, silent: Collection[str]
) -> tuple[str, ...]:
    found = {*last.exempt} | records.exempt_witnesses(last, election)
    found |= {x.name for x in election.peers if x.is_witness and x.name in silent}
    copies = records.copies_of(name, election).items()
    return tuple(sorted(found - {x for x, copy in copies if copy.record.key == last.key}))
