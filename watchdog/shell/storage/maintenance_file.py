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
from watchdog.shell.storage.disk import Disk
from watchdog.shell.storage.state_file import RealDisk
from watchdog.system import slot_format
from watchdog.timing import clock
from watchdog.wire.maintenance import MaintenanceRecordError, pack_work, unpack_work

FILE_NAME: Final = "planned-work"
QUEUE_MAX: Final = 4
"""With a hanging disk only the newest orders wait."""


class MaintenanceFile:
    """The file in `directory`. Call `load` first. `save` never waits."""

    def __init__(
        self, directory: Path, cluster_id: bytes, node: str, disk: Disk | None = None
    ) -> None:
        self._path = directory / FILE_NAME
        self._owner = cluster_id, node
        self._disk = RealDisk(directory) if disk is None else disk
        self._seq, self._slot, self._heals = 1, 0, True
        self._queue: queue.Queue[tuple[MaintenanceEntry, ...] | None] = queue.Queue(QUEUE_MAX)
        self._worker: threading.Thread | None = None
        self.fault = ""
        """Why the last order could not be read or written; "" if it could."""

    def load(self) -> tuple[MaintenanceEntry, ...]:
        """The stored orders, with their present ages. Empty if there is no readable file."""
        try:
            descriptor = self._disk.open(FILE_NAME, create=False)
            try:
                raw = self._disk.read(descriptor, slot_format.FILE_SIZE + 1)
            finally:
                self._disk.close(descriptor)
        except FileNotFoundError:
            return ()
        except OSError as error:
            self._failed(error)
            return ()
        found = slot_format.choose(raw, *self._owner)
        self._seq, self._slot = found.seq + 1, found.next_slot
        self._heals = found.fault is not None
        if found.payload is None:
            if found.fault is not slot_format.SlotDamage.BLANK:
                self.fault = f"{self._path}: {found.detail}"
            return ()
        try:
            return unpack_work(found.payload, clock.wall_ms())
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
        descriptor = self._opened()
        try:
            payload = pack_work(work, clock.wall_ms())
            self._write(descriptor, payload)
            if self._heals:
                self._disk.cut(descriptor, slot_format.FILE_SIZE)
                self._write(descriptor, payload)
                self._heals = False
        finally:
            self._disk.close(descriptor)

    def _opened(self) -> int:
        try:
            return self._disk.open(FILE_NAME, create=False)
        except FileNotFoundError:
            descriptor = self._disk.open(FILE_NAME, create=True)
        self._disk.allocate(descriptor, slot_format.FILE_SIZE)
        self._disk.sync_directory()
        return descriptor

    def _write(self, descriptor: int, payload: bytes) -> None:
        """Write the next slot. After an error the same slot is written again."""
        data = slot_format.encode(self._seq, payload, *self._owner)
        if self._disk.write(descriptor, data, slot_format.offset(self._slot)) != len(data):
            raise OSError("the disk took only a part")
        self._disk.sync(descriptor)
        self._seq, self._slot = self._seq + 1, 1 - self._slot
