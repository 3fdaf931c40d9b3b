"""Probe `log_match`: fails if a pattern has recently appeared in a log file.

A matching line fails the probe for `hold_ms`. Only lines written since the probe started count.
"""

import asyncio
import time
from collections.abc import Iterator, Mapping
from typing import Any, Final

from lifecheck.probes import ProbeOutcome, messages
from lifecheck.probes.follow import LogFollower
from lifecheck.probes.lines import LINE_MAX
from lifecheck.probes.offload import HangingError, ThreadRunner
from lifecheck.probes.pattern import TOO_SLOW, BoundedPattern, TooSlowError

BATCHES_MAX: Final = 16
LINES_AT_ONCE: Final = 64


class LogMatchProbe:
    """Searches the new lines of a log for a pattern and remembers the last match."""

    def __init__(self, path: str, pattern: BoundedPattern, hold_ms: int) -> None:
        self.doing = f"reading {messages.clean(path, 100)}"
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
        except HangingError as error:
            return ProbeOutcome(False, str(error))
        except OSError as error:
            return ProbeOutcome(False, messages.describe_error(error, self._path))
        except ValueError as error:
            return ProbeOutcome(False, messages.clean(f"{self._path}: {error}"))
        since_ms = _now_ms() - self._matched_ms
        if since_ms <= self._hold_ms:
            match = f"{since_ms / 1000:.1f} s ago: {self._line}"
            return ProbeOutcome(False, messages.clean(f"{self._path} said {match}"))
        state = f" ({note})" if note else ""
        return ProbeOutcome(
            True, messages.clean(f"{self._path}{state}: {count} new lines, no match")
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
                    self._matched_ms, self._line = _now_ms(), messages.clean(found, 100)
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
        chunk.append(messages.decoded(line))
        size += len(line)
    if chunk:
        yield chunk


def _now_ms() -> float:
    return time.monotonic() * 1000


def make(options: Mapping[str, Any]) -> LogMatchProbe:
    return LogMatchProbe(options["path"], BoundedPattern(options["pattern"]), options["hold_ms"])
