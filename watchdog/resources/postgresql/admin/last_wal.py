"""Checks that the primary has all the WAL that a stopped standby will replay.

`pg_control` does not show how far a crashed standby has received, and streaming would overwrite the
evidence. Commits may be waiting for this standby, so each step has a short time limit.
"""

import re
from contextlib import suppress
from typing import Final

from watchdog.resources.postgresql import wal_files
from watchdog.resources.postgresql.admin.commands import AdminError, ExitStatusError
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.local_wal import LocalWal
from watchdog.resources.postgresql.admin.source import SourceServer
from watchdog.resources.postgresql.files import BACKUP_LABEL
from watchdog.resources.postgresql.rules.server import position_of, text_of

LIMIT_S: Final = 5.0
RECORD_HEADER_SIZE: Final = 24
_last_valid: Final = re.compile(r"error in WAL record at ([0-9A-F]+/[0-9A-F]+):")


def find(instance: Installation, wal: LocalWal) -> range | None:
    """Return the positions of the last valid WAL, within one segment; None if that is unknown.

    Records are followed from the last checkpoint, as in replay. So holes from a power loss end the
    range, and so do the records of an abandoned timeline that a recycled segment may still have.
    """
    # A backup may have WAL that its source has not flushed yet.
    if wal.control.was_primary or (instance.data / BACKUP_LABEL).exists():
        return None
    start = max(wal.control.checkpoint, wal.lineage[-1].begin)
    args = "-q", "-p", str(wal.directory), "-s", text_of(start), *wal.segments_from(start)
    try:
        instance.run("pg_waldump", *args, limit_s=LIMIT_S)
    except ExitStatusError as error:
        if (found := _last_valid.search(error.output)) and (last := position_of(found[1])) >= start:
            segment = last - last % wal.size
            return range(max(start, segment), min(last + RECORD_HEADER_SIZE, segment + wal.size))
    except AdminError:
        pass
    return None


def is_kept(wal: LocalWal, source: SourceServer, last: range | None) -> bool | None:
    """Return whether the primary has the same WAL in `last`; None if that cannot be checked.

    The timeline histories must show no divergence, and `last` must be older than `source`.
    """
    if last is None:
        return None
    if last.stop > source.position:
        return False
    ours = wal_files.read(wal.directory, wal.timeline, last.start, len(last), wal.size)
    with suppress(AdminError, OSError):
        if ours and (theirs := source.read_wal(last.stop, wal.size, LIMIT_S)):
            return ours == theirs[last.start % wal.size :]
    return None
