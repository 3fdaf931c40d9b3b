"""Writes to stderr without blocking, so that `run` starts despite a full pipe or log disk."""

import contextlib
import io
import os
import select
import sys
from collections.abc import Iterator
from typing import Final

PATIENCE_MS: Final = 500
"""How long to wait for stderr to become writable before dropping the remaining output."""


@contextlib.contextmanager
def nonblocking_stderr() -> Iterator[None]:
    """Buffer everything written to stderr and flush it on exit, even after an exception."""
    buffer = io.StringIO()
    try:
        with contextlib.redirect_stderr(buffer):
            yield
    finally:
        write(sys.stderr.fileno(), buffer.getvalue().encode(errors="replace"))


def write(descriptor: int, text: bytes) -> None:
    """Write `text` in chunks, giving up if the descriptor stays unwritable for half a second."""
    poll = select.poll()
    poll.register(descriptor, select.POLLOUT)
    # A pipe that polls as writable has room for PIPE_BUF bytes.
    with contextlib.suppress(OSError):
        while text and poll.poll(PATIENCE_MS):
            text = text[os.write(descriptor, text[: select.PIPE_BUF]) :]
