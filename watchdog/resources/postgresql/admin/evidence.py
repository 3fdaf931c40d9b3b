"""Saves diverged WAL before a rejoin discards it: it may be the only copy of some commits."""

import shutil
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import diverged_wal
from watchdog.resources.postgresql.admin import durable
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.local_wal import LocalWal
from watchdog.resources.postgresql.admin.owner import AdminError
from watchdog.resources.postgresql.rules.server import text_of
from watchdog.resources.postgresql.rules.timelines import segment_number

SIZE_MAX: Final = 1 << 30
"""The size limit of the WAL saved for one divergence, which also uses at most half of the free
space."""
SETS_MAX: Final = 3
TEXT: Final = """\
This server's WAL (timeline {timeline}) diverged from the primary's at or after {lsn}.
The first {kept} of {total} segments are kept here. To list their commits:

    {waldump} --rmgr=Transaction --path={path} --timeline={timeline} --start={start}

quorumdog does not need these files, and keeps only the newest {sets} directories.
"""


def directory_for(instance: Installation, wal: LocalWal, position: int) -> Path:
    """Return where to save WAL that diverged at `position`; the same directory on every retry."""
    name = f"timeline-{wal.timeline}-from-{text_of(position).replace('/', '-')}"
    return diverged_wal.directory(instance.data) / name


def save(instance: Installation, wal: LocalWal, position: int) -> None:
    """Copy the diverged WAL from `position` on; only the oldest segments if space is short."""
    present = {segment_number(name, wal.size) for name in wal.segments}
    first = position // wal.size
    numbers = sorted(n for n in present if n >= first and wal.name_of(n) in wal.segments)
    total = len(numbers)
    while total and not wal.has_record_from(numbers[total - 1] * wal.size):
        total -= 1  # recycled for future use
    if not total:
        return
    instance.make_workspace()
    target = directory_for(instance, wal, position)
    durable.make_directory(target)
    older = [path for path in diverged_wal.saved(instance.data) if path != target]
    for path in older[::-1][SETS_MAX - 1 :]:
        durable.remove(path)
    kept = min(total, capacity(target, wal.size))
    if not kept:
        raise AdminError(f"no space to keep the diverged WAL; free some in {target.parent}")
    segments = [wal.directory / wal.name_of(number) for number in numbers[:kept]]
    for file in (*segments, *wal.directory.glob("*.history")):
        update_copy(file, target / file.name)
    text = TEXT.format(
        timeline=wal.timeline,
        lsn=text_of(position),
        kept=kept,
        total=total,
        waldump=instance.program("pg_waldump"),
        path=target,
        start=text_of(max(position, numbers[0] * wal.size, wal.lineage[-1].begin)),
        sets=SETS_MAX,
    )
    durable.write(target / diverged_wal.README, text)


def capacity(directory: Path, segment_size: int) -> int:
    """Return how many WAL segments may be saved in `directory`, including those already there."""
    used = sum(file.stat().st_size for file in directory.iterdir())
    return min(SIZE_MAX, (shutil.disk_usage(directory).free + used) // 2) // segment_size


def update_copy(file: Path, copy: Path) -> None:
    """Copy `file` to `copy` atomically, unless `copy` exists with the same modification time."""
    if not copy.exists() or copy.stat().st_mtime_ns != file.stat().st_mtime_ns:
        unfinished = copy.with_name("unfinished")
        durable.remove(unfinished)
        durable.copy(file, unfinished)
        durable.rename(unfinished, copy)
