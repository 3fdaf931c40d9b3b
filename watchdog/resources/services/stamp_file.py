"""Reads and writes the stamp in the data directory of a replicated service (`rules/evidence.py`).

The directory belongs to the server's account, so no link is followed, and no existing file is
written to. The name does not start with a dot, so that `rm *` and `cp *` treat it as data.
"""

import json
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

from watchdog.resources.services.rules.payload import GENERATION_MAX
from watchdog.resources.services.rules.state import DataStamp, FileExtent
from watchdog.system.slot_file import DISK

SIZE_MAX: Final = 1024
MANIFEST_SIZE_MAX: Final = 1 << 20
LOG_ENTRY: Final = re.compile(rb'^file "?([^/\0\n]+?)"? seq (\d{1,18}) type i\b', re.MULTILINE)
SNAPSHOT_TIME: Final = re.compile(rb"\xfa\x05ctime\xc2(.{4})", re.DOTALL)


def read(path: Path, owner: str) -> DataStamp:
    """Return the stamp; a blank one if it is absent or not that of `owner`. Raises OSError."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except FileNotFoundError:
        path.parent.stat()  # the server runs, so its directory can only be out of sight
        return DataStamp()
    try:
        found = json.loads(os.read(descriptor, SIZE_MAX))
        numbers = found["serial"], found["generation"]
        extent = FileExtent(*found.get("extent", ()))
        if all(type(x) is int and 0 <= x < GENERATION_MAX // 2 for x in (*numbers, *extent)):
            stamp = DataStamp(*numbers, is_source=found["is_source"] is True, extent=extent)
            stamp = stamp._replace(is_foreign=found.get("is_foreign") is True)
            return stamp if found["owner"] == owner else DataStamp()
    except (ValueError, TypeError, KeyError, RecursionError):
        pass
    finally:
        os.close(descriptor)
    raise OSError(f"{path} is damaged; remove it")


def write(path: Path, owner: str, stamp: DataStamp) -> None:
    """Replace the stamp atomically and durably. Raises OSError."""
    new = path.with_suffix(".new")
    new.unlink(missing_ok=True)
    with new.open("x") as file:
        os.fchmod(file.fileno(), 0o644)  # for backups by the server's account
        directory = path.parent.stat()
        with suppress(OSError):  # an agent may overwrite all files when it copies the data
            os.fchown(file.fileno(), directory.st_uid, directory.st_gid)
        print(json.dumps({"owner": owner, **stamp._asdict()}), file=file, flush=True)
        os.fsync(file.fileno())
    new.replace(path)
    DISK.sync_directory(str(path.parent))


def extent_of(index: Path) -> FileExtent:
    """Measure the files of Redis, given its manifest or its snapshot. Raises OSError.

    The log is synced, so that a power failure cannot shorten it to less than the result. Before
    version 7 there is no manifest, and a single log in the data directory. That one has no extent,
    because a rewrite shrinks it without giving it a new number.
    """
    try:
        if index.suffix != ".manifest":
            with _open(index) as file:
                found = SNAPSHOT_TIME.search(file.read(SIZE_MAX) or b"")
                return FileExtent(snapshot_s=int.from_bytes(found[1], "little") if found else 0)
        if not os.path.lexists(index):
            _synced_size(index.parent.parent / index.stem)
            return FileExtent()
        if not (log := last_log(index)):
            return FileExtent()
        path, number = log
        return FileExtent(number, _synced_size(path))
    except FileNotFoundError:
        return FileExtent()


def last_log(manifest: Path) -> tuple[Path, int] | None:
    """Return the file that Redis appends to, and its number. Raises OSError."""
    with _open(manifest) as file:
        entries = LOG_ENTRY.findall(file.read(MANIFEST_SIZE_MAX) or b"")
    if not entries:
        return None
    name, number = entries[-1]
    return manifest.parent / os.fsdecode(name), int(number)


def _synced_size(path: Path) -> int:
    with _open(path) as file:
        size = os.fstat(file.fileno()).st_size
        os.fdatasync(file.fileno())
    return size


def _open(path: Path) -> BinaryIO:
    def opener(name: str, flags: int) -> int:
        return os.open(name, flags | os.O_NOFOLLOW | os.O_NONBLOCK)

    return open(path, "rb", opener=opener)
