"""Finds a MariaDB replica that has a GTID domain which its primary's crash recovery has discarded.

The primary cannot leave a hole in a domain that it does not know. New commits there reuse the
GTIDs, and that replica would skip them. So the next primary notes its domains in its rank. Each
replica is checked against that note, and then copies it, so that it outlasts later promotions.
"""

from watchdog.resources.services.rules.payload import DataRank
from watchdog.resources.services.rules.state import ReplicationSample


def noted(rank: DataRank, own: ReplicationSample, generation: int) -> DataRank:
    """Note that any domain which `own` lacks begins in `generation` or later."""
    domains = {**dict.fromkeys(_domains(own), rank.recovered), **rank.domains}
    return rank._replace(recovered=generation, domains=domains)


def has_discarded(rank: DataRank, own: ReplicationSample, primary: DataRank) -> bool:
    """Return True if the replica had a domain before that began in the history of `primary`.

    Without a generation, it may have been rebuilt from a later backup.
    """
    began = max((primary.domains.get(x, primary.recovered) for x in _domains(own)), default=0)
    return rank.generation > 0 and max(rank.generation, rank.recovered) < began


def _domains(sample: ReplicationSample) -> list[str]:
    return [stream.partition("-")[0] for stream in (*sample.applied, *sample.received)]
