"""The run record: a file by which the next guardian recognizes the orphans of a dead one.

No process is killed because of its pid or path alone. The record's file name is derived from the
data directory, and its reader holds that directory's lock. The record is ignored while its writer
is alive. Only processes that inherited the record's random tag (`mark`) are killed.
"""

import contextlib
import os
from typing import Final, NamedTuple

from watchdog.guardian.programs import marks, processes
from watchdog.guardian.storage.directories import tag_of

LEGACY: Final = "sentinel"
"""Name of the file in which release 0.1.0 records its backup process and its process tag."""
SIZE_MAX: Final = 4096


class RunRecord(NamedTuple):
    """Identifies a guardian, its backup process (0: none) and the tag its descendants inherit."""

    mark: int
    guardian: int
    guardian_start: int
    sentinel: int
    sentinel_start: int


def file_of(run_dir: str, data_dir: str) -> str:
    return os.path.join(run_dir, f"guardian.{tag_of(data_dir)}")


def write(run_dir: str, data_dir: str, mark: int, sentinel: int) -> None:
    """Store our pid, our descendants' tag `mark` and the pid `sentinel` (or 0). Raises OSError."""
    numbers = [mark]
    for pid in (os.getpid(), sentinel):
        found = processes.stat_of(pid) if pid else None
        numbers += [pid, found.start] if found else [0, 0]
    path = file_of(run_dir, data_dir)
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW | os.O_CLOEXEC
    fd = os.open(path + ".new", flags, 0o600)
    try:
        os.write(fd, (" ".join(map(str, numbers)) + "\n").encode())
    finally:
        os.close(fd)
    os.rename(path + ".new", path)


def read(run_dir: str, data_dir: str) -> RunRecord | None:
    """Return what identifies a dead guardian's processes, or None. Hold `guardian.lock` first."""
    numbers = _numbers(file_of(run_dir, data_dir), len(RunRecord._fields))
    if not numbers:
        return _read_legacy(run_dir)
    note = RunRecord(*numbers)
    return None if processes.is_alive(note.guardian, note.guardian_start) else note


def running_legacy_guardian(run_dir: str) -> int:
    """Return the pid of a running guardian of version 0.1.0, which locks no run directory, or 0."""
    numbers = _numbers(os.path.join(run_dir, LEGACY), 3)
    if not numbers:
        return 0
    pid, start, mark = numbers
    found = processes.stat_of(pid)
    # The guardian is the sentinel's parent. If it has died, the new parent lacks the mark.
    is_there = found and found.start == start and marks.is_marked(found.parent, mark)
    return found.parent if found and is_there else 0


def _read_legacy(run_dir: str) -> RunRecord | None:
    numbers = _numbers(os.path.join(run_dir, LEGACY), 3)
    if not numbers or running_legacy_guardian(run_dir):
        return None
    pid, start, mark = numbers
    with contextlib.suppress(OSError):
        os.unlink(os.path.join(run_dir, LEGACY))
    return RunRecord(mark, 0, 0, pid, start)


def _numbers(path: str, count: int) -> list[int]:
    """Return the `count` integers in the file `path`, or [] if it is invalid or untrusted."""
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
    try:
        fd = os.open(path, flags)
    except OSError:
        return []
    try:
        # The node process can write to this directory, but must not choose what is killed.
        if os.fstat(fd).st_uid != os.geteuid():
            return []
        parts = os.read(fd, SIZE_MAX).decode("ascii", "replace").split()
    except OSError:
        return []
    finally:
        os.close(fd)
    is_valid = len(parts) == count and all(word.isascii() and word.isdigit() for word in parts)
    return [int(word) for word in parts] if is_valid else []
