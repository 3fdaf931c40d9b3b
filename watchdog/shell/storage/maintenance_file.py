"""The planned work of operators on disk, so that a restart of the machine keeps it.

Two slots are written in turn, as for the state, by a thread of its own. No decision waits for this
file: the other nodes know the orders too. So a fault is only a warning, and an unreadable file is
replaced by the next order. The file does not exist before the first order.
"""

import contextlib
import queue
import threading
from pathlib import Path
from typing import Final

from watchdog.core.messages import MaintenanceEntry
from watchdog.system import slot_format
from watchdog.system.slot_file import DISK, Disk, SlotFile
from watchdog.timing import clock
from watchdog.wire.maintenance import MaintenanceRecordError, pack_work, unpack_work

FILE_NAME: Final = "planned-work"
QUEUE_MAX: Final = 4
"""With a hanging disk only the newest orders wait."""


class MaintenanceFile:
    """The file in `directory`. Call `load` first. `save` never waits."""

    def __init__(self, directory: Path, cluster_id: bytes, node: str, disk: Disk = DISK) -> None:
        self._path = directory / FILE_NAME
        self._disk = disk
        self._file = SlotFile(self._open, cluster_id, node, disk)
        self._may_create = False
        self._queue: queue.Queue[tuple[MaintenanceEntry, ...] | None] = queue.Queue(QUEUE_MAX)
        self._worker: threading.Thread | None = None
        self.fault = ""
        """Why the last order could not be read or written; "" if it could."""

    def load(self) -> tuple[MaintenanceEntry, ...]:
        """The stored orders, with their present ages. Empty if there is no readable file."""
        try:
            payload, damage = self._file.read()
        except FileNotFoundError:
            return ()
        except OSError as error:
            self._failed(error)
            return ()
        finally:
            self._file.close()
        if payload is None:
            self.fault = damage and f"{self._path}: {damage}"
            return ()
        try:
            return unpack_work(payload, clock.wall_ms())
        except MaintenanceRecordError as error:
            self.fault = f"{self._path}: {error}"
            return ()

    def _failed(self, error: OSError) -> None:
        self.fault = f"{self._path}: {(error.strerror or str(error)).lower()}"

    def save(self, work: tuple[MaintenanceEntry, ...]) -> None:
        """Make the orders durable in a thread."""
        if self._worker is None:
            self._worker = threading.Thread(target=self._work, name="planned work", daemon=True)
            self._worker.start()
        while True:
            try:
                self._queue.put_nowait(work)
            except queue.Full:
                with contextlib.suppress(queue.Empty):
                    self._queue.get_nowait()
            else:
                return

    def stop(self, timeout_s: float) -> None:
        """Write the orders that wait, for at most `timeout_s` seconds."""
        if self._worker is not None:
            with contextlib.suppress(queue.Full):
                self._queue.put_nowait(None)
                self._worker.join(timeout_s)

    def _work(self) -> None:
        while (work := self._queue.get()) is not None:
            try:
                self.write(work)
            except OSError as error:
                self._failed(error)
            else:
                self.fault = ""

    def write(self, work: tuple[MaintenanceEntry, ...]) -> None:
        """Make the orders durable now. Raises OSError."""
        self._may_create = True
        self._file.write(pack_work(work, clock.wall_ms()))
        self._file.close()

    def _open(self) -> int:
        try:
            return self._disk.open(str(self._path), create=False)
        except FileNotFoundError:
            if not self._may_create:
                raise
        descriptor = self._disk.open(str(self._path), create=True)
        try:
            self._disk.allocate(descriptor, slot_format.FILE_SIZE)
            self._disk.sync_directory(str(self._path.parent))
        except OSError:
            self._disk.close(descriptor)
            raise
        return descriptor
