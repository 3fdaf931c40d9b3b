"""Writes to stderr without blocking, so that `run` can start even if nothing reads its log.

A pipe is full if its reader has stopped, and a log file cannot grow on a full disk. Then these
lines are lost, and the node starts anyway.
"""

import contextlib
import io
import os
import select
import sys
from collections.abc import Iterator
from typing import Final

PATIENCE_MS: Final = 500
"""Time in ms for a slow reader to take each piece."""


@contextlib.contextmanager
def nonblocking_stderr() -> Iterator[None]:
    """Collect everything written to stderr, and write it at the end, even after an exception."""
    said = io.StringIO()
    try:
        with contextlib.redirect_stderr(said):
            yield
    finally:
        write(sys.stderr.fileno(), said.getvalue().encode(errors="replace"))


def write(descriptor: int, text: bytes) -> None:
    """Write the text piece by piece; stop when a piece is not taken within PATIENCE_MS."""
    poll = select.poll()
    poll.register(descriptor, select.POLLOUT)
    # If poll reports a pipe as writable, it has room for a piece of this size.
    with contextlib.suppress(OSError):
        while text and poll.poll(PATIENCE_MS):
            text = text[os.write(descriptor, text[: select.PIPE_BUF]) :]
