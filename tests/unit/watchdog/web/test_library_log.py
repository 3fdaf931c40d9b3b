"""Log records of libraries: other machines must not be able to fill our log."""

import logging
import os
import sys

from aiohttp.http_exceptions import BadHttpMessage, HttpProcessingError

from watchdog.web.library_log import LibraryLog
from watchdog.web.log import WebLog


def record(error: Exception | None = None) -> logging.LogRecord:
    """Return a log record of an error, as aiohttp creates it."""
    info = None
    if error is not None:
        try:
            raise error
        except (HttpProcessingError, ValueError):
            info = sys.exc_info()
    return logging.LogRecord("aiohttp.server", logging.ERROR, "", 0, "no %s", ("luck",), info)


def lines_of(*records: logging.LogRecord) -> tuple[LibraryLog, list[str]]:
    """Return the lines that these records cause."""
    read, write = os.pipe()
    winner = LibraryLog(WebLog("alpha", fd=write))
    for one in records:
        winner.emit(one)
    os.close(write)
    with os.fdopen(read) as pipe:
        return winner, pipe.read().splitlines()


def test_a_clients_nonsense_is_only_counted() -> None:
    """Otherwise any client of the port could fill the log."""
    winner, lines = lines_of(*[record(BadHttpMessage("x"))] * 100)
    assert winner.bad_requests == 100
    assert lines == []


def test_an_internal_error_is_logged_with_its_traceback() -> None:
    """A warning without a traceback is logged too."""
    winner, lines = lines_of(record(ValueError("broken")), record())
    assert winner.bad_requests == 0
    assert len(lines) == 2
    assert all(line.startswith("event=web_fault level=error") for line in lines)
    assert "ValueError: broken" in lines[0]


def test_a_repeated_error_is_logged_less_and_less() -> None:
    """It is logged the 1st, 2nd, 4th ... time, with the number of errors."""
    _, lines = lines_of(*[record(ValueError("broken"))] * 1000)
    assert len(lines) == 10
    assert "count=512" in lines[-1]
