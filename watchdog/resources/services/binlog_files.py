"""Finds the files at which the GTIDs of a MariaDB server begin; see `gtid_reuse`.

SQL does not tell when a file of the binary log was created, but the file's first event does.
"""

import os
import struct
from collections import deque
from pathlib import Path
from typing import BinaryIO, Final

from watchdog.resources.services.stamp_file import open_data_file
from watchdog.system import bounded

FILES_MAX: Final = 64
"""Only this many of the newest files are read."""
MAGIC: Final = b"\xfebin"
HEADER: Final = struct.Struct("<IB4xI")
"""The time, type and size of an event. Encryption leaves only the size readable."""
START_ENCRYPTION: Final = 164
GTID_LIST_SIZE_MIN: Final = 39
"""The size of the event that lists the earlier GTIDs, if there is at least one."""


class BinlogFiles:
    def __init__(self) -> None:
        self._version: object = None
        self._origins: tuple[int, ...] = ()

    def origins(self, index: Path, data_dir: Path) -> tuple[int, ...]:
        """Return `LogStart.origins`. Blocks, but reads the files only if `index` has changed.

        Raises OSError.
        """
        with open_data_file(index) as file:
            stat = os.fstat(file.fileno())
            if (version := (stat.st_ino, stat.st_size, stat.st_ctime_ns)) != self._version:
                names = deque(filter(None, map(bytes.strip, bounded.lines(file))), FILES_MAX)
                self._origins = _last_origins([data_dir / os.fsdecode(name) for name in names])
                self._version = version
        return self._origins


def _last_origins(paths: list[Path]) -> tuple[int, ...]:
    found: list[int] = []
    for path in reversed(paths):
        try:
            created_s = _origin_of(path)
        except (FileNotFoundError, ValueError, struct.error):  # deleted, compressed or damaged
            break  # the first GTID may have been in this file
        if created_s:
            found.insert(0, created_s)
        elif found:
            break
    return tuple(found)


def _origin_of(path: Path) -> int:
    """Return when the file was created, or 0 if GTIDs precede it."""
    with open_data_file(path) as file:
        if file.read(len(MAGIC)) != MAGIC:
            raise ValueError(path)
        created_s, _, _ = _next_event(file)
        _, kind, size = _next_event(file)
        if kind == START_ENCRYPTION:
            _, _, size = _next_event(file)
    return created_s if size < GTID_LIST_SIZE_MIN else 0


def _next_event(file: BinaryIO) -> tuple[int, int, int]:
    time_s, kind, size = HEADER.unpack(file.read(HEADER.size))
    if size < HEADER.size:
        raise ValueError(size)
    file.seek(size - HEADER.size, os.SEEK_CUR)
    return time_s, kind, size
