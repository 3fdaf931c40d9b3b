"""Log lines of the health port: fields cannot be faked, and writing never blocks."""

import fcntl
import json
import logging
import os
import sys
from collections.abc import Iterator

import pytest
from aiohttp.http_exceptions import BadHttpMessage, HttpProcessingError

from watchdog.log.line import PIPE_LINE_MAX
from watchdog.web.log import LibraryLog, WebLog


@pytest.fixture(name="pipe")
def fixture_pipe() -> Iterator[tuple[int, int]]:
    """Provide a pipe that can be read, or left to fill up."""
    read, write = os.pipe()
    yield read, write
    os.close(read)
    os.close(write)


def test_a_field_cannot_replace_the_name_of_the_process(pipe: tuple[int, int]) -> None:
    """All processes begin their lines with the same fields."""
    WebLog("alpha", fd=pipe[1]).info("listening", port=8780, part="node")
    line = os.read(pipe[0], PIPE_LINE_MAX).decode()
    assert line.startswith("event=listening level=info node=alpha part=web port=8780 at=")


def test_a_json_line_is_an_object(pipe: tuple[int, int]) -> None:
    """`log_json` is for programs."""
    WebLog("alpha", as_json=True, fd=pipe[1]).error("web_crashed", why="x" * 5000)
    found = json.loads(os.read(pipe[0], PIPE_LINE_MAX))
    assert (found["event"], found["level"]) == ("web_crashed", "error")
    assert found["why"].endswith("(5000 characters)")


def test_lines_dropped_for_a_stuck_reader_are_counted(pipe: tuple[int, int]) -> None:
    """The next line that can be written has the number of missing lines."""
    fcntl.fcntl(pipe[1], fcntl.F_SETPIPE_SZ, 4096)
    log = WebLog("alpha", fd=pipe[1])
    for _ in range(50):
        log.warning("port_taken", why="x" * 1000)
    assert log.dropped >= 40
    os.read(pipe[0], 65536)
    log.info("listening")
    assert b"dropped_before=4" in os.read(pipe[0], 4096)
    assert log.dropped == 0


def test_without_a_reader_logging_does_not_wait() -> None:
    """The pipe has no reader."""
    read, write = os.pipe()
    os.close(read)
    log = WebLog("alpha", fd=write)
    log.info("listening")
    os.close(write)
    assert log.dropped == 1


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


def test_an_invalid_request_is_counted_but_not_logged() -> None:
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
