"""Reads and writes a crash-safe file that alternates between two copies (slots) of a record.

A record is durable only after fdatasync has succeeded. The slot with the newest durable record is
never overwritten: a failed write is retried on the same slot. After an I/O error, the kernel may
drop the data and still report success for the next sync. The file is therefore reopened if
possible, and the next record is written to both slots. A blank or damaged file is repaired by
writing both slots too.
"""

import contextlib
import errno
import os
from collections.abc import Callable
from typing import Final, NamedTuple

from watchdog.system import slot_format
from watchdog.system.slot_format import FILE_SIZE, SlotContents, SlotDamage


class FileStat(NamedTuple):
    mode: int
    uid: int
    size: int


class Disk:
    """The system calls for the crash-safe state files. Tests substitute a fake to inject errors."""

    def open(self, path: str, *, create: bool) -> int:
        """Open a file for reading and writing, without following a link or blocking on a FIFO."""
        flags = os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC | os.O_NOCTTY
        return os.open(path, flags | (os.O_CREAT | os.O_EXCL if create else 0), 0o600)

    def stat(self, descriptor: int) -> FileStat:
        status = os.fstat(descriptor)
        return FileStat(status.st_mode, status.st_uid, status.st_size)

    def read(self, descriptor: int, size: int) -> bytes:
        """Return the first `size` bytes of the file, or fewer if the file is shorter."""
        data = b""
        while len(data) < size and (part := os.pread(descriptor, size - len(data), len(data))):
            data += part
        return data

    def write(self, descriptor: int, data: bytes, offset: int) -> int:
        return os.pwrite(descriptor, data, offset)

    def allocate(self, descriptor: int, size: int) -> None:
        """Reserve the blocks of the file, so that no later write finds the disk full."""
        os.posix_fallocate(descriptor, 0, size)

    def truncate(self, descriptor: int, size: int) -> None:
        os.ftruncate(descriptor, size)

    def sync(self, descriptor: int) -> None:
        os.fdatasync(descriptor)

    def sync_directory(self, path: str) -> None:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def close(self, descriptor: int) -> None:
        os.close(descriptor)


DISK: Final = Disk()


class SlotFile:
    """A crash-safe file that alternates between two copies of a record.

    Read it first, then write from one thread at a time. `source` is a function that opens the file,
    or an inherited descriptor that cannot be reopened. All methods but `close` may raise OSError.
    """

    def __init__(
        self, source: Callable[[], int] | int, cluster_id: bytes, node: str, disk: Disk = DISK
    ) -> None:
        self._open = None if isinstance(source, int) else source
        self._fd = source if isinstance(source, int) else -1
        self._owner, self._disk = (cluster_id, node), disk
        self._seq = self._slot = 0
        self._needs_repair = True

    def descriptor(self) -> int:
        if self._fd < 0 and self._open:
            self._fd = self._open()
        return self._fd

    def load(self) -> SlotContents:
        """Read the newest record, and report any damage to the file.

        Call this before fallocate, which would hide that the file was truncated.
        """
        raw = self._disk.read(self.descriptor(), FILE_SIZE + 1)
        contents = slot_format.choose(raw, *self._owner)
        self._seq, self._slot = contents.seq, contents.next_slot
        self._needs_repair = contents.fault is not None
        return contents

    def read(self) -> tuple[bytes | None, str]:
        """Return the newest record or None, and a warning if the file is damaged or not our own."""
        contents = self.load()
        return contents.payload, "" if contents.fault is SlotDamage.BLANK else contents.detail

    def write(self, payload: bytes) -> None:
        """Store `payload` as the newest record, and return when it is durable."""
        # Assume failure until the end, so that any error makes the next write repair both slots.
        repair, self._needs_repair = self._needs_repair, True
        try:
            self._write_slot(payload)
            if repair:
                self._disk.truncate(self._fd, FILE_SIZE)
                self._write_slot(payload)
        except OSError:
            self.close()
            raise
        self._needs_repair = False

    def _write_slot(self, payload: bytes) -> None:
        data = slot_format.encode(self._seq + 1, payload, *self._owner)
        written = self._disk.write(self.descriptor(), data, slot_format.offset(self._slot))
        if written != len(data):
            raise OSError(errno.EIO, f"only {written} of {len(data)} bytes were written")
        self._disk.sync(self._fd)
        self._seq, self._slot = self._seq + 1, 1 - self._slot

    def close(self) -> None:
        """Close the file until its next use. An inherited descriptor stays open."""
        if self._fd >= 0 and self._open:
            descriptor, self._fd = self._fd, -1
            with contextlib.suppress(OSError):  # Linux releases the descriptor even then
                self._disk.close(descriptor)
