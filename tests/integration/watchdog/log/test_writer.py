"""The log writer thread: logging never blocks on the reader of the log."""

import fcntl
import json
import os

from watchdog.log.line import BURST
from watchdog.log.writer import LINES_MAX, LogWriter


def writing(fd: int) -> LogWriter:
    """Create a writer with a fixed timestamp."""
    return LogWriter("a", "node", fd=fd, now_s=lambda: 5.0, stamp=lambda: "now")


def line(event: str, more: str = "", level: str = "info") -> bytes:
    """Return the expected log line."""
    return f"event={event} level={level} node=a part=node {more}at=now\n".encode()


def test_a_blocked_reader_drops_lines_and_never_blocks_the_caller() -> None:
    reader, writer = os.pipe()
    size = fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ)
    os.write(writer, b"\n" * size)
    log = writing(writer)
    for number in range(LINES_MAX + 10):
        event = f"e{number // BURST}"
        log.info(event)
    lost = log.dropped
    fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, 1 << 20)
    assert 9 <= lost <= 10, "one line may be in the hands of the writer"
    with os.fdopen(reader, "rb") as lines:
        for _ in range(size):
            assert lines.readline() == b"\n"
        log.close()
        os.close(writer)
        rest = lines.read().splitlines()
    assert len(rest) == LINES_MAX + 10 - lost + 1
    assert rest[-1] + b"\n" == line("log_lines_dropped", f"count={lost} ", "warning")


def test_lost_lines_are_reported_with_the_next_line() -> None:
    reader, writer = os.pipe()
    log = writing(writer)
    log.dropped = 3
    log.info("next")
    log.close()
    os.close(writer)
    with os.fdopen(reader, "rb") as lines:
        expected = line("log_lines_dropped", "count=3 ", "warning")
        assert lines.read() == expected + line("next")


def test_nothing_is_written_after_close() -> None:
    """The descriptor may have been reused by then. A second `close` has no effect."""
    reader, writer = os.pipe()
    log = writing(writer)
    log.close()
    log.info("late")
    log.close()
    os.close(writer)
    with os.fdopen(reader, "rb") as lines:
        assert lines.read() == b""


def test_a_broken_pipe_only_drops_lines() -> None:
    reader, writer = os.pipe()
    os.close(reader)
    log = writing(writer)
    log.info("x")
    log.close()
    os.close(writer)
    assert log.dropped >= 1


def test_a_flood_of_one_event_is_limited_and_hides_no_other_event() -> None:
    reader, writer = os.pipe()
    log = writing(writer)
    for _ in range(10 * BURST):
        log.info("inform_received")
    log.info("escalated")
    log.close()
    os.close(writer)
    with os.fdopen(reader, "rb") as lines:
        assert lines.read() == BURST * line("inform_received") + line("escalated")


def test_lines_carry_the_process_name_level_and_time() -> None:
    """A field cannot override these values."""
    reader, writer = os.pipe()
    log = LogWriter("alpha", "node", fd=writer)
    log.info("link_opened", peer="beta", node="forged")
    log.warning("check_down", check="web")
    log.error("alarm", name="SPLIT_BRAIN")
    log.close()
    os.close(writer)
    with os.fdopen(reader) as lines:
        first, _, second = lines.read().splitlines()
    assert first.startswith("event=link_opened level=info node=alpha part=node peer=beta at=")
    assert second.startswith("event=alarm level=error node=alpha part=node name=SPLIT_BRAIN at=")


def test_a_json_line_is_an_object() -> None:
    reader, writer = os.pipe()
    log = LogWriter("a", "lifecheck", as_json=True, fd=writer)
    log.warning("check_down", check="web")
    log.close()
    os.close(writer)
    with os.fdopen(reader) as lines:
        assert json.loads(lines.read())["check"] == "web"
