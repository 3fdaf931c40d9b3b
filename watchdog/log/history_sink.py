"""Sends the log events of a process to its node's history, without ever blocking.

All processes of a node write to one socket that the main process keeps open, so entries are queued
while the history process is down or its disk hangs. Entries that do not fit are dropped, and their
number is logged once there is room again.
"""

import contextlib
import socket
from collections.abc import Mapping
from typing import Final

from watchdog.log.history_format import pack
from watchdog.log.line import EventRateLimiter, Value
from watchdog.timing import clock

ROOM: Final = 1 << 20
"""The requested socket buffer size. The kernel grants less: room for a few hundred entries."""
LOST: Final = "history_lost"
LEFT_OUT: Final = frozenset(
    ("peer_refused", "log_dropped", "log_lines_dropped", "command_refused", "recording")
)
"""Log events kept out of the history: they explain no failover, and can occur in floods."""
PER_S: Final = 1 / 60
"""How many entries per second each event name may add to the history after an initial burst. The
limit keeps a flapping check from displacing all other entries."""
FLAGS: Final = int(socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL)


def open_pair() -> tuple[socket.socket, socket.socket]:
    """Create the history socket. Return the reading end and the end that all processes write to."""
    readable, writable = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    writable.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, ROOM)
    readable.setblocking(False)
    return readable, writable


class HistorySink:
    """Sends one process's log entries to the history process. `part` names the sending process."""

    def __init__(self, writable: socket.socket, part: str) -> None:
        self._socket = writable
        self._part = part
        self._rate_limiter = EventRateLimiter(PER_S)
        self.lost = 0
        """The number of dropped entries that have not been reported yet."""

    def put(self, level: str, event: str, fields: Mapping[str, Value]) -> None:
        """Send one log entry to the history process; count it as lost if the socket is full."""
        if (
            event in LEFT_OUT
            or (held_back := self._rate_limiter.admit(event, clock.boot_s())) is None
        ):
            return
        if held_back:
            fields = {**fields, "held_back": held_back}
        if self.lost and self._send("warning", LOST, {"count": self.lost}):
            self.lost = 0
        if self.lost or not self._send(level, event, fields):
            self.lost += 1

    def _send(self, level: str, event: str, fields: Mapping[str, Value]) -> bool:
        packed = pack(self._part, level, event, fields, clock.wall_ms(), clock.now_ms())
        with contextlib.suppress(OSError):
            self._socket.send(packed, FLAGS)
            return True
        return False
