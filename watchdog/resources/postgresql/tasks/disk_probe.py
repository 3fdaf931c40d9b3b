"""Tests whether the file systems of the local server are all there, and complete writes.

A thread overwrites and syncs one block on each of them. That needs no transaction, so it also works
on a standby and on an idle primary. On a busy disk this write may wait for a long time, so any
other write that completes there counts as progress too.
"""

import asyncio
import errno
import os
import shutil
import threading
import time
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.conditions import postgresql as conditions
from watchdog.conditions import postgresql_advice
from watchdog.conditions.model import Report
from watchdog.observation import Unknown
from watchdog.resources.postgresql import files, linked_data, markers, postmaster, volumes
from watchdog.resources.postgresql.admin import durable
from watchdog.resources.postgresql.monitor import unreadable_problem
from watchdog.resources.postgresql.rules.server import HUNG_MS, DiskState
from watchdog.resources.postgresql.rules.space import Space, space_of
from watchdog.resources.postgresql.rules.task_channel import TaskChannel
from watchdog.resources.postgresql.rules.task_events import DiskMeasured
from watchdog.resources.postgresql.volumes import VolumeFault, as_seen_by
from watchdog.system import procfs

FILE: Final = volumes.PROBE
"""The file that the probe writes. Backups skip names with this prefix."""
BLOCK_SIZE: Final = 4096
TICK_MS: Final = 1000
INTERVAL_S: Final = 2.0
CONFIRM_S: Final = 0.5
"""A new fault must last this long. DROP TABLESPACE empties the directory before it unlinks it."""
SLOW_MS: Final = 1000
"""`status` warns if several syncs in a row take this long."""
SOURCE: Final = "disk"


class _Access(NamedTuple):
    """The file access that the probing thread is waiting for."""

    directory: Path
    began_s: float
    device: int = 0
    has_wal: bool = False


