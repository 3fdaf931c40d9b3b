"""The crash-safe files of the node process. Threads write them, so that no lease waits for a disk.

`Storage` reads and writes this node's election state file, which holds two alternately written
copies. If the file is damaged, the state counts as lost and the file is repaired. A file that
belongs to another user or cluster is rejected (docs/internals/election.md, "Persistent state").

`MaintenanceFile` keeps operator commands such as `pause` and `drain` on disk, so that they survive
a reboot. A thread writes them to a crash-safe file, which the first command creates. No decision
waits for the file, because the other nodes store the commands too. An error is therefore only a
warning, and the next command replaces an unreadable file.
"""

import asyncio
import contextlib
import errno
import os
import queue
import stat
import threading
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from watchdog.core.effects import HardState
from watchdog.core.events import Saved, SaveFailed
from watchdog.core.maintenance import Entries
from watchdog.shell.inbox import Inbox
from watchdog.system import slot_format
from watchdog.system.slot_file import DISK, Disk, FileStat, SlotFile
from watchdog.timing import clock
from watchdog.wire import record
from watchdog.wire.record import RecordError, pack_record, unpack_record

FILE_NAME: Final = "state"
QUEUE_MAX: Final = 16
"""Size of the write queue. Only one write is ever in flight, so a full queue indicates a bug."""


class StateFileError(Exception):
    """The state file is unusable. The message gives the path, the cause and the remedy."""


@dataclass(frozen=True, slots=True)
class LoadedState:
    """The result of loading the state file.

    `amnesiac` means that durable state may have been lost, so `record` is only a lower bound.
    `note` is a message for the log.
    """

    record: HardState | None
    amnesiac: bool
    note: str
    is_damaged: bool = False
    """Whether the file was corrupt, in which case an operator should check the disk."""


