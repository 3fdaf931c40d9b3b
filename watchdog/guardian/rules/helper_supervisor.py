"""Decides when a child other than the node process (a helper) is started, restarted and stopped.

No lease deadline depends on a helper. It is started once the node process is up, and survives
restarts of that process. After a crash it is restarted with exponential backoff, or after a minute
if it rejected its configuration. If it ignores SIGTERM, SIGKILL follows.
"""

from enum import Enum
from typing import Final

from watchdog.guardian.rules.due import Due
from watchdog.timing.instant import MS, SECOND, Instant

RESTART_MIN_NS: Final = 50 * MS
RESTART_MAX_NS: Final = 5 * SECOND
STEADY_NS: Final = 10 * SECOND
REFUSED_NS: Final = 60 * SECOND
STOP_NS: Final = SECOND
EXIT_REFUSED: Final = 2


class HelperAction(Enum):
    START = "start"
    TERMINATE = "SIGTERM"
    KILL = "SIGKILL"


class HelperSupervisor:
    def __init__(self) -> None:
        self.is_alive = False
        self._is_stopping = False
        self._has_got_sigterm = False
        self._has_got_sigkill = False
        self._failures = 0
        self._changed_at: Instant | None = None
        self._start_at: Due | None = None
        self._kill_at: Due | None = None

    @property
    def is_over(self) -> bool:
        return self._is_stopping and not self.is_alive

    @property
    def dues(self) -> list[Due]:
        return [due for due in (self._start_at, self._kill_at) if due]

    def allow(self, now: Instant) -> None:
        """Schedule the first start, once the node process is up. Later calls do nothing."""
        if self._changed_at is None and self._start_at is None and not self._is_stopping:
            self._start_at = Due(now, 0)

    def renew(self, now: Instant) -> None:
        """Start the helper process now for a reload, cancelling any restart backoff or stop."""
        self._is_stopping, self._failures = False, 0
        if not self.is_alive:
            self._start_at = Due(now, 0)

    def on_started(self, now: Instant) -> None:
        assert not self.is_alive, "two processes of one helper"
        self.is_alive, self._changed_at = True, now
        self._has_got_sigterm = self._has_got_sigkill = False

    def on_exited(self, now: Instant, code: int) -> int | None:
        """Record an exit or a failed spawn. Return the restart delay in ns, or None if stopping."""
        lived = self._changed_at if self.is_alive else None
        was_steady = lived is not None and Due(lived, STEADY_NS).is_past(now)
        self.is_alive, self._kill_at = False, None
        self._changed_at = now
        self._failures = 0 if was_steady else self._failures
        delay = min(RESTART_MIN_NS << min(self._failures, 16), RESTART_MAX_NS)
        self._failures += 1
        if code == EXIT_REFUSED:
            delay = REFUSED_NS
        self._start_at = None if self._is_stopping else Due(now, delay)
        return None if self._is_stopping else delay

    def force_kill(self, now: Instant, grace_ns: int = 0) -> None:
        """Kill a misbehaving helper after `grace_ns`. It is restarted after the usual backoff."""
        if self.is_alive:
            self._kill_at = Due(now, grace_ns)

    def stop(self, now: Instant) -> None:
        if self._is_stopping:
            return
        self._is_stopping = True
        self._start_at = None
        if self.is_alive and not self._has_got_sigkill:
            self._kill_at = self._kill_at or Due(now, STOP_NS)

    def poll(self, now: Instant) -> list[HelperAction]:
        actions: list[HelperAction] = []
        if self._start_at and self._start_at.is_past(now):
            self._start_at = None
            actions.append(HelperAction.START)
        if self._is_stopping and self.is_alive and not self._has_got_sigterm:
            self._has_got_sigterm = True
            actions.append(HelperAction.TERMINATE)
        if self._kill_at and self._kill_at.is_past(now):
            self._kill_at, self._has_got_sigkill = None, True
            actions.append(HelperAction.KILL)
        return actions
