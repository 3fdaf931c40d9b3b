"""Shows from the files of a crashed Redis primary that it has not gone on without its replicas.

After a reboot, a node cannot tell whether its runner watched the primary to the end (`contact`).
Redis has also lost its offset, so it cannot be compared with a replica. But its stamp notes until
when the record covered its writes. If its files have not been modified since, they have nothing
that a failover may not lose, and the record is *closed*, as after a demotion.

Both times come from the clock of one machine. A step forward only voids the proof. So does a step
back, unless it moves the last of the unwatched writes into the span that the stamp notes.
"""

import zlib
from collections.abc import Mapping

from watchdog.resources.services.rules.payload import DataRank, ServiceRecord
from watchdog.resources.services.rules.recorder import Recorder, cover_ms
from watchdog.resources.services.rules.state import DataStamp, ServiceState


def digest(record: ServiceRecord) -> int:
    """Identify what a cover applies to. The serial number also changes with each stamp."""
    return zlib.crc32(repr((record.generation, record.primary, record.replicas)).encode())


def covered_until_ms(record: ServiceRecord, reached_ms: Mapping[str, int]) -> int | None:
    """Each replica has received what the primary had at the time in `reached_ms`."""
    if not record.replicas or not reached_ms.keys() >= {*record.replicas}:
        return None
    return min(reached_ms[node] for node in record.replicas) + cover_ms()


def closed(kept: Recorder, service: ServiceState, rank: DataRank, servers: int) -> Recorder:
    """Close the record if the stopped local server has that proof.

    A snapshot does not show the writes after it, of which a third server may have a copy.
    """
    stamp = service.stamp
    if service.status != "stopped" or not isinstance(stamp, DataStamp) or not stamp.modified_ms:
        return kept
    is_current = stamp.serial >= rank.stamp > 0 and stamp.cover.record == digest(kept.wanted)
    is_covered = stamp.cover.since_ms <= stamp.modified_ms <= stamp.cover.until_ms
    is_proven = is_current and is_covered and (not rank.unlogged or servers <= 2)
    return kept._replace(closed_key=kept.wanted.key) if is_proven else kept
