"""Finds the timeline of a standby's WAL from the file names in pg_wal.

No SQL function reports it once the WAL receiver has exited, and `IDENTIFY_SYSTEM` would need a
replication entry in pg_hba.conf.
"""

import re
from pathlib import Path
from typing import Final

from watchdog.keeper.rules.server import position_of

_history_name: Final = re.compile(r"[0-9A-F]{8}")
_switch_point: Final = re.compile(rb"^\s*\d+\s+([0-9A-F]+/[0-9A-F]+)", re.MULTILINE)


def timeline_at(data: Path, position: int, segment_size: int, lowest: int) -> int:
    """Return the timeline of the WAL that ends at `position`. Raises OSError.

    `lowest` is the timeline in pg_control. A history file alone proves nothing: a standby also
    fetches those of timelines that it cannot follow.
    """
    directory = data / "pg_wal"
    high, low = divmod(position - 1, 1 << 32)
    for history in sorted(directory.glob("*.history"), reverse=True):
        if not _history_name.fullmatch(history.stem) or int(history.stem, 16) <= lowest:
            continue
        if (directory / f"{history.stem}{high:08X}{low // segment_size:08X}").exists():
            points = _switch_point.findall(history.read_bytes())
            if points and position_of(points[-1].decode()) <= position:
                return int(history.stem, 16)
    return lowest