class Storage:
    """The election state file in `directory`. Call `load` first. `save` never blocks."""

    def __init__(
        self,
        directory: Path,
        cluster_id: bytes,
        node: str,
        inbox: Inbox,
        disk: Disk = DISK,
    ) -> None:
        self._path = directory / FILE_NAME
        self._inbox = inbox
        self._disk = disk
        self._file = SlotFile(self._open, cluster_id, node, disk)
        self._is_loaded = False
        self._queue: queue.Queue[tuple[int, HardState] | None] = queue.Queue(QUEUE_MAX)
        self._worker: threading.Thread | None = None

    # -- loading: before the event loop does anything else --------------------------------------

    def load(self) -> LoadedState:
        """Read the election state file, creating it if it is missing. Raises StateFileError."""
        try:
            loaded = self._file.load()
            self._preallocate(self._file.descriptor())
        except OSError as error:
            self._file.close()
            raise StateFileError(self._describe_open_error(error)) from error
        if loaded.fault is slot_format.SlotDamage.FOREIGN:
            raise StateFileError(
                f"{self._path} is not this node's: {loaded.detail}; if this machine is a clone "
                f"or now belongs here permanently, start with an empty data_dir (the node then "
                f"recovers from its peers), else correct [cluster] name, data_dir or --node"
            )
        record = self._unpack(loaded.payload)
        self._is_loaded = True
        return self._classify(loaded, record)

    def _classify(self, loaded: slot_format.SlotContents, record: HardState | None) -> LoadedState:
        match loaded.fault:
            case slot_format.SlotDamage.BLANK:
                note = f"{self._path} is blank: this node recovers its state from its peers"
                return LoadedState(None, amnesiac=True, note=note)
            case None if record is not None:
                return LoadedState(record, amnesiac=False, note="")
            case _:
                note = f"{self._path} is damaged ({loaded.detail}): recovering from the peers"
                return LoadedState(record, amnesiac=True, note=note, is_damaged=True)

    def _open(self) -> int:
        try:
            descriptor = self._disk.open(str(self._path), create=False)
        except FileNotFoundError:
            descriptor = self._disk.open(str(self._path), create=True)
        try:
            self._check(self._disk.stat(descriptor))
        except (OSError, StateFileError):
            with contextlib.suppress(OSError):
                self._disk.close(descriptor)
            raise
        return descriptor

    def _preallocate(self, descriptor: int) -> None:
        """Preallocate the file, so that a later save cannot fail on a full disk."""
        if self._disk.stat(descriptor).size >= slot_format.FILE_SIZE:
            return
        self._disk.allocate(descriptor, slot_format.FILE_SIZE)
        self._disk.sync(descriptor)
        self._disk.sync_directory(str(self._path.parent))

    def _check(self, info: FileStat) -> None:
        if not stat.S_ISREG(info.mode):
            raise StateFileError(f"{self._path} is {kind_of(info.mode)}, not a file: move it away")
        if info.uid != os.geteuid():
            raise StateFileError(
                f"{self._path} belongs to uid {info.uid}, but this node runs as uid "
                f"{os.geteuid()}: chown {os.geteuid()} {self._path}"
            )
        if info.mode & 0o077:
            mode = stat.S_IMODE(info.mode)
            raise StateFileError(
                f"{self._path} has mode {mode:04o}, so others could change it: "
                f"chmod 600 {self._path}"
            )

    def _describe_open_error(self, error: OSError) -> str:
        where = f"{self._path}: {(error.strerror or str(error)).lower()}"
        match error.errno:
            case errno.ELOOP:
                return f"{self._path} is a symbolic link: put the file itself there"
            case errno.EISDIR:
                return f"{self._path} is a directory, not a file: move it away"
            case errno.ENXIO:
                return f"{self._path} is a socket or a device, not a file: move it away"
            case errno.ENOENT | errno.ENOTDIR:
                return f"{where}; create the directory, or correct [cluster] data_dir"
            case errno.EACCES | errno.EPERM:
                return f"{where}; it must belong to the user of this node (uid {os.geteuid()})"
            case errno.EROFS:
                return f"{where}; the node must be able to write here: remount, or set data_dir"
            case errno.ENOSPC | errno.EDQUOT:
                return f"{where}; the file needs {slot_format.FILE_SIZE} bytes: free some space"
            case _:
                return f"{where}; check the disk (dmesg), or move data_dir to another one"

    def _unpack(self, payload: bytes | None) -> HardState | None:
        if payload is None:
            return None
        try:
            return unpack_record(payload)
        except RecordError as error:
            raise StateFileError(
                f"{self._path} cannot be read by this version: {error}; install the version that "
                f"wrote it, or move the file away (the node then recovers from its peers)"
            ) from error

    # -- saving: one thread, in order ------------------------------------------------------------

    def save(self, ticket: int, record: HardState) -> None:
        """Queue `record` for writing; a Saved or SaveFailed event with ID `ticket` follows."""
        if self._worker is None:
            loop = asyncio.get_running_loop()
            worker = threading.Thread(target=self._work, args=(loop,), name="storage", daemon=True)
            try:
                worker.start()
            except RuntimeError as error:  # at a task or memory limit
                loop.call_soon(self._inbox.put_local, SaveFailed(ticket, f"{self._path}: {error}"))
                return
            self._worker = worker
        self._queue.put_nowait((ticket, record))

    def stop(self, timeout_s: float) -> None:
        if self._worker is not None:
            self._queue.put_nowait(None)
            self._worker.join(timeout_s)

    def _work(self, loop: asyncio.AbstractEventLoop) -> None:
        while (job := self._queue.get()) is not None:
            event = self._write_and_report(*job)
            # The loop may have been closed while this thread waited for a slow disk.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(self._inbox.put_local, event)

    def _write_and_report(self, ticket: int, record: HardState) -> Saved | SaveFailed:
        try:
            self.write(record)
        except StateFileError as error:
            return SaveFailed(ticket, str(error))
        except OSError as error:
            return SaveFailed(ticket, f"{self._path}: {(error.strerror or str(error)).lower()}")
        return Saved(ticket)

    def write(self, record: HardState) -> None:
        """Write `record` and sync it. If this raises, the record may not be durable."""
        assert self._is_loaded, "load comes first"
        self._file.write(pack_record(record))


def kind_of(mode: int) -> str:
    kinds = {
        stat.S_IFDIR: "a directory",
        stat.S_IFIFO: "a fifo",
        stat.S_IFSOCK: "a socket",
        stat.S_IFREG: "a file",
    }
    return kinds.get(stat.S_IFMT(mode), "a device")


COMMANDS_FILE_NAME: Final = "operator-commands"
FILE_NAME_0_2: Final = "planned-work"
"""The file name in version 0.2.0; that file is read after an upgrade and kept for a downgrade."""
FORMATS: Final = {
    FILE_NAME_0_2: (record.pack_work, record.unpack_work),
    COMMANDS_FILE_NAME: (record.pack_commands, record.unpack_commands),
}
COMMANDS_QUEUE_MAX: Final = 4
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
        self._queue: queue.Queue[Entries | None] = queue.Queue(COMMANDS_QUEUE_MAX)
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
            worker = threading.Thread(target=self._run, name="commands", daemon=True)
            try:
                worker.start()
            except RuntimeError as error:  # a task or memory limit must not crash the node
                self.error = self._describe(COMMANDS_FILE_NAME, error)
                return
            self._worker = worker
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
