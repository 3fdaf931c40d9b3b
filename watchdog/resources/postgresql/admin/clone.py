"""Replaces the data with a base backup, for a rejoin and for `quorumdog postgresql clone`.

The copy is written to a staging directory on each volume: inside the data directory, `pg_wal` and
each tablespace. Renames then swap the old entries for the new ones. The volumes stay in place, so
they may be symlinks or mount points, and the node's keys and logs are never touched. A journal
lists the renames, so that the next run can finish an interrupted swap without the primary. The old
data stays in the staging directories until the server is consistent.
"""

import json
import os
import re
import shutil
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql.admin import durable, node_files, standby, volumes
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.owner import AdminError
from watchdog.resources.postgresql.admin.source import SourceServer
from watchdog.resources.postgresql.admin.volumes import Tablespace
from watchdog.resources.postgresql.rules import timelines

STAGE: Final = "pgsql_tmp.quorumdog"
"""Base backups of this server skip names with this prefix."""
NEW: Final = f"{STAGE}/new"
OLD: Final = f"{STAGE}/old"
FAILED: Final = f"{STAGE}/failed"
"""For an installed copy that never became consistent, while OLD has the data before it."""
JOURNAL: Final = f"{STAGE}/renames"
WRITES: Final = f"{STAGE}/writes"
"""The files to write after the renames."""
TABLESPACES: Final = f"{STAGE}/tablespaces"
"""Lists the tablespace directories that may have a staging directory."""
UNTOUCHED: Final = frozenset(
    (STAGE, "pg_wal", "PG_VERSION", "pg_stat_tmp", "lost+found", standby.SIGNAL)
)
INSTALLED: Final = f"{STAGE}/installed"
"""Exists while OLD has data that an operator's clone has replaced."""
SHARED: Final = (
    "the primary uses the same storage for {}; give this server its own directory with "
    "`quorumdog postgresql clone --tablespace-mapping`"
)
RENEW_S: Final = 30.0
"""How often the slot is replaced, so that a long copy does not fill the primary's disk."""
_progress: Final = re.compile(r"(\d+)/(\d+) kB \(\d+%\)")

CopyProgress = Callable[[int, int], None]
"""Gets the copied and the total bytes."""


