"""`status` uses the width of the terminal."""

import fcntl
import os
import pty
import struct
import termios

import pytest

from watchdog.cli.common.output import columns


def test_the_width_is_that_of_the_terminal_and_a_pipe_gets_the_default(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The text of a check is at the end of its line, and must not be cut off."""
    monkeypatch.delenv("COLUMNS", raising=False)
    ours, theirs = pty.openpty()
    reader, writer = os.pipe()
    try:
        for found, width in ((160, 160), (60, 60), (7, 40)):
            fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 40, found, 0, 0))
            assert columns(theirs, 100) == width
        assert columns(writer, 100) == 100
        for said, width in (("80", 80), ("", 100), ("wide", 100), ("9" * 99, 100)):
            monkeypatch.setenv("COLUMNS", said)  # `watch quorumdog status` in a narrow terminal
            assert columns(writer, 100) == width
    finally:
        monkeypatch.undo()  # pytest reads COLUMNS to print the result
        for fd in (ours, theirs, reader, writer):
            os.close(fd)
