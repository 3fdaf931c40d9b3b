"""Writes log records of the libraries to our log; invalid requests of clients are only counted.

Other machines must not be able to fill the log. So repeated errors are logged only the 1st, 2nd,
4th, 8th ... time.
"""

import logging
from typing import Final

from aiohttp.http_exceptions import HttpProcessingError

from watchdog.web.log import WebLog

HTTP: Final = "aiohttp.server"
"""The aiohttp logger that reports invalid requests, some of them at level DEBUG."""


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
