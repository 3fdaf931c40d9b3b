"""Finds the timeline of a standby's WAL from the file names in pg_wal.

No SQL function reports it once the WAL receiver has exited, and `IDENTIFY_SYSTEM` would need a
replication entry in pg_hba.conf.
"""

import re
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql.rules import timelines

_history_name: Final = re.compile(r"[0-9A-F]{8}")


def timeline_at(data: Path, position: int, segment_size: int, lowest: int) -> int:
    """Return the timeline of the WAL that ends at `position`. Raises OSError.

    `lowest` is the timeline in pg_control. A history file alone proves nothing: a standby also
    fetches those of timelines that it cannot follow.
    """
    directory = data / "pg_wal"
    segment = (position - 1) // segment_size
    for history in sorted(directory.glob("*.history"), reverse=True):
        timeline = int(history.stem, 16) if _history_name.fullmatch(history.stem) else 0
        name = timelines.segment_name(timeline, segment, segment_size)
        if timeline > lowest and (directory / name).exists():
            spans = timelines.lineage(timeline, history.read_bytes().decode(errors="replace"))
            if spans[-1].begin <= position:
                return timeline
    return lowest
