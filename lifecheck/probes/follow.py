"""Follows a log file across growth, rotation, truncation and replacement, like `tail -F`.

Reading starts at the end of the first file. Each later file is read from its beginning, after the
old one has been read to its end. Any call may hang on a dead mount, so all of them run in the
probe's thread (see `offload`).
"""

import os
import stat
from typing import Final, NamedTuple

from lifecheck.probes.lines import LineSplitter

CHUNK: Final = 256 * 1024
BEHIND_MAX: Final = 64 * 1024 * 1024
JUMP_TO: Final = 4 * 1024 * 1024


class LogBatch(NamedTuple):
    """The lines from one read of a log file; `more` is true if further data may be pending."""

    lines: list[bytes]
    note: str
    """A remark for the probe's outcome, such as "was replaced"; usually empty."""
    more: bool


class LogFollower:
    """Reads the lines appended to a log file, following rotation."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._fd = -1
        self._position = 0
        self._lines = LineSplitter()
        self._at_start = True
        self._ever_seen = False
        self.untaken: LogBatch | None = None
        """The last batch, kept until `take` so that a cancelled run loses no lines."""

    def read(self) -> None:
        """Read up to CHUNK new bytes into `untaken`. Raises OSError or ValueError if unreadable."""
        if self.untaken is None:
            self.untaken = self._read()

    def take(self) -> LogBatch:
        batch, self.untaken = self.untaken, None
        return batch or LogBatch([], "", False)

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def _read(self) -> LogBatch:
        at_start, self._at_start = self._at_start, False
        current = self._stat()
        if self._fd < 0:
            if current is None:
                return LogBatch([], "does not exist now", False)
            self._open(at_end=at_start)
        note = self._skip_backlog()
        data = os.pread(self._fd, CHUNK, self._position)
        status = os.fstat(self._fd)
        replaced = current is not None and not os.path.samestat(status, current)
        if data:
            self._position += len(data)
            return LogBatch(self._lines.feed(data), note, replaced or len(data) == CHUNK)
        if status.st_size < self._position:
            self._position = 0
            return LogBatch(self._lines.finish(), "was emptied", True)
        if replaced:
            last = self._lines.finish()
            self._open(at_end=False)
            return LogBatch(last, "was replaced", True)
        return LogBatch(
            self._lines.feed(b""), note or ("" if current else "does not exist now"), False
        )

    def _stat(self) -> os.stat_result | None:
        try:
            status = os.stat(self._path)
        except FileNotFoundError:
            if self._ever_seen:
                return None
            raise
        if not stat.S_ISREG(status.st_mode):
            raise ValueError("not a regular file")
        return status

    def _open(self, *, at_end: bool) -> None:
        fd = os.open(self._path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
        self.close()
        self._fd, self._ever_seen = fd, True
        self._position = os.fstat(fd).st_size if at_end else 0
        self._lines.drop()

    def _skip_backlog(self) -> str:
        behind = os.fstat(self._fd).st_size - self._position
        if behind <= BEHIND_MAX:
            return ""
        self._position += behind - JUMP_TO
        self._lines.drop(skipping=True)
        return f"grows too fast: {behind - JUMP_TO} bytes were left out"
