"""Logs the output of a hook, up to 64 KiB or 500 lines.

The pipe stays open until its last writer closes it or `finish` is called; otherwise a service
started by the hook would die of SIGPIPE. Excess output is discarded at a limited rate and without
copying, so that it cannot take CPU time from lease enforcement.
"""

import contextlib
import fcntl
import os
from collections.abc import Callable
from typing import Final

from watchdog.guardian.loop import EventLoop
from watchdog.timing.instant import MS

OUTPUT_MAX: Final = 64 * 1024
LINES_MAX: Final = 500
"""Lines are limited too, because each log line adds overhead to even the shortest output."""
CHUNK: Final = 16 * 1024
DRAIN_SIZE: Final = 1 << 20
DRAIN_GAP_NS: Final = 10 * MS
LINE_MAX: Final = 1000
LAST_READS: Final = OUTPUT_MAX // CHUNK + 1
"""Reads in `finish`: enough for OUTPUT_MAX, and bounded in case a process keeps writing."""
SPLICE_F_NONBLOCK: Final = 2


class HookOutput:
    """Reads a hook's output pipe until EOF or `finish`, and passes each line to `line`."""

    def __init__(self, fd: int, loop: EventLoop, line: Callable[[str], None]) -> None:
        self.is_open = True
        self._fd = fd
        self._loop = loop
        self._line = line
        self._left = OUTPUT_MAX
        self._lines_left = LINES_MAX
        self._rest = b""
        os.set_blocking(fd, False)
        with contextlib.suppress(OSError):  # over the user's pipe limit; discarding is then slower
            fcntl.fcntl(fd, fcntl.F_SETPIPE_SZ, DRAIN_SIZE)
        loop.watch(fd, self._on_readable)

    def finish(self) -> None:
        """Read the buffered output and close the pipe. Only for hooks that leave no daemons."""
        for _ in range(LAST_READS):
            if self.is_open and self._left > 0:
                self._on_readable()
        if self.is_open:
            self._flush()
            self._close()

    def _on_readable(self) -> None:
        if self._left <= 0:
            self._drain()
            return
        try:
            data = os.read(self._fd, min(CHUNK, self._left))
        except BlockingIOError:
            return
        self._left -= len(data)
        self._rest += data
        *lines, self._rest = self._rest.split(b"\n")
        for text in lines[: self._lines_left]:
            self._line(text[:LINE_MAX].decode(errors="replace"))
        self._lines_left -= len(lines)
        if self._lines_left <= 0:
            self._left, self._rest = 0, b""
        if not data or self._left <= 0 or len(self._rest) > LINE_MAX:
            self._flush()
        if not data:
            self._close()
        elif self._left <= 0:
            kept = f"{OUTPUT_MAX // 1024} KiB or {LINES_MAX} lines"
            self._line(f"(only the first {kept} are kept)")

    def _flush(self) -> None:
        if self._rest:
            self._line(self._rest[:LINE_MAX].decode(errors="replace"))
        self._rest = b""

    def _drain(self) -> None:
        nowhere = os.open(os.devnull, os.O_WRONLY | os.O_CLOEXEC)
        try:
            size = os.splice(self._fd, nowhere, DRAIN_SIZE, flags=SPLICE_F_NONBLOCK)
        except BlockingIOError:
            return
        finally:
            os.close(nowhere)
        if size == 0:
            self._close()
            return
        self._loop.forget(self._fd)
        self._loop.call_in(DRAIN_GAP_NS, self._watch_again)

    def _watch_again(self) -> None:
        if self.is_open:  # otherwise the descriptor number may have been reused
            self._loop.watch(self._fd, self._on_readable)

    def _close(self) -> None:
        self.is_open = False
        self._loop.forget(self._fd)
        os.close(self._fd)
