"""Keeps operator commands such as `pause` and `drain` on disk, so that they survive a reboot.

A thread writes them to a crash-safe file, which the first command creates. No decision waits for
the file, because the other nodes store the commands too. An error is therefore only a warning, and
the next command replaces an unreadable file.
"""

import contextlib
import queue
import threading
from functools import partial
from pathlib import Path
from typing import Final

from watchdog.core.maintenance import Entries
from watchdog.system import slot_format
from watchdog.system.slot_file import DISK, Disk, SlotFile
from watchdog.timing import clock
from watchdog.wire import record

FILE_NAME: Final = "operator-commands"
FILE_NAME_0_2: Final = "planned-work"
"""The file name in version 0.2.0; that file is read after an upgrade and kept for a downgrade."""
FORMATS: Final = {
    FILE_NAME_0_2: (record.pack_work, record.unpack_work),
    FILE_NAME: (record.pack_commands, record.unpack_commands),
}
QUEUE_MAX: Final = 4
"""Maximum number of queued writes. If the disk hangs, the oldest ones are dropped."""


class MaintenanceFile:
    """The file that stores operator commands such as `pause` and `drain`. Call `load` first."""

    def __init__(self, directory: Path, cluster_id: bytes, node: str, disk: Disk = DISK) -> None:
        self._directory = directory
        self._disk = disk
        self._files = {
            name: SlotFile(partial(self._open, name), cluster_id, node, disk) for name in FORMATS
        }
        self._may_create = False
        self._queue: queue.Queue[Entries | None] = queue.Queue(QUEUE_MAX)
        self._worker: threading.Thread | None = None
        self.error = ""
        """Why the last read or write failed; "" if it succeeded."""

    def load(self) -> Entries:
        """Return the commands from the current file and the 0.2.0 file, including duplicates."""
        entries: Entries = ()
        for name, (_, unpack) in FORMATS.items():
            try:
                payload, damage = self._files[name].read()
                if payload is not None:
                    entries += unpack(payload, clock.wall_ms())
                elif damage:
                    self.error = f"{self._directory / name}: {damage}"
            except FileNotFoundError:
                pass
            except (OSError, record.MaintenanceRecordError) as error:
                self.error = self._describe(name, error)
            finally:
                self._files[name].close()
        return entries

    def save(self, entries: Entries) -> None:
        if self._worker is None:
            self._worker = threading.Thread(target=self._run, name="commands", daemon=True)
            self._worker.start()
        while True:
            try:
                self._queue.put_nowait(entries)
            except queue.Full:
                with contextlib.suppress(queue.Empty):
                    self._queue.get_nowait()
            else:
                return

    def stop(self, timeout_s: float) -> None:
        if self._worker is not None:
            with contextlib.suppress(queue.Full):
                self._queue.put_nowait(None)
                self._worker.join(timeout_s)

    def _run(self) -> None:
        while (entries := self._queue.get()) is not None:
            self.write(entries)

    def write(self, entries: Entries) -> None:
        self._may_create, failure = True, ""
        for name, (pack, _) in reversed(FORMATS.items()):
            try:
                self._files[name].write(pack(entries, clock.wall_ms()))
            except OSError as error:
                failure = self._describe(name, error)
            self._files[name].close()
        self.error = failure

    def _describe(self, name: str, error: Exception) -> str:
        text = error.strerror if isinstance(error, OSError) else None
        return f"{self._directory / name}: {text.lower() if text else error}"

    def _open(self, name: str) -> int:
        path = str(self._directory / name)
        try:
            return self._disk.open(path, create=False)
        except FileNotFoundError:
            if not self._may_create:
                raise
        descriptor = self._disk.open(path, create=True)
        try:
            self._disk.allocate(descriptor, slot_format.FILE_SIZE)
            self._disk.sync_directory(str(self._directory))
        except OSError:
            self._disk.close(descriptor)
            raise
        return descriptor
