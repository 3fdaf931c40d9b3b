"""Writes log lines from a background thread, so that logging never blocks the caller.

If the terminal hangs, the disk is full or one event floods the log, lines are dropped, counted and
reported later. The guardian and the HTTP process do not use this writer.
"""

import os
import queue
import threading
from collections.abc import Callable, Mapping
from typing import Final

from watchdog.log import line as lines
from watchdog.log.events import ErrorEvent, InfoEvent, WarningEvent
from watchdog.log.line import Also, EventRateLimiter, Level, LogStyle, Value
from watchdog.timing import clock

LINES_MAX: Final = 1000
CLOSE_TIMEOUT_S: Final = 0.5
STACK_SIZE: Final = 128 * 1024
"""Stack size of the writer thread, in bytes. It is small because it may be locked in memory."""


class LogWriter:
    """The log of one process. Its methods only queue a line, and never wait for the output."""

    def __init__(
        self,
        node: str,
        part: str,
        *,
        as_json: bool = False,
        fd: int = 2,
        now_s: Callable[[], float] = clock.boot_s,
        stamp: Callable[[], str] = clock.timestamp,
        also: Also | None = None,
    ) -> None:
        """Start the writer thread for the process named `part`.

        `now_s` is a monotonic clock, and `stamp` formats the wall-clock time. `also` receives every
        line that passes the rate limit, even if the queue is full.
        """
        self._style = LogStyle(node, part, as_json)
        self._fd = fd
        self._now_s = now_s
        self._stamp = stamp
        self._also = also
        self._limiter = EventRateLimiter()
        self._lines: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        # The inherited scheduling class does no harm: the thread sleeps or is blocked in write.
        self._thread = threading.Thread(target=self._write, name="log", daemon=True)
        self._is_open = True
        self.dropped = 0
        """The number of dropped log lines that have not been reported yet."""
        before = threading.stack_size(STACK_SIZE)
        self._thread.start()
        threading.stack_size(before)

    def use_json(self, *, is_json: bool) -> None:
        self._style = self._style._replace(as_json=is_json)

    def info(self, event: InfoEvent, /, **fields: Value) -> None:
        self._put("info", event, fields)

    def warning(self, event: WarningEvent, /, **fields: Value) -> None:
        """Log a problem that an operator should investigate during working hours."""
        self._put("warning", event, fields)

    def error(self, event: ErrorEvent, /, **fields: Value) -> None:
        """Log a problem that an operator should investigate immediately."""
        self._put("error", event, fields)

    def _put(self, level: Level, event: str, fields: Mapping[str, Value]) -> None:
        if not self._is_open or (held_back := self._limiter.admit(event, self._now_s())) is None:
            return
        if self._also is not None:
            self._also(level, event, fields)
        if self._lines.qsize() >= LINES_MAX:
            self.dropped += 1
            return
        self._report_lost()
        more = {"held_back": held_back} if held_back else {}
        self._lines.put(self._line(level, event, {**fields, **more}))

    def close(self) -> None:
        """Flush the queued log lines and stop the writer thread, waiting at most 0.5 s."""
        if self._is_open:
            self._is_open = False
            self._report_lost()
            self._lines.put(None)
            self._thread.join(CLOSE_TIMEOUT_S)

    def _report_lost(self) -> None:
        if self.dropped:
            lost, self.dropped = self.dropped, 0
            self._lines.put(self._line("warning", "log_lines_dropped", {"count": lost}))

    def _line(self, level: Level, event: str, fields: Mapping[str, Value]) -> bytes:
        return lines.line(self._style, level, event, fields, self._stamp())

    def _write(self) -> None:
        while (line := self._lines.get()) is not None:
            try:
                os.write(self._fd, line)
            except OSError:
                self.dropped += 1
