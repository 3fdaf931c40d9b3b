"""Output of `run` before it becomes the guardian must not delay the start."""

import os
import sys

import pytest

from watchdog.cli.common import stderr
from watchdog.cli.common.stderr import nonblocking_stderr, write


def test_all_output_arrives(capfd: pytest.CaptureFixture[str]) -> None:
    """Operators look there for the reason of a refusal."""
    with nonblocking_stderr():
        sys.stderr.write("why\n" * 5000)
        assert capfd.readouterr().err == ""
    assert capfd.readouterr().err == "why\n" * 5000


def test_a_stalled_reader_loses_output_but_does_not_block(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A supervisor with a full log disk keeps the pipe open but reads nothing."""
    monkeypatch.setattr(stderr, "PATIENCE_MS", 0)
    reader, writer = os.pipe()
    write(writer, b"x" * (1 << 20))
    write(writer, b"more")
    os.close(writer)
    assert set(os.read(reader, 1 << 20)) == set(b"x")
    os.close(reader)


def test_a_log_on_a_full_disk_does_not_prevent_start_up() -> None:
    """`quorumdog run 2>>file`."""
    full = os.open("/dev/full", os.O_WRONLY)
    write(full, b"lost")
    os.close(full)
