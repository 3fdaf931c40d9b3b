"""The log of the health port: one line per event on stderr, written without waiting.

A line that cannot be written at once is dropped and counted, because a health check must not wait
for the reader of the log.
"""

import os
import select

from watchdog.log import line as lines
from watchdog.log.line import Level, LogStyle, Value
from watchdog.timing import clock


class WebLog:
    """Writes events as lines to `fd`."""

    def __init__(self, node: str, *, as_json: bool = False, fd: int = 2) -> None:
        self._style = LogStyle(node, "web", as_json)
        self._fd = fd
        self._poll = select.poll()
        self._poll.register(fd, select.POLLOUT)
        self.dropped = 0

    def use_json(self, *, is_json: bool) -> None:
        """Choose the format of the next lines."""
        self._style = self._style._replace(as_json=is_json)

    def info(self, event: str, /, **fields: Value) -> None:
        """Log an event."""
        self._put("info", event, fields)

    def warning(self, event: str, /, **fields: Value) -> None:
        """Log an event that an operator should look at during working hours."""
        self._put("warning", event, fields)

    def error(self, event: str, /, **fields: Value) -> None:
        """Log an event that an operator should look at now."""
        self._put("error", event, fields)

    def _put(self, level: Level, event: str, fields: dict[str, Value]) -> None:
        if self.dropped:
            fields = {**fields, "dropped_before": self.dropped}
        line = lines.line(self._style, level, event, fields, clock.timestamp())
        if self._write(lines.cut_for_pipe(line)):
            self.dropped = 0
        else:
            self.dropped += 1

    def _write(self, line: bytes) -> bool:
        try:
            return bool(self._poll.poll(0)) and os.write(self._fd, line) > 0
        except OSError:
            return False  # the reader has gone, or the disk is full
