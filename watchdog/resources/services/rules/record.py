"""Reads the record of a promotable service: which one is in force, and whose data matches it.

A coordinator promotes nothing until a quorum has stored its claim (`recorder`). Any two quorums
intersect, so a node that hears a quorum of *vouching* voters knows of every earlier promotion. A
voter that is new, or has lost its state file, does not vouch until it has a record again.

A primary does not wait until the loss of a replica is stored. So the listed replicas count only if
the record has covered its writes to the end (`contact`), which one of these shows: a quorum without
a gap, as it has a voter that renewed the last lease; a current voter; the primary without a gap.

Versions up to 0.4.0 write no record. For their primaries one is *inferred* (`released`).
"""

from collections.abc import Mapping
from enum import Enum, auto

from watchdog.resources.services.rules.gtid_domains import last_reset
from watchdog.resources.services.rules.payload import (
    DataRank,
    RecordCopy,
    RunnerInputs,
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


def copies_of(name: str, election: RunnerInputs) -> dict[str, RecordCopy]:
    """Return the copies of the reachable peers that keep a record of the service `name`."""
    found = ((x.name, x.payload.records.get(name)) for x in election.peers if x.payload)
    return {node: copy for node, copy in found if copy is not None}


def exempt_witnesses(record: ServiceRecord, election: RunnerInputs) -> set[str]:
    """Return the reachable witnesses that send nothing, and are not expected to."""
    silent = {x.name for x in election.peers if x.is_witness and x.payload is None}
    return silent if record.is_inferred else silent & {*record.exempt}


def without_record(name: str, record: ServiceRecord, election: RunnerInputs) -> set[str]:
    """Return the reachable peers that keep no record, because of their version or configuration."""
    reporting = {x.name for x in election.peers if x.payload}
    return (reporting - copies_of(name, election).keys()) | exempt_witnesses(record, election)


def is_covered(name: str, own: RecordCopy, record: ServiceRecord, election: RunnerInputs) -> bool:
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
    name: str, own: RecordCopy, record: ServiceRecord, ranked: set[str], election: RunnerInputs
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
    # A restarted primary begins a generation when it finds its binary log reset, whatever its data.
    is_reset = not rank.is_live and last_reset(rank) == rank.generation == record.generation + 1
    if rank.generation > record.generation and not is_reset:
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
    return rank.generation >= (record.generation - 1 if is_recovered else record.generation)


def first_rivals(node: str, instances: Mapping[str, Instance]) -> list[str]:
    """Return the nodes that have data which a first promotion of `node` is not known to keep."""
    own = instances[node].sample
    return [
        other
        for other, (_, _, sample) in instances.items()
        if own and own.is_known and sample and sample.is_known and not sample.is_empty
        if other != node and not (has_all_of(own, sample) and own.has_rows_of(sample))
    ]
