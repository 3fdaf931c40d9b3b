"""Keeps errors on standard output from being mistaken for a command's result.

A broken pipe (`status | head -1`) is ignored, a character that the terminal cannot encode becomes
`?`, and any other write error (a full disk) gives exit code 4. Python would otherwise exit with 1,
which quorumdog uses for "degraded" or "refused".
"""

import io
import os
import select
import sys
from types import TracebackType
from typing import Final, Self

NOT_WRITTEN_CODE: Final = 4


class _Pipe(io.RawIOBase):
    """A raw output stream that records write errors instead of raising them."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self.write_error = ""

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._fd

    def isatty(self) -> bool:
        return os.isatty(self._fd)

    def write(self, data: bytes) -> int:  # type: ignore[override]
        """Write `data`, or discard it if the pipe is broken or a write has failed."""
        try:
            return len(data) if self.write_error else os.write(self._fd, data)
        except BrokenPipeError:
            return len(data)
        except OSError as error:
            self.write_error = error.strerror or str(error)
            return len(data)


class SafeStdout:
    """A context manager that replaces `sys.stdout` with a stream whose writes never raise."""

    def __init__(self) -> None:
        self._original = sys.stdout
        self._pipe: _Pipe | None = None
        if isinstance(getattr(self._original, "buffer", None), io.BufferedWriter | io.FileIO):
            self._original.flush()
            self._pipe = _Pipe(self._original.fileno())

    def __enter__(self) -> Self:
        if self._pipe is not None:
            sys.stdout = io.TextIOWrapper(
                io.BufferedWriter(self._pipe),
                self._original.encoding,
                "replace",
                line_buffering=True,
            )
        return self

    def restore(self) -> None:
        if sys.stdout is not self._original:
            sys.stdout.flush()
            sys.stdout = self._original

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Exit with code 4 if any output could not be written."""
        self.restore()
        if self._pipe is not None and self._pipe.write_error:
            print(f"quorumdog: cannot write the output: {self._pipe.write_error}", file=sys.stderr)
            sys.exit(NOT_WRITTEN_CODE)


def has_reader(fd: int) -> bool:
    """Return False if `fd` is a pipe or terminal whose other end has been closed."""
    poll = select.poll()
    poll.register(fd, 0)  # report only errors
    return not poll.poll(0)
