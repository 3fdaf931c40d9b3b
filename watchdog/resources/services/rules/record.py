"""Reads the record of a promotable service: which one is in force, and whose data matches it.

A coordinator promotes nothing until a quorum has stored its claim (`recorder`). Any two quorums
intersect, so a node that hears a quorum of *vouching* voters knows of every earlier promotion. A
voter that is new, or has lost its state file, does not vouch until it has a record again.

A primary does not wait until the loss of a replica is stored. So the listed replicas count only if
the record has covered its writes to the end (`contact`), which one of these shows: a quorum without
a gap, as it has a voter that renewed the last lease; a current voter; the primary without a gap.

Versions up to 0.4.0 write no record. For their primaries one is *inferred* (`released`).
"""

from collections.abc import Collection, Mapping
from enum import Enum, auto

from watchdog.resources.services.rules.payload import (
    OMITTED,
    DataRank,
    ElectionState,
    RecordCopy,
    ServiceRecord,
)
from watchdog.resources.services.rules.rank import Instance
from watchdog.resources.services.rules.state import has_all_of


class Certainty(Enum):
    """Whether a record that is newer than the one in force can exist."""

    CERTAIN = auto()
    UNRECORDED = auto()
    """The quorum depends on a witness that keeps no record, but a voter has stayed in contact."""
    UNKNOWN = auto()


def copies_of(name: str, election: ElectionState) -> dict[str, RecordCopy]:
    """Return the copies of the reachable peers that keep a record of the service `name`."""
    found = ((x.name, x.payload.records.get(name)) for x in election.peers if x.payload)
    return {node: copy for node, copy in found if copy is not None}


def exempt_witnesses(record: ServiceRecord, election: ElectionState) -> set[str]:
    """Return the reachable witnesses that send nothing, and are not expected to."""
    silent = {x.name for x in election.peers if x.is_witness and x.payload is None}
    return silent if record.is_inferred else silent & {*record.exempt}


def without_record(name: str, record: ServiceRecord, election: ElectionState) -> set[str]:
    """Return the reachable peers that keep no record, because of their version or configuration."""
    reporting = {x.name for x in election.peers if x.payload}
    return (reporting - copies_of(name, election).keys()) | exempt_witnesses(record, election)


def is_covered(name: str, own: RecordCopy, record: ServiceRecord, election: ElectionState) -> bool:
    """Return True if the primary cannot have gone on for long without a listed replica."""
    copies = copies_of(name, election) | {election.me: own}
    if any(x.is_current and x.record.primary == record.primary for x in copies.values()):
        return True
    gapless = {node for node, x in copies.items() if x.record.generation and not x.has_gap}
    is_quorum = not election.pair_peer and election.voters.has_quorum(gapless - {*record.exempt})
    return is_quorum or (
        record.primary in gapless and copies[record.primary].record.key == record.key
    )


def certainty(
    name: str, own: RecordCopy, record: ServiceRecord, ranked: set[str], election: ElectionState
) -> Certainty:
    """Judge `record`. `own` is this node's copy, and the `ranked` servers have a generation.

    A rank stands in for a copy only where none can be expected. Elsewhere it may have been
    recovered from the stamp, after the loss of the state file.
    """
    copies = copies_of(name, election) | {election.me: own}
    vouching = {node for node, x in copies.items() if x.record.generation} - {*record.exempt}
    vouching |= ranked if record.is_inferred else ranked - copies.keys()
    if record.primary not in vouching and not is_covered(name, own, record, election):
        if not record.is_inferred:
            return Certainty.UNKNOWN
        vouching -= {node for node, x in copies.items() if x.has_gap}
    if election.voters.has_quorum(vouching):
        return Certainty.CERTAIN
    excused = copies.keys() & (copies.keys() if record.is_inferred else record.exempt)
    is_unrecorded = election.voters.has_quorum(
        vouching | excused | without_record(name, record, election)
    )
    is_current = any(x.is_current for x in copies.values())
    return Certainty.UNRECORDED if is_unrecorded and is_current else Certainty.UNKNOWN


