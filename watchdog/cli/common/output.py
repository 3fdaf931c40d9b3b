"""Fits tables and paragraphs to the terminal, and writes safely to stdout and stderr.

An error on stdout must not be mistaken for a command's result. A broken pipe (`status | head -1`)
is ignored, a character that the terminal cannot encode becomes `?`, and any other write error (a
full disk) gives exit code 4. Python would otherwise exit with 1, which quorumdog uses for
"degraded" or "refused".

`run` writes to stderr without blocking, so that the daemon starts despite a full pipe or log disk.
"""

import contextlib
import io
import os
import re
import select
import sys
from collections.abc import Iterator, Sequence
from types import TracebackType
from typing import Final, Self

NARROWEST: Final = 40
NONE: Final = "-"
KIB: Final = 1024
UNITS: Final = ("B", "kB", "MB", "GB", "TB")
MINUTE_S: Final = 60
HOUR_S: Final = 60 * MINUTE_S
DAY_S: Final = 24 * HOUR_S


def table(
    headings: Sequence[str], rows: Sequence[Sequence[str]], indent: str = "  "
) -> Iterator[str]:
    everything = [tuple(headings), *map(tuple, rows)]
    widths = [max(map(len, column)) for column in zip(*everything, strict=True)]
    for row in everything:
        cells = (cell.ljust(size) for cell, size in zip(row, widths, strict=True))
        yield indent + "  ".join(cells).rstrip()


def fitted(
    headings: Sequence[str],
    rows: Sequence[Sequence[str]],
    width: int,
    spare: Sequence[str],
    *,
    least: int | None = None,
    indent: str = "  ",
) -> Iterator[str]:
    """Yield the lines of a table, dropping columns until the table fits `width`.

    `spare` lists the columns that may be dropped, in order. If `least` is given, the last column is
    assumed to need at most that width, because the caller truncates it.
    """
    sizes = {
        name: max(map(len, column))
        for name, column in zip(headings, zip(headings, *rows, strict=True), strict=True)
    }
    if least is not None:
        sizes[headings[-1]] = min(sizes[headings[-1]], least)
    for name in spare:
        if len(indent) + sum(sizes.values()) + 2 * (len(sizes) - 1) <= width:
            break
        sizes.pop(name, None)
    kept = [index for index, name in enumerate(headings) if name in sizes]
    part = [[row[index] for index in kept] for row in (headings, *rows)]
    return table(part[0], part[1:], indent)


def cut(line: str, width: int) -> str:
    return line if len(line) <= width else line[: width - 3] + "..."


def wrapped(text: str, width: int) -> list[str]:
    """Wrap at spaces, but never inside a `command`, which is meant to be copied."""
    if len(text) <= width:
        return [text]
    lines: list[str] = []
    for word in re.findall(rf"(?<=with: )quorumdog .*|(?:`[^`]*`|\S){{1,{width - 4}}}", text):
        if lines and len(lines[-1]) + len(word) < width:
            lines[-1] += f" {word}"
        else:
            lines.append(f"    {word}" if lines else word)
    return lines


def columns(fd: int, default: int) -> int:
    """Return the terminal width of `fd`, falling back to $COLUMNS and then to `default`."""
    try:
        found = os.get_terminal_size(fd).columns
    except OSError:
        variable = os.environ.get("COLUMNS", "")
        found = int(variable) if variable.isdecimal() and len(variable) < 6 else 0
    return max(NARROWEST, found) if found else default


def rough_duration(seconds: float | None) -> str:
    """Format a duration in a single unit, such as `8 min`."""
    if seconds is None:
        return NONE
    if seconds < MINUTE_S:
        return f"{seconds:.1f} s"
    for unit_s, name in ((DAY_S, "d"), (HOUR_S, "h"), (MINUTE_S, "min")):
        if seconds >= 2 * unit_s:
            return f"{int(seconds // unit_s)} {name}"
    return f"{int(seconds)} s"


def rough_size(count: float) -> str:
    power = 0
    while count >= KIB and power < len(UNITS) - 1:
        count, power = count / KIB, power + 1
    return f"{count:.1f} {UNITS[power]}" if power else f"{count:.0f} B"


# --- stdout and stderr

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
        write_or_drop(sys.stderr.fileno(), buffer.getvalue().encode(errors="replace"))


def write_or_drop(descriptor: int, text: bytes) -> None:
    """Write `text` in chunks, giving up if the descriptor stays unwritable for half a second."""
    poll = select.poll()
    poll.register(descriptor, select.POLLOUT)
    # A pipe that polls as writable has room for PIPE_BUF bytes.
    with contextlib.suppress(OSError):
        while text and poll.poll(PATIENCE_MS):
            text = text[os.write(descriptor, text[: select.PIPE_BUF]) :]
