"""The guardian's non-blocking log on stderr, one line per event.

Lines that cannot be written immediately wait in a short queue. On overflow they are dropped, and
their count is logged later. A hung log reader therefore cannot delay lease enforcement.
"""

import os
import select
import socket
import stat
from collections import deque
from typing import Final

from watchdog.log import line as lines
from watchdog.log.events import AlarmEvent, InfoEvent, WarningEvent
from watchdog.log.line import Also, Level, LogStyle
from watchdog.timing import clock

QUEUE_MAX: Final = 256


class GuardianLog:
    """Writes log events to the descriptor `fd` without ever waiting for its reader."""

    def __init__(self, fd: int, *, is_json: bool, node: str, also: Also | None = None) -> None:
        """`also` receives a copy of each event and must not block."""
        self._fd = fd
        self._also = also
        self._style = LogStyle(node, "guardian", is_json)
        self._queue: deque[bytes] = deque()
        self._dropped = 0
        self._socket: socket.socket | None = None
        mode = os.fstat(fd).st_mode
        if stat.S_ISSOCK(mode):
            self._socket = socket.socket(fileno=os.dup(fd))
        elif stat.S_ISFIFO(mode):
            self._fd = _without_blocking(fd)

    def use_json(self, *, is_json: bool) -> None:
        self._style = self._style._replace(as_json=is_json)

    def info(self, event: InfoEvent, **fields: str | int) -> None:
        self._put("info", event, fields)

    def warning(self, event: WarningEvent, **fields: str | int) -> None:
        self._put("warning", event, fields)

    def alarm(self, event: AlarmEvent, **fields: str | int) -> None:
        self._put("alarm", event, fields)

    def _put(self, level: Level, event: str, fields: dict[str, str | int]) -> None:
        if self._also is not None:
            self._also(level, event, fields)
        line = lines.line(self._style, level, event, fields, clock.timestamp())
        self._queue.append(lines.cut_for_pipe(line))
        self.flush()
        while len(self._queue) > QUEUE_MAX:
            self._queue.pop()
            self._dropped += 1

    def flush(self) -> None:
        while self._queue and self._write(self._queue[0]):
            self._queue.popleft()
        if self._dropped and not self._queue:
            dropped, self._dropped = self._dropped, 0
            self.warning("log_dropped", count=dropped)

    def _write(self, line: bytes) -> bool:
        """Write or discard one line. Return False if it must be retried later."""
        try:
            if self._socket:
                self._socket.send(line, socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL)
                return True
            poll = select.poll()
            poll.register(self._fd, select.POLLOUT)
            if not poll.poll(0):
                return False
            os.write(self._fd, line)
        except BlockingIOError:
            return False
        except OSError:
            return True  # the reader is gone, or the disk is full: the line is lost
        return True


def _without_blocking(fd: int) -> int:
    """Reopen a pipe as non-blocking, because another writer may fill it after we have polled it."""
    try:
        return os.open(f"/proc/self/fd/{fd}", os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return fd
