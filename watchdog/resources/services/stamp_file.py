"""Reads and writes the stamp in the data directory of a replicated service (`rules/evidence.py`).

The directory belongs to the server's account, so no link is followed, and no existing file is
written to. The name does not start with a dot, so that `rm *` and `cp *` treat it as data.
"""

import json
import os
import re
import zlib
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

from watchdog.plan.services import ServicePlan
from watchdog.resources.services import redis_config
from watchdog.resources.services.rules.payload import GENERATION_MAX
from watchdog.resources.services.rules.state import DataStamp, FileExtent, StampCover
from watchdog.system.slot_file import DISK

SIZE_MAX: Final = 1024
MANIFEST_SIZE_MAX: Final = 1 << 20
NEVER_SAVED_MS: Final = 1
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
        numbers, joined = (found["serial"], found["generation"]), found.get("joined", 0)
        extent = FileExtent(*found.get("extent", ()))
        cover = StampCover(*found.get("cover", ()))
        counts = *numbers, joined, *extent, *cover
        if all(type(x) is int and 0 <= x < GENERATION_MAX // 2 for x in counts):
            stamp = DataStamp(*numbers, is_source=found["is_source"] is True, extent=extent)
            stamp = stamp._replace(is_foreign=found.get("is_foreign") is True, cover=cover)
            return stamp._replace(joined=joined) if found["owner"] == owner else DataStamp()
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
        fields = {"owner": owner, **stamp._asdict()}
        del fields["modified_ms"]
        if not stamp.joined:
            del fields["joined"]
        print(json.dumps(fields), file=file, flush=True)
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
            with open_data_file(index) as file:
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


def last_modified(index: Path) -> tuple[int, int]:
    """Return a digest of the path, and when Redis last wrote to those files. Raises OSError."""
    paths = [index] if os.path.lexists(index) else []
    if index.suffix == ".manifest" and not paths:
        paths = [index.parent.parent / index.stem]
    elif index.suffix == ".manifest" and (log := last_log(index)):
        paths.append(log[0])
    times_ms = [NEVER_SAVED_MS]
    for path in paths:
        with open_data_file(path) as file:
            times_ms.append(os.fstat(file.fileno()).st_mtime_ns // 1_000_000)
    return zlib.crc32(os.fsencode(os.path.realpath(index))), max(times_ms)


def read_stopped(plan: ServicePlan, owner: str) -> DataStamp:
    """Return the stamp of a stopped Redis, found through its configuration. Raises OSError."""
    paths = redis_config.installation_of(plan)
    config = redis_config.read(paths.config, paths.user, plan.unit)
    directory, name = Path(config.get("dir", "")), config.get("dbfilename", "dump.rdb")
    stamp = read(directory / f"quorumdog-{Path(name).name}.stamp", owner)
    if config.get("appendonly", "").lower() == "yes":
        directory /= config.get("appenddirname", "appendonlydir")
        name = f"{config.get('appendfilename', 'appendonly.aof')}.manifest"
    files, modified_ms = last_modified(directory / name)
    return stamp._replace(modified_ms=modified_ms) if files == stamp.cover.files else stamp


def last_log(manifest: Path) -> tuple[Path, int] | None:
    """Return the file that Redis appends to, and its number. Raises OSError."""
    with open_data_file(manifest) as file:
        entries = LOG_ENTRY.findall(file.read(MANIFEST_SIZE_MAX) or b"")
    if not entries:
        return None
    name, number = entries[-1]
    return manifest.parent / os.fsdecode(name), int(number)


def _synced_size(path: Path) -> int:
    with open_data_file(path) as file:
        size = os.fstat(file.fileno()).st_size
        os.fdatasync(file.fileno())
    return size


def open_data_file(path: Path) -> BinaryIO:
    def opener(name: str, flags: int) -> int:
        return os.open(name, flags | os.O_NOFOLLOW | os.O_NONBLOCK)

    return open(path, "rb", opener=opener)
