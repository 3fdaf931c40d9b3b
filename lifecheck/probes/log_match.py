"""Probe `log_match`: fails for `hold_ms` after a newly written log line matches a pattern."""

import asyncio
import os
import stat
import time
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from lifecheck.probes import ProbeOutcome, outcomes
from lifecheck.probes.limits import (
    TOO_SLOW,
    BoundedPattern,
    HangingError,
    ThreadRunner,
    TooSlowError,
)
from lifecheck.probes.lines import LINE_MAX, LineSplitter

CHUNK: Final = 256 * 1024
BEHIND_MAX: Final = 64 * 1024 * 1024
JUMP_TO: Final = 4 * 1024 * 1024
BATCHES_MAX: Final = 16
LINES_AT_ONCE: Final = 64


class LogBatch(NamedTuple):
    """The lines from one read of a log file; `more` is true if further data may be pending."""

    lines: list[bytes]
    note: str
    """A remark for the probe's outcome, such as "was replaced"; usually empty."""
    more: bool


class LogFollower:
    """Reads the lines appended to a log file, following rotation.

    Lines that exist when reading starts are skipped. After a rotation, the old file is read to its
    end, and then the new file from its beginning. Any method may hang on a dead mount, so all of
    them run in the probe's thread (see `limits`).
    """

    def __init__(self, path: str) -> None:
        self._path = path
        self._fd = -1
        self._position = 0
        self._lines = LineSplitter()
        self._at_start = True
        self._ever_seen = False
        self.untaken: LogBatch | None = None
        """The lines last read, kept until consumed so that a cancelled probe run loses none."""

    def read(self) -> None:
        """Buffer the next batch of new log lines. Raises OSError or ValueError if unreadable."""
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


class LogMatchProbe:
    def __init__(self, path: str, pattern: BoundedPattern, hold_ms: int) -> None:
        self.doing = f"reading {outcomes.clean(path, 100)}"
        self._path, self._pattern, self._hold_ms = path, pattern, hold_ms
        self._follower = LogFollower(path)
        self._offload: ThreadRunner[None] = ThreadRunner(self.doing)
        self._matched_ms = float("-inf")
        self._line = ""

    async def run(self) -> ProbeOutcome:
        try:
            count, note = await self._read()
        except TooSlowError:
            return ProbeOutcome(False, TOO_SLOW)
        except (HangingError, OSError, ValueError) as error:
            return ProbeOutcome(False, outcomes.describe_file_error(error, self._path))
        since_ms = _now_ms() - self._matched_ms
        if since_ms <= self._hold_ms:
            match = f"{since_ms / 1000:.1f} s ago: {self._line}"
            return ProbeOutcome(False, outcomes.clean(f"{self._path} said {match}"))
        state = f" ({note})" if note else ""
        return ProbeOutcome(
            True, outcomes.clean(f"{self._path}{state}: {count} new lines, no match")
        )

    def close(self) -> None:
        self._offload.afterwards(self._follower.close)

    async def _read(self) -> tuple[int, str]:
        count, note = 0, ""
        for _ in range(BATCHES_MAX):
            await self._offload.call(self._follower.read)
            batch = self._follower.take()
            count, note = count + len(batch.lines), batch.note or note
            for lines in _chunks(batch.lines):
                found = self._pattern.first_of(lines)
                if found is not None:
                    self._matched_ms, self._line = _now_ms(), outcomes.clean(found, 100)
                    break  # one match is enough
                await asyncio.sleep(0)
            if not batch.more:
                break
        return count, note


def _chunks(lines: list[bytes]) -> Iterator[list[str]]:
    """Yield the lines in small chunks, so that a search never blocks the event loop for long."""
    chunk: list[str] = []
    size = 0
    for line in lines:
        if chunk and (size + len(line) > LINE_MAX or len(chunk) == LINES_AT_ONCE):
            yield chunk
            chunk, size = [], 0
        chunk.append(outcomes.decoded(line))
        size += len(line)
    if chunk:
        yield chunk


def _now_ms() -> float:
    return time.monotonic() * 1000


def make(options: Mapping[str, Any]) -> LogMatchProbe:
    return LogMatchProbe(options["path"], BoundedPattern(options["pattern"]), options["hold_ms"])
