"""Probe `log_growth`: checks that a log file is still being written to.

A file has grown if it is larger than at the previous poll. A new or truncated file is compared with
zero bytes, so log rotation by itself counts neither as growth nor as a failure.
"""

import os
import stat
import time
from collections.abc import Mapping
from typing import Any, NamedTuple

from lifecheck.probes import ProbeOutcome, outcomes
from lifecheck.probes.limits import HangingError, ThreadRunner


class FileState(NamedTuple):
    identity: tuple[int, int]
    """The file's device and inode numbers."""
    size: int


class GrowthTracker:
    """Tracks when a file last grew and judges whether that is recent enough. No I/O."""

    def __init__(self, path: str, within_ms: int) -> None:
        self._path, self._within_ms = path, within_ms
        self._last: FileState | None = None
        self._grew_ms = 0.0

    def poll(self, now_ms: float, current: FileState | None) -> ProbeOutcome:
        """Record the file's size (None: missing), and fail if it has not grown recently."""
        if self._last is None:
            if current is None:
                return ProbeOutcome(False, outcomes.clean(f"{self._path} does not exist"))
            self._grew_ms = now_ms  # the first poll starts the first period
        elif current is not None:
            same = current.identity == self._last.identity and current.size >= self._last.size
            if current.size > (self._last.size if same else 0):
                self._grew_ms = now_ms
        gone = current is None
        self._last = current or FileState((0, 0), 0)
        silent_ms = now_ms - self._grew_ms
        ok = silent_ms <= self._within_ms
        state = "does not exist" if gone else f"has {self._last.size} bytes"
        text = f"{self._path} {state}, last growth seen {silent_ms / 1000:.1f} s ago"
        allowed = "" if ok else f", {self._within_ms / 1000:g} s allowed"
        return ProbeOutcome(ok, outcomes.clean(text + allowed))


class LogGrowthProbe:
    def __init__(self, path: str, within_ms: int) -> None:
        self.doing = f"checking {outcomes.clean(path, 100)}"
        self._path = path
        self._growth = GrowthTracker(path, within_ms)
        self._offload: ThreadRunner[FileState | None] = ThreadRunner(self.doing)

    async def run(self) -> ProbeOutcome:
        try:
            current = await self._offload.call(lambda: read_state(self._path))
        except (HangingError, OSError, ValueError) as error:
            return ProbeOutcome(False, outcomes.describe_file_error(error, self._path))
        return self._growth.poll(time.monotonic() * 1000, current)

    def close(self) -> None:
        """Do nothing; this probe holds no resources between runs."""


def read_state(path: str) -> FileState | None:
    """Return a file's inode and size, or None if absent. Raises ValueError for a special file."""
    try:
        status = os.stat(path)
    except FileNotFoundError:
        return None
    if not stat.S_ISREG(status.st_mode):
        raise ValueError("not a regular file")
    return FileState((status.st_dev, status.st_ino), status.st_size)


def make(options: Mapping[str, Any]) -> LogGrowthProbe:
    return LogGrowthProbe(options["path"], options["within_ms"])