class DiskProbe:
    def __init__(self, data: str, channel: TaskChannel, hung_ms: int = HUNG_MS) -> None:
        self._hung_ms = hung_ms
        self._data = Path(data)
        self._channel = channel
        self._access: _Access | None = None
        self._took_ms: deque[int] = deque([0], maxlen=3)
        self._is_tested = False
        self._space = Space.LIMITED
        self._error = "", ""
        """The first file that the last probe could not write, and why."""
        self._warnings: list[Report] = []
        self._is_failing = False
        self._on_wal_device = {self._data / "pg_wal"}
        self._mark = (0, 0, 0), b""
        self._progress: object = None
        self._volumes: tuple[int | None, VolumeFault | Unknown | None] = None, None
        """The postmaster's pid at the last probe, and what its data lacked."""
        self._linked: tuple[int, str | None] = 0, None
        """The last postmaster whose tables were searched for links, and the first such link."""

    async def run(self) -> None:
        is_cancelled = threading.Event()

        def repeat() -> None:
            while not is_cancelled.is_set():
                self.probe()
                # Not `Event.wait`: on some builds of Python, its timeout follows the wall clock.
                time.sleep(INTERVAL_S)

        threading.Thread(target=repeat, daemon=True).start()
        try:
            while True:
                await asyncio.sleep(TICK_MS / 1000)
                self.tick()
        finally:
            is_cancelled.set()

    def tick(self) -> None:
        """Update the state of the disk, and report a problem if no write completes.

        The length of a stall is counted in calls of this method, not by the clock, so that a freeze
        of this process is not mistaken for a stalled disk.
        """
        access, before = self._access, self._progress
        self._progress = access and (
            access,
            procfs.completed_writes(access.device),
            access.has_wal and self._channel.findings.flushed,
        )
        is_stuck = access is not None and self._progress == before
        stalled_ms = self._channel.findings.disk.stalled_ms + TICK_MS if is_stuck else 0
        waited_ms = _ms_since(access.began_s) if access else 0
        sync_ms = max(waited_ms, *self._took_ms) + self._channel.findings.archive_sync_ms
        pid, fault = self._volumes
        self._channel.send(
            DiskMeasured(
                DiskState(
                    self._is_tested,
                    stalled_ms,
                    sync_ms,
                    is_complete=pid is None or fault is None,
                    has_lost_tables=bool(pid)
                    and isinstance(fault, VolumeFault)
                    and fault.affects_tables,
                    is_wal_stalled=bool(
                        is_stuck and access and access.directory in self._on_wal_device
                    ),
                    hung_ms=self._hung_ms,
                    space=self._space,
                )
            )
        )
        self._channel.publish(linked_data.KEY, self._linked[1])
        problems, advice, (path, error) = [], [], self._error
        if access and self._channel.findings.disk.is_stalled:
            problems = [conditions.DISK_HUNG.report(path=str(access.directory))]
        elif path and self._is_failing:
            problems = [conditions.DISK_FAILING.report(path=path, error=error)]
        elif isinstance(fault, Unknown):
            problems = [unreadable_problem(fault)]
        elif fault is not None:
            problems = [fault.problem]
        elif path:
            advice = [postgresql_advice.DISK_UNTESTED.report(path=path, error=error)]
        elif min(self._took_ms.copy()) >= SLOW_MS or waited_ms >= HUNG_MS:
            advice = [postgresql_advice.DISK_SLOW.report(seconds=SLOW_MS // 1000)]
        self._channel.set_problems(SOURCE, problems)
        self._channel.set_advice(SOURCE, advice if problems else advice or self._warnings)

    def probe(self) -> None:
        """Write to each file system of a running server. This blocks while one of them hangs."""
        self._access = _Access(self._data, time.monotonic())
        server, errors, took_ms = None, [], [0]
        with suppress(OSError):  # reported as `data_unreadable`
            server = postmaster.find(self._data)
            self._warnings = self._inspect_volumes(server.pid if server else None)
        space: dict[Path, Space] = {}
        if server is not None:
            tested: set[int] = set()
            wal = self._data / "pg_wal"
            for directory in (self._data, wal, *_tablespaces(self._data)):
                try:
                    took_ms.append(self._test(server.pid, directory, wal, tested, space))
                except OSError as error:
                    errors.append((str(directory / FILE), error.strerror or ""))
                    is_failing = error.errno in (errno.EROFS, errno.EIO)
                    if len(errors) == 1:
                        self._is_failing = is_failing
                    if is_failing and directory in (self._data, wal):
                        space[directory] = Space.FULL
        self._space = min(space.values(), default=Space.LIMITED)
        self._took_ms.append(max(took_ms))
        self._is_tested = server is not None and not errors
        self._error = errors[0] if errors and server and procfs.exe(server.pid) else ("", "")
        self._access = None
        if server is not None and not self._channel.view.is_unprepared:
            with suppress(OSError):  # the next probe tries again
                self._inspect_links(server.pid)

    def _inspect_links(self, pid: int) -> None:
        searched, own = self._linked
        if pid != searched or (own and not (self._data / own).is_symlink()):
            self._linked = pid, next(linked_data.linked_tables(self._data), None)
        table = self._channel.view.peers.get(self._channel.view.primary or "", {}).get(
            linked_data.KEY
        )
        if isinstance(table, str) and (self._data / markers.STANDBY_SIGNAL).exists():
            linked_data.note_linked_table(self._data, pid, table)

    def _inspect_volumes(self, pid: int | None) -> list[Report]:
        """Look for missing volumes. Return why they could not be marked. Raises OSError."""
        if self._channel.view.is_unprepared or (pid is None and files.is_blocked(self._data)):
            self._volumes = None, None
            return []
        last_pid, last_fault = self._volumes
        fault = volumes.fault_of(self._data, pid)
        if fault is not None and last_fault is None:
            time.sleep(CONFIRM_S)
            fault = volumes.fault_of(self._data, pid)
        if pid and not procfs.exe(pid):  # its view of the mounts has gone with it
            return []
        self._volumes = pid, fault
        try:
            if pid:
                volumes.update_marks(self._data, pid, is_new_start=pid != last_pid)
        except (OSError, ValueError) as error:
            return [postgresql_advice.VOLUMES_UNMARKED.report(error=str(error))]
        return []

    def _wal_mark(self, pid: int) -> bytes:
        found = self._channel.findings
        replayed_by, replayed = found.replayed
        basis = pid, found.flushed, replayed if replayed_by == pid else 0
        if basis != self._mark[0] or not self._channel.view.is_steady:
            self._mark = basis, volumes.next_wal_mark(self._data, *basis)
        return self._mark[1]

    def _test(
        self, pid: int, directory: Path, wal: Path, tested: set[int], space: dict[Path, Space]
    ) -> int:
        """Write to `directory` unless its device is in `tested`. Return the duration in ms."""
        if directory == wal and tested and self._data in self._on_wal_device:
            return 0
        self._access = _Access(wal, time.monotonic())
        wal_path = as_seen_by(pid, wal)
        wal_device = wal_path.stat().st_dev
        self._access = _Access(directory, time.monotonic())
        path = wal_path if directory == wal else as_seen_by(pid, directory)
        status = path.stat()
        if status.st_dev == wal_device:
            self._on_wal_device.add(directory)
        else:
            self._on_wal_device.discard(directory)
        if status.st_dev in tested:
            return 0
        tested.add(status.st_dev)
        access = _Access(directory, time.monotonic(), status.st_dev, status.st_dev == wal_device)
        self._access = access
        if directory in (self._data, wal):
            usage = shutil.disk_usage(path)
            space[directory] = space_of(usage.free, usage.total)
        is_home = directory == self._data
        mark = self._wal_mark(pid) if is_home else b""
        file = _open(path / FILE)
        try:
            if not os.fstat(file).st_size:  # a backup tool with group access must read it
                os.fchmod(file, status.st_mode & 0o640)
            # Some file systems skip an unchanged block.
            os.write(file, mark + os.urandom(BLOCK_SIZE - len(mark)))
            os.fdatasync(file)
        finally:
            os.close(file)
            if directory not in (self._data, wal):  # a dropped tablespace must leave nothing behind
                (path / FILE).unlink()
        return _ms_since(access.began_s)


def _open(probe: Path) -> int:
    if volumes.is_left_by_root(probe):
        probe.unlink()
    try:
        return os.open(probe, os.O_WRONLY | os.O_NOFOLLOW)
    except FileNotFoundError:
        durable.touch(probe)
        return os.open(probe, os.O_WRONLY | os.O_NOFOLLOW)


def _tablespaces(data: Path) -> list[Path]:
    with suppress(OSError):
        return sorted((data / "pg_tblspc").iterdir())
    return []


def _ms_since(began_s: float) -> int:
    return int((time.monotonic() - began_s) * 1000)
