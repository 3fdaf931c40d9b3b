"""Writes the health port's log to stderr without blocking.

A line that cannot be written immediately is dropped and counted, so health checks never wait for
it.
"""

import os
import select

from watchdog.log import line as lines
from watchdog.log.line import Level, LogStyle, Value
from watchdog.timing import clock


class WebLog:
    """Writes log events to `fd`, as text or JSON lines."""

    def __init__(self, node: str, *, as_json: bool = False, fd: int = 2) -> None:
        self._style = LogStyle(node, "web", as_json)
        self._fd = fd
        self._poll = select.poll()
        self._poll.register(fd, select.POLLOUT)
        self.dropped = 0

    def use_json(self, *, is_json: bool) -> None:
        self._style = self._style._replace(as_json=is_json)

    def info(self, event: str, /, **fields: Value) -> None:
        self._put("info", event, fields)

    def warning(self, event: str, /, **fields: Value) -> None:
        self._put("warning", event, fields)

    def error(self, event: str, /, **fields: Value) -> None:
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