def matches(record: ServiceRecord, node: str, rank: DataRank) -> bool:
    """Return True if the instance on `node` has the data that `record` describes."""
    if rank.generation > record.generation:
        return True
    is_listed = record.lists(node) and rank.generation >= record.oldest
    if rank.is_live:
        is_recent = rank.generation >= rank.saved or (record.is_claim and node == record.primary)
        return rank.generation == record.generation or (is_listed and is_recent)
    if record.is_claim:
        return is_listed
    # A snapshot of the whole machine restores the rank together with the data.
    progress = (rank.is_source and rank.stamp) or rank.source_stamp
    if (rank.stamp or progress) and progress < record.stamp:
        return False
    # A rank that was recovered from the stamp is one generation lower.
    is_recovered = node == record.primary and rank.is_source and not rank.stamp
    return rank.generation + is_recovered >= record.generation


def admitted(
    record: ServiceRecord, instances: Mapping[str, Instance], emptied: Collection[str], saved: int
) -> set[str]:
    """Return the nodes whose data may be promoted. The `emptied` ones have restarted without any.

    Beside a matching instance, another one is admitted if it measurably has all of that one's data.
    So is a live one with the `saved` generation, because the matching one may have restarted from
    an older snapshot. A claim has listed those, unless it omits their names.
    """
    matching = {node: x for node, x in instances.items() if matches(record, node, x.rank)}
    found = {node for node in matching if node not in emptied}
    found |= _with_all_of(found, instances)
    if matching and (OMITTED in record.replicas or not record.is_claim):
        least = max(saved, record.oldest) if record.is_claim else saved
        found |= {n for n, x in instances.items() if x.rank.is_live and x.rank.generation >= least}
    return found


def without_positions(
    record: ServiceRecord, found: set[str], instances: Mapping[str, Instance]
) -> set[str]:
    """Narrow the admitted nodes `found` to the matching ones, for an unknown kind of server.

    It may save each write at once, or after a minute. So a restarted instance and a live one that
    has left the record may each have writes that the other lacks, and an operator must choose.
    """
    matching = {node for node in found if matches(record, node, instances[node].rank)}
    is_clear = matching == found or any(instances[node].rank.is_live for node in matching)
    return matching if is_clear else set()


def without_log(
    record: ServiceRecord,
    found: set[str],
    instances: Mapping[str, Instance],
    absent: Collection[str] = (),
) -> set[str]:
    """Narrow the admitted nodes `found`, if Redis has crashed without an append-only file.

    Its snapshot may be older or newer than the data of any other server, and a start to find out
    would overwrite a replica. So an operator must choose, unless some current data has survived.
    """
    ranks = {node: one.rank for node, one in instances.items()}
    matching = {node: ranks[node] for node in found if matches(record, node, ranks[node])}
    unlogged = max((x.unlogged for x in matching.values()), default=0)
    behind = {node for node, x in ranks.items() if x.is_live and x.generation < unlogged}
    behind -= {*matching, *_with_all_of(matching, instances)}
    has_survivor = any(
        x.is_live or x.is_forced or (node == record.primary and not x.unlogged)
        for node, x in ranks.items()
        if node in (matching if behind else found)
    )
    is_alone = len(instances) == 1 and not absent
    return found - behind if not unlogged or has_survivor or is_alone else set()


def without_cover(
    primary: str, found: set[str], instances: Mapping[str, Instance], *, keeps_position: bool
) -> set[str]:
    """Narrow the admitted nodes `found`, because the `primary` may have gone on without them.

    Unless a server `keeps_position` across a restart, it cannot be compared with a live replica.
    Each may then have writes that the other lacks, and an operator must choose.
    """
    row, rank, _ = instances[primary]
    if primary not in found and row.state == "running":
        return set()  # its disk may only be unmounted
    if not (keeps_position or rank.is_live) and any(instances[x].rank.is_live for x in found):
        return set()
    return {primary} | _with_all_of([primary], instances)


def _with_all_of(nodes: Collection[str], instances: Mapping[str, Instance]) -> set[str]:
    marks = [x for node in nodes if (x := instances[node].sample) and x.is_final and x.received]
    return {
        node
        for node, (_, rank, sample) in instances.items()
        if sample and rank.generation and any(has_all_of(sample, x) for x in marks)
    }


def first_rivals(node: str, instances: Mapping[str, Instance]) -> list[str]:
    """Return the nodes that have data which a first promotion of `node` is not known to keep."""
    own = instances[node].sample
    return [
        other
        for other, (_, _, sample) in instances.items()
        if own and own.is_known and sample and sample.is_known and not sample.is_empty
        if other != node and not (has_all_of(own, sample) and own.has_rows_of(sample))
    ]
