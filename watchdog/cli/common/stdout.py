"""Standard output of the verbs: problems with the output must not change the exit code.

Rule: a reader that has left (`status | head -1`) is ignored, a character that the terminal does not
have becomes `?`, and output that cannot be written (a full disk) gives exit code 4.
Without this, Python would end with code 1, which means "degraded" or "refused" here.
"""

import io
import os
import select
import sys
from types import TracebackType
from typing import Final, Self

import click

NOT_WRITTEN_CODE: Final = 4


class _Pipe(io.RawIOBase):
    """A descriptor that records errors instead of raising them."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self.fault = ""

    def writable(self) -> bool:
        """Return True: the stream is only for writing."""
        return True

    def fileno(self) -> int:
        """Return the descriptor, for example to test whether it is a terminal."""
        return self._fd

    def isatty(self) -> bool:
        """True if the descriptor is a terminal."""
        return os.isatty(self._fd)

    def write(self, data: bytes) -> int:  # type: ignore[override]
        """Write the data; if the reader has left, or after an error, the data is dropped."""
        try:
            return len(data) if self.fault else os.write(self._fd, data)
        except BrokenPipeError:
            return len(data)
        except OSError as error:
            self.fault = error.strerror or str(error)
            return len(data)


class SafeStdout:
    """Replaces `sys.stdout` while it is open, if that is a real file or pipe."""

    def __init__(self) -> None:
        self._before = sys.stdout
        self._pipe: _Pipe | None = None
        if isinstance(getattr(self._before, "buffer", None), io.BufferedWriter | io.FileIO):
            self._before.flush()
            self._pipe = _Pipe(self._before.fileno())

    def __enter__(self) -> Self:
        """Replace `sys.stdout`."""
        if self._pipe is not None:
            sys.stdout = io.TextIOWrapper(
                io.BufferedWriter(self._pipe), self._before.encoding, "replace", line_buffering=True
            )
        return self

    def restore(self) -> None:
        """Restore the normal output, for a verb that must end when its reader does."""
        if sys.stdout is not self._before:
            sys.stdout.flush()
            sys.stdout = self._before

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Exit with 4 if the output is incomplete."""
        self.restore()
        if self._pipe is not None and self._pipe.fault:
            click.echo(f"quorumdog: the answer cannot be written: {self._pipe.fault}", err=True)
            sys.exit(NOT_WRITTEN_CODE)


def has_reader(fd: int) -> bool:
    """True if a reader may still be there."""
    look = select.poll()
    look.register(fd, 0)  # report only errors
    return not look.poll(0)
