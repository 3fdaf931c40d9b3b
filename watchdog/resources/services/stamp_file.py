"""Reads and writes the stamp in the data directory of a replicated service (`rules/evidence.py`).

The directory belongs to the server's account, so no link is followed, and no existing file is
written to. The name does not start with a dot, so that `rm *` and `cp *` treat it as data.
"""

import json
import os
from pathlib import Path
from typing import Final

from watchdog.resources.services.rules.payload import GENERATION_MAX
from watchdog.resources.services.rules.state import DataStamp
from watchdog.system.slot_file import DISK

SIZE_MAX: Final = 1024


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
        if all(type(x) is int and 0 <= x < GENERATION_MAX // 2 for x in numbers):
            stamp = DataStamp(*numbers, is_source=found["is_source"] is True)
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
        print(json.dumps({"owner": owner, **stamp._asdict()}), file=file, flush=True)
        os.fsync(file.fileno())
    new.replace(path)
    DISK.sync_directory(str(path.parent))
