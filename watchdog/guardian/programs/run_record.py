"""The note of a guardian for the next one, by which that one recognises the processes it has left.

No process is killed because of a pid or a path alone. The name of the note contains the data
directory, and its reader holds the lock of that directory. The note is ignored while the guardian
that wrote it is alive. Only processes with the random mark in the note are killed (`marks`).
"""

import contextlib
import os
from typing import Final, NamedTuple

from watchdog.guardian.programs import marks, processes
from watchdog.guardian.storage.directories import tag_of

EARLIER: Final = "sentinel"
"""The note of version 0.1.0, for any data directory: sentinel, its start time, mark."""
SIZE_MAX: Final = 4096


class RunRecord(NamedTuple):
    """The mark of all processes. Guardian and sentinel are given by pid and start time, or 0."""

    mark: int
    guardian: int
    guardian_start: int
    sentinel: int
    sentinel_start: int


def file_of(run_dir: str, data_dir: str) -> str:
    """The path of the note."""
    return os.path.join(run_dir, f"guardian.{tag_of(data_dir)}")


def write(run_dir: str, data_dir: str, mark: int, sentinel: int) -> None:
    """Write our own note. `sentinel`: its pid, or 0. Raises OSError."""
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
    """The note of a dead guardian of this data directory. Only for the holder of its lock."""
    numbers = _numbers(file_of(run_dir, data_dir), len(RunRecord._fields))
    if not numbers:
        return _read_earlier(run_dir)
    note = RunRecord(*numbers)
    return None if processes.lives(note.guardian, note.guardian_start) else note


def living_earlier(run_dir: str) -> int:
    """Pid of a running guardian of version 0.1.0 with this run directory; 0: none.

    That version takes no lock for the run directory.
    """
    numbers = _numbers(os.path.join(run_dir, EARLIER), 3)
    if not numbers:
        return 0
    pid, start, mark = numbers
    found = processes.stat_of(pid)
    # It is the sentinel's parent. After its death the parent is another process, without the mark.
    is_there = found and found.start == start and marks.is_marked(found.parent, mark)
    return found.parent if found and is_there else 0


def _read_earlier(run_dir: str) -> RunRecord | None:
    numbers = _numbers(os.path.join(run_dir, EARLIER), 3)
    if not numbers or living_earlier(run_dir):
        return None
    pid, start, mark = numbers
    with contextlib.suppress(OSError):
        os.unlink(os.path.join(run_dir, EARLIER))
    return RunRecord(mark, 0, 0, pid, start)


def _numbers(path: str, count: int) -> list[int]:
    """The numbers in a note; empty if the file is not one of ours."""
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
    try:
        fd = os.open(path, flags)
    except OSError:
        return []
    try:
        # The node process can write to this directory, but must not choose what is killed.
        if os.fstat(fd).st_uid != os.geteuid():
            return []
        words = os.read(fd, SIZE_MAX).decode("ascii", "replace").split()
    except OSError:
        return []
    finally:
        os.close(fd)
    return [int(word) for word in words] if len(words) == count and _are_digits(words) else []


def _are_digits(words: list[str]) -> bool:
    return all(word.isascii() and word.isdigit() for word in words)
