"""Notifies the service manager (systemd): ready, stopping, alive, and a status line.

Without NOTIFY_SOCKET nothing is sent, and a manager that does not read is no fault. Only the
guardian's loop sends the pings, because a loop that hangs keeps no deadline. Theory: sd_notify(3),
sd_watchdog_enabled(3).
"""

import contextlib
import os
import socket
from collections.abc import Callable
from typing import Final

from watchdog.guardian.loop import EventLoop
from watchdog.timing.instant import SECOND

PERIOD_NS: Final = SECOND
"""How often the status is checked if the manager expects no pings."""
STATUS_MAX: Final = 200
SPARE_NS: Final = 5 * SECOND
"""Time for the clean-up after the last time limit of a stop."""
_NS_PER_US: Final = 1_000


def nothing() -> str:
    """An empty status."""
    return ""


class SystemdNotifier:
    """The datagram socket from the environment, if there is one."""

    def __init__(self, environ: dict[str, str]) -> None:
        path = environ.get("NOTIFY_SOCKET", "")
        self._address = "\0" + path[1:] if path.startswith("@") else path
        self._ping_ns = _ping_ns(environ) if path else 0
        self._shown = ""

    @property
    def wants_pings(self) -> bool:
        """True if the manager kills the daemon when its pings stop (WatchdogSec=)."""
        return self._ping_ns > 0

    def tell(self, state: str) -> None:
        """Send `state`, such as READY=1."""
        if not self._address:
            return
        with contextlib.suppress(OSError):
            channel = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)
            try:
                channel.setblocking(False)
                channel.sendto(state.encode(), self._address)
            finally:
                channel.close()

    def stopping(self, most_ns: int) -> None:
        """The daemon stops, and may need `most_ns` for that, whatever TimeoutStopSec= says."""
        self.tell(f"STOPPING=1\nEXTEND_TIMEOUT_USEC={(most_ns + SPARE_NS) // _NS_PER_US}")

    def arm(self, loop: EventLoop, status: Callable[[], str] = nothing) -> None:
        """Ping now and at each interval, from `loop`. Send the status when it has changed."""
        if not self._address:
            return
        words = ["WATCHDOG=1"] if self.wants_pings else []
        shown = " ".join(status().split())[:STATUS_MAX]
        if shown != self._shown:
            self._shown = shown
            words.append(f"STATUS={shown}")
        if words:
            self.tell("\n".join(words))
        loop.call_in(self._ping_ns or PERIOD_NS, lambda: self.arm(loop, status))


def _ping_ns(environ: dict[str, str]) -> int:
    """Half of the manager's timeout; 0 if it has none, or expects pings of another process."""
    period, pid = environ.get("WATCHDOG_USEC", ""), environ.get("WATCHDOG_PID", "")
    if not period.isdecimal() or pid not in {"", str(os.getpid())}:
        return 0
    return int(period) * _NS_PER_US // 2


def from_environment() -> SystemdNotifier:
    """The service manager that started this process, if there is one."""
    return SystemdNotifier(dict(os.environ))
