"""The guardian's log: one line per event, without waiting for the reader."""

import json
import os
import socket

from watchdog.guardian.log import QUEUE_MAX, GuardianLog
from watchdog.log.line import PIPE_LINE_MAX


def test_lines_are_keys_and_values_quoted_where_needed() -> None:
    """For people and for grep."""
    readable, writable = os.pipe()
    log = GuardianLog(writable, is_json=False, node="alpha")
    log.info("escalated", epoch=5, why='a "b" c')
    log.warning("empty", why="")
    text = os.read(readable, 4096).decode()
    assert 'event=escalated level=info node=alpha part=guardian epoch=5 why="a \\"b\\" c"' in text
    assert 'why=""' in text
    os.close(readable)
    os.close(writable)


def test_json_lines_are_objects() -> None:
    """For programs that collect logs."""
    readable, writable = os.pipe()
    GuardianLog(writable, is_json=True, node="alpha").alarm("off_failed", why="é")
    line = json.loads(os.read(readable, 4096))
    assert (line["event"], line["level"], line["why"]) == ("off_failed", "alarm", "é")
    os.close(readable)
    os.close(writable)


def test_a_reader_that_stops_reading_does_not_block_the_log() -> None:
    """Lines wait in a bounded queue. Dropped lines are counted and reported."""
    readable, writable = os.pipe()
    log = GuardianLog(writable, is_json=False, node="alpha")
    for number in range(QUEUE_MAX + 500):
        log.info("line", number=number, text="x" * 500)
    got = b""
    for _ in range(100):
        got += os.read(readable, 1 << 20)
        log.flush()
        if b"log_dropped" in got:
            break
    assert b"event=log_dropped" in got
    assert b"number=0 " in got
    os.close(readable)
    os.close(writable)


def test_a_pipe_that_other_processes_fill_does_not_block_the_log() -> None:
    """Helpers use the same stderr, and may fill the pipe between our poll and our write."""
    readable, writable = os.pipe()
    log = GuardianLog(writable, is_json=False, node="alpha")
    assert os.get_blocking(writable), "theirs is as it was"
    assert not os.get_blocking(log._fd)
    for _ in range(16):
        os.write(writable, b"x" * 4096)
    log.info("waits")
    os.read(readable, 1 << 20)
    log.flush()
    assert b"event=waits" in os.read(readable, 4096)
    for fd in (readable, writable, log._fd):
        os.close(fd)


def test_a_socket_is_written_without_waiting() -> None:
    """For example the journal."""
    ours, theirs = socket.socketpair()
    log = GuardianLog(theirs.fileno(), is_json=False, node="alpha")
    for _ in range(2000):
        log.info("line", text="x" * 500)
    assert b"event=line" in ours.recv(4096)
    ours.close()
    log.info("nobody reads any more")
    assert log._socket
    log._socket.close()
    theirs.close()


def test_a_long_log_line_is_truncated() -> None:
    """So that it fits into a pipe as a whole."""
    readable, writable = os.pipe()
    GuardianLog(writable, is_json=False, node="alpha").info(
        "long", a="x" * 2000, b="y" * 2000, c="z" * 2000
    )
    assert len(os.read(readable, 100_000)) == PIPE_LINE_MAX
    os.close(readable)
    os.close(writable)
