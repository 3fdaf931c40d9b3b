"""An in-memory disk that loses unsynced data, tears writes and injects errors."""

import errno
import os
import stat
from collections.abc import Callable
from dataclasses import dataclass, field

from watchdog.core.events import Event, MessageReceived
from watchdog.system.slot_file import FileStat
from watchdog.system.slot_format import SECTOR_SIZE


@dataclass
class FakeDisk:
    """One directory with at most one file; implements `watchdog.system.slot_file.Disk`.

    `seen` is what a reader gets (the page cache), `durable` what survives a power cut. `fail_at`
    names the call (counted from 1) that fails with `failure`. If `failure` is 0, a write only takes
    half of its bytes.
    """

    seen: bytearray | None = None
    durable: bytearray | None = None
    fail_at: int = 0
    failure: int = errno.EIO
    calls: list[str] = field(default_factory=list)
    unsynced: list[tuple[int, bytes]] = field(default_factory=list)

    def open(self, path: str, *, create: bool) -> int:
        self._call("create" if create else "open")
        if create:
            self.seen, self.durable = bytearray(), bytearray()
        elif self.seen is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        return len(self.calls)

    def stat(self, descriptor: int) -> FileStat:
        self._call("stat")
        assert self.seen is not None
        return FileStat(stat.S_IFREG | 0o600, os.geteuid(), len(self.seen))

    def read(self, descriptor: int, size: int) -> bytes:
        self._call("read")
        assert self.seen is not None
        return bytes(self.seen[:size])

    def write(self, descriptor: int, data: bytes, offset: int) -> int:
        taken = len(data) // 2 if self._call("write") else len(data)
        assert self.seen is not None
        self.seen[offset : offset + taken] = data[:taken]
        self.unsynced.append((offset, data[:taken]))
        return taken

    def allocate(self, descriptor: int, size: int) -> None:
        self._call("allocate")
        for copy in (self.seen, self.durable):
            assert copy is not None
            copy.extend(bytes(size - len(copy)))

    def truncate(self, descriptor: int, size: int) -> None:
        self._call("truncate")
        for copy in (self.seen, self.durable):
            assert copy is not None
            del copy[size:]

    def sync(self, descriptor: int) -> None:
        """Make the data durable. A failed sync drops them, as Linux does."""
        try:
            self._call("sync")
        except OSError:
            self.unsynced.clear()
            raise
        assert self.seen is not None
        self.durable = bytearray(self.seen)
        self.unsynced.clear()

    def sync_directory(self, path: str) -> None:
        """Directory entries are always durable on this disk."""
        self._call("sync_directory")

    def close(self, descriptor: int) -> None:
        """Nothing to do."""
        self.calls.append("close")

    def sectors(self) -> list[tuple[int, bytes]]:
        """Sectors that were written but not synced.

        After a power cut any of them may be durable.
        """
        assert self.durable is not None
        found = []
        for offset, data in self.unsynced:
            for start in range(0, len(data), SECTOR_SIZE):
                sector = data[start : start + SECTOR_SIZE]
                if self.durable[offset + start : offset + start + len(sector)] != sector:
                    found.append((offset + start, sector))
        return found

    def after_power_cut(self, survivors: list[tuple[int, bytes]]) -> "FakeDisk":
        """Return the disk as it would be found after a power cut."""
        assert self.durable is not None
        left = bytearray(self.durable)
        for offset, sector in survivors:
            left[offset : offset + len(sector)] = sector
        return FakeDisk(seen=left, durable=bytearray(left))

    def _call(self, name: str) -> bool:
        """Count the call. True if it must be a short write."""
        self.calls.append(name)
        if len([call for call in self.calls if call != "close"]) != self.fail_at:
            return False
        if self.failure:
            raise OSError(self.failure, os.strerror(self.failure))
        return name == "write"


class FakeInbox:
    """An inbox that records its events."""

    def __init__(self) -> None:
        self.events: list[Event] = []

    def put_local(self, event: Event) -> None:
        self.events.append(event)

    def put_peer(self, event: MessageReceived) -> bool:
        self.events.append(event)
        return True

    def fill(self, read: Callable[[], None]) -> None:
        read()
