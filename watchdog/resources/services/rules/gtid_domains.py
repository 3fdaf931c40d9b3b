"""Finds a MariaDB replica that has a GTID domain which its primary's crash recovery has discarded.

The primary cannot leave a hole in a domain that it does not know. New commits there reuse the
GTIDs, and that replica would skip them. So the next primary notes its domains in its rank. Each
replica is checked against that note, and then copies it, so that it outlasts later promotions.

After a reset of the primary's binary log (`gtid_reuse`), all domains count as discarded.
"""

from typing import Final

from watchdog.resources.services.rules.payload import DataRank
from watchdog.resources.services.rules.state import DataStamp, ReplicationSample

RESET: Final = "*"
"""The key in `DataRank.domains` for the generation that followed the last reset."""


def noted(rank: DataRank, own: ReplicationSample, generation: int) -> DataRank:
    """Note that any domain which `own` lacks begins in `generation` or later."""
    domains = {**dict.fromkeys(_domains(own), rank.recovered), **rank.domains}
    return rank._replace(recovered=generation, domains=domains)


def after_reset(rank: DataRank) -> DataRank:
    """Note that all domains begin in the generation of `rank`."""
    return rank._replace(recovered=rank.generation, domains={RESET: rank.generation})


def last_reset(rank: DataRank) -> int:
    """Return the generation that followed the last reset in the history of `rank`, or 0."""
    return rank.domains.get(RESET, 0)


def predates_reset(rank: DataRank, other: DataRank) -> bool:
    """Return True if the data of `rank` is from before a reset in the history of `other`."""
    return max(rank.generation, rank.recovered) < last_reset(other)


def has_discarded(rank: DataRank, own: ReplicationSample, primary: DataRank) -> bool:
    """Return True if the replica had a domain before that began in the history of `primary`.

    Without a generation, it may have been rebuilt from a later backup. A former primary whose
    binary log was reset has lost its position, and would apply its own commits again.
    """
    if not rank.generation:
        return False
    if rank.is_source and last_reset(rank) > last_reset(primary):
        return True
    of_domains = (primary.domains.get(x, primary.recovered) for x in _domains(own))
    began = max([last_reset(primary), *of_domains])
    return max(rank.generation, rank.recovered) < began


def must_note_check(stamp: DataStamp, own: ReplicationSample, primary: DataRank) -> bool:
    """Return True if a replica without a rank must note in its stamp that it has passed the check.

    Otherwise it would miss a later reset, or be refused for a new domain that it receives.
    """
    is_outdated = own.is_known and stamp.as_of < primary.recovered
    return not stamp.is_foreign and (is_outdated or not stamp.as_of)


def _domains(sample: ReplicationSample) -> list[str]:
    return [stream.partition("-")[0] for stream in (*sample.applied, *sample.received)]