class BaseBackup:
    """A copy of `source` for `instance`. All methods raise AdminError and OSError."""

    def __init__(
        self, instance: Installation, source: SourceServer, tablespaces: Iterable[Tablespace]
    ) -> None:
        """Check the layout and the free space, without changing anything."""
        self._instance, self._data, self._source = instance, instance.data, source
        self.tablespaces = list(tablespaces)
        self._shared: set[Path] = set()
        """The old tablespace directories that are also the primary's."""
        for name in _entries(self._data) - node_files.names(instance):
            if (self._data / name).is_symlink() or (self._data / name).is_mount():
                raise AdminError(
                    f"{self._data / name} is a link or a mount point, which a clone cannot "
                    "replace; make it an ordinary directory"
                )
        sizes = source.sizes()
        self.size = sum(sizes.values())
        """An estimate; 0 if the primary does not tell."""
        self._needs = [(self._data, sizes.get("", 0)), (self._data / "pg_wal", 0)]
        self._needs += [(one.directory, sizes.get(one.oid, 0)) for one in self.tablespaces]
        self._free = volumes.require_space(self._needs)

    @contextmanager
    def staged(self, on_progress: CopyProgress, max_rate_kib: int = 0) -> Iterator[None]:
        """Fetch the copy. It is discarded unless the `with` block calls `commit`."""
        try:
            self._make_stage()
            with self._finding_shared_storage():
                self._fetch(on_progress, max_rate_kib)
            self._relink_tablespaces()
            for lock in (self._data / NEW).glob(".s.PGSQL.*.lock"):
                lock.unlink()  # it prevents a start if the primary's pid is in use here
            for volume in _volumes(self._data):
                durable.sync_tree(volume / NEW)
                durable.sync(volume / STAGE)
            yield
        finally:
            discard_unfinished(self._data)

    def _make_stage(self) -> None:
        data = self._data
        durable.make_directory(data / STAGE)
        present = filter(Path.is_dir, volumes.links(data).values())
        listed = {*_tablespaces(data), *present, *(one.directory for one in self.tablespaces)}
        durable.write(data / TABLESPACES, json.dumps(sorted({str(x.resolve()) for x in listed})))
        for volume in _volumes(data):
            durable.make_directory(volume / STAGE)
        for one in self.tablespaces:
            probe = f"{STAGE}/{os.urandom(8).hex()}"
            (one.directory / probe).touch()
            is_shared = self._source.has_file(f"pg_tblspc/{one.oid}/{probe}")
            (one.directory / probe).unlink()
            if is_shared:
                raise AdminError(SHARED.format(one.directory))

    @contextmanager
    def _finding_shared_storage(self) -> Iterator[None]:
        """Mark the old tablespaces during the copy. A mark that arrives in it is the primary's too.

        The swap would delete the primary's tables there. Unlike the early test in `_make_stage`,
        this needs no privilege. The marks are empty directories, which PostgreSQL tolerates.
        """
        marks = [
            directory.resolve() / name / f"quorumdog-{os.urandom(8).hex()}"
            for directory in volumes.links(self._data).values()
            for name in volumes.contents(directory, self._instance)
        ]
        try:
            for mark in marks:
                mark.mkdir()
            yield
        finally:
            for mark in marks:
                durable.remove(mark)
        for mark in marks:
            for copied in list((self._data / NEW).glob(f"pg_tblspc/*/*/{mark.name}")):
                copied.rmdir()
                self._shared.add(mark.parents[1])
        if used := self._shared & {one.directory.resolve() for one in self.tablespaces}:
            raise AdminError(SHARED.format(min(used)))

    def _fetch(self, on_progress: CopyProgress, max_rate_kib: int) -> None:
        """Run `pg_basebackup`. Its slot ends with it, so another one overlaps it if possible."""
        overlaps, retained_at = self._source.has_spare_slot(), time.monotonic()
        if overlaps:
            self._source.retain_wal()

        def report(output: str) -> None:
            nonlocal retained_at
            for done_kib, total_kib in _progress.findall(output[-1000:])[-1:]:
                if overlaps and done_kib != total_kib and time.monotonic() > retained_at + RENEW_S:
                    self._source.retain_wal()
                    retained_at = time.monotonic()
                volumes.require_free(self._data, self._free, int(total_kib) << 10)
                on_progress(int(done_kib) << 10, int(total_kib) << 10)
            for directory, _ in self._needs:  # the amount of WAL is not known in advance
                if shutil.disk_usage(directory).free < volumes.RESERVE // 2:
                    raise AdminError(f"no space is left for the copy in {directory}; free some")

        args = ["-D", str(self._data / NEW), f"--waldir={self._data / 'pg_wal' / NEW}"]
        args += ["-X", "stream", "-c", "fast", "-P", "-w", "--no-sync"]
        args += [f"--max-rate={max_rate_kib}"] if max_rate_kib else []
        for one in self.tablespaces:
            paths = (str(path).replace("=", r"\=") for path in (one.origin, one.directory / NEW))
            args += ["-T", "=".join(paths)]
        login = self._source.login.base_backup
        self._source.transfer("pg_basebackup", *args, "-d", login, on_output=report)
        if not overlaps:
            self._source.retain_wal()

    def _relink_tablespaces(self) -> None:
        for oid, target in volumes.links(self._data / NEW).items():
            if target.match(NEW):
                link = self._data / NEW / "pg_tblspc" / oid
                link.unlink()
                link.symlink_to(target.parents[1])

    def add_wal(self, end: int) -> None:
        """Extend the staged WAL to the primary's position `end`."""
        directory = self._data / "pg_wal" / NEW
        last = max(directory.glob("[0-9A-F]" * 24))
        size = last.stat().st_size
        for number in range(timelines.segment_number(last.name, size), (end - 1) // size + 1):
            name = self._source.name_of(number, size)
            content = self._source.read_wal(min(end, (number + 1) * size), size)
            if content is None:
                raise AdminError(f"the primary has removed WAL segment {name}; raise wal_keep_mib")
            durable.write(directory / name, content.ljust(size, b"\0"))

    def commit(self, writes: Mapping[Path, str | None]) -> None:
        """Write the journal, after which any job installs the copy. The server must be stopped.

        `writes` are files to install with it, or directories for None.
        """
        data = self._data
        standby.block_starts(data)  # the entries must not change once they are listed
        foreign = {entry.name for entry in (data / NEW).iterdir() if node_files.is_node_file(entry)}
        skipped = node_files.names(self._instance) | foreign
        old = FAILED if _has_old_data(data) else OLD
        linked = {path.resolve() for path in volumes.links(data).values()} - self._shared
        renames = []
        for volume in _volumes(data):
            durable.make_directory(volume / old)
            if volume in (data, data / "pg_wal"):
                own = _entries(volume) - skipped
            else:
                own = volumes.contents(volume, self._instance) if volume in linked else set()
            new = _entries(volume / NEW) - skipped
            if taken := new & _entries(volume) - own:
                raise AdminError(f"{volume / min(taken)} belongs to another server; move it away")
            renames += [(volume / name, volume / old / name) for name in sorted(own)]
            renames += [(volume / NEW / name, volume / name) for name in sorted(new)]
        durable.write(data / WRITES, json.dumps(list(writes.items()), default=str))
        durable.write(data / JOURNAL, json.dumps(renames, default=str))


def _entries(directory: Path) -> set[str]:
    return {x.name for x in directory.iterdir()} - UNTOUCHED if directory.is_dir() else set()


def _tablespaces(data: Path) -> list[Path]:
    return list(map(Path, json.loads(durable.read(data / TABLESPACES) or "[]")))


def _volumes(data: Path) -> list[Path]:
    return [data, data / "pg_wal", *_tablespaces(data)]


def _has_old_data(data: Path) -> bool:
    return any(_entries(volume / OLD) for volume in _volumes(data))


def is_staged(data: Path) -> bool:
    return (data / JOURNAL).exists()


def install(data: Path, on_installed: Callable[[], None]) -> None:
    """Swap the staged base backup with the old data, skipping renames that an earlier run did."""
    for origin, target in json.loads(durable.read(data / JOURNAL)):
        if not os.path.lexists(data / target):
            durable.rename(data / origin, data / target)
    for name, content in json.loads(durable.read(data / WRITES) or "[]"):
        _write(Path(name), content)
    on_installed()
    (data / JOURNAL).unlink()
    durable.sync(data / STAGE)


def _write(path: Path, content: str | None) -> None:
    """Create a file or directory. Debian's client tools read postgresql.conf as any user."""
    if not path.parent.exists():
        _write(path.parent, None)
    inherited = path.parent.stat().st_mode
    if content is None:
        durable.make_directory(path, inherited & 0o755)
    elif "pgpass" in path.name or "PRIVATE KEY" in content:
        durable.write(path, content, 0o600)
    else:
        is_public = path.name in ("postgresql.conf", "start.conf") and not path.exists()
        durable.write(path, content, inherited & 0o644 if is_public else 0)


def discard_unfinished(data: Path) -> None:
    """Remove a copy that was not committed, but not the data that an earlier one has replaced."""
    if is_staged(data):
        return
    if not _has_old_data(data):
        remove_stage(data)
    for volume in _volumes(data):
        durable.remove(volume / NEW)
        durable.remove(volume / FAILED)


def remove_stage(data: Path) -> None:
    """Remove the staging directories, which hold an unfinished clone or the replaced data."""
    durable.remove(data / JOURNAL)
    for volume in reversed(_volumes(data)):
        durable.remove(volume / STAGE)
