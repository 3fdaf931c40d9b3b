"""Writes the HTTP server's log to stderr, dropping and counting the lines that would block."""

import logging
import os
import select
from typing import Final

from aiohttp.http_exceptions import HttpProcessingError

from watchdog.log import line as lines
from watchdog.log.events import ErrorEvent, InfoEvent, WarningEvent
from watchdog.log.line import Level, LogStyle, Value
from watchdog.timing import clock

HTTP: Final = "aiohttp.server"
"""The aiohttp logger that reports invalid requests, some of them at level DEBUG."""


class WebLog:
    def __init__(self, node: str, *, as_json: bool = False, fd: int = 2) -> None:
        self._style = LogStyle(node, "web", as_json)
        self._fd = fd
        self._poll = select.poll()
        self._poll.register(fd, select.POLLOUT)
        self.dropped = 0

    def use_json(self, *, is_json: bool) -> None:
        self._style = self._style._replace(as_json=is_json)

    def info(self, event: InfoEvent, /, **fields: Value) -> None:
        self._put("info", event, fields)

    def warning(self, event: WarningEvent, /, **fields: Value) -> None:
        self._put("warning", event, fields)

    def error(self, event: ErrorEvent, /, **fields: Value) -> None:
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


class LibraryLog(logging.Handler):
    """Forwards library warnings and errors to the log, and counts invalid HTTP requests.

    Remote clients must not be able to fill the log, so only the 1st, 2nd, 4th, ... error is logged.
    """

    def __init__(self, log: WebLog) -> None:
        super().__init__(logging.DEBUG)
        self._log = log
        self._errors = 0
        self.bad_requests = 0

    def install(self) -> None:
        logging.getLogger().addHandler(self)
        logging.getLogger(HTTP).setLevel(logging.DEBUG)

    def remove(self) -> None:
        logging.getLogger().removeHandler(self)
        logging.getLogger(HTTP).setLevel(logging.NOTSET)

    def emit(self, record: logging.LogRecord) -> None:
        error = record.exc_info[1] if record.exc_info else None
        if isinstance(error, HttpProcessingError):
            self.bad_requests += 1
            return
        if record.levelno < logging.WARNING:
            return
        self._errors += 1
        if self._errors & (self._errors - 1) == 0:
            self._log.error("web_fault", why=self.format(record), count=self._errors)
