"""The thread that writes the log: logging never waits for the reader of the log."""

import fcntl
import json
import os

from watchdog.log.rate_limit import STOCK
from watchdog.log.writer import LINES_MAX, LogWriter


def writing(fd: int) -> LogWriter:
    """A writer with a fixed time in its lines."""
    return LogWriter("a", "node", fd=fd, now_s=lambda: 5.0, stamp=lambda: "now")


def line(event: str, more: str = "", level: str = "info") -> bytes:
    """The line that it writes."""
    return f"event={event} level={level} node=a part=node {more}at=now\n".encode()


def test_a_stuck_reader_costs_lines_and_never_the_caller() -> None:
    """The thread hangs in write. The caller counts the lost lines and goes on."""
    reader, writer = os.pipe()
    size = fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ)
    os.write(writer, b"\n" * size)
    log = writing(writer)
    for number in range(LINES_MAX + 10):
        log.put("info", f"e{number // STOCK}", {})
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
    """So the reader knows that lines are missing."""
    reader, writer = os.pipe()
    log = writing(writer)
    log.dropped = 3
    log.put("info", "next", {})
    log.close()
    os.close(writer)
    with os.fdopen(reader, "rb") as lines:
        told = line("log_lines_dropped", "count=3 ", "warning")
        assert lines.read() == told + line("next")


def test_nothing_is_written_after_the_end() -> None:
    """The descriptor may belong to another file then. A second `close` does nothing."""
    reader, writer = os.pipe()
    log = writing(writer)
    log.close()
    log.put("info", "late", {})
    log.close()
    os.close(writer)
    with os.fdopen(reader, "rb") as lines:
        assert lines.read() == b""


def test_a_closed_log_only_loses_its_lines() -> None:
    """A broken pipe must not end the node process."""
    reader, writer = os.pipe()
    os.close(reader)
    log = writing(writer)
    log.put("info", "x", {})
    log.close()
    os.close(writer)
    assert log.dropped >= 1


def test_a_flood_of_one_event_is_cut_and_hides_no_other() -> None:
    """A client may cause thousands of lines in a second."""
    reader, writer = os.pipe()
    log = writing(writer)
    for _ in range(10 * STOCK):
        log.put("info", "inform_received", {})
    log.put("info", "escalated", {})
    log.close()
    os.close(writer)
    with os.fdopen(reader, "rb") as lines:
        assert lines.read() == STOCK * line("inform_received") + line("escalated")


def test_lines_reach_the_descriptor_with_writer_level_and_time() -> None:
    """Every line begins like those of the guardian. A field cannot replace these values."""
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
    """`log_json` is for programs."""
    reader, writer = os.pipe()
    log = LogWriter("a", "lifecheck", as_json=True, fd=writer)
    log.warning("check_down", check="web")
    log.close()
    os.close(writer)
    with os.fdopen(reader) as lines:
        assert json.loads(lines.read())["check"] == "web"
