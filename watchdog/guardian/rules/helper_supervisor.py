"""When a helper process (lifecheck, web) is started, started again, and stopped.

No deadline depends on a helper. It is started when the node process is up, and goes on while the
node process restarts. If it dies it is started again, each time after a longer delay, and only
after REFUSED_NS if it refuses its configuration. Nothing here waits for its end: if it does not end
in time, SIGKILL follows. Pure.
"""

from enum import Enum
from typing import Final

from watchdog.guardian.rules.due import Due
from watchdog.timing.instant import MS, SECOND, Instant

RESTART_MIN_NS: Final = 50 * MS
RESTART_MAX_NS: Final = 5 * SECOND
STEADY_NS: Final = 10 * SECOND
REFUSED_NS: Final = 60 * SECOND
"""Delay before a helper that refuses its configuration is started again."""
STOP_NS: Final = SECOND
EXIT_REFUSED: Final = 2


class HelperAction(Enum):
    """What to do with the helper now."""

    START = "start"
    TERMINATE = "SIGTERM"
    KILL = "SIGKILL"


class HelperSupervisor:
    """The state of one helper. At most one process of it is alive."""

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
        """True if it was asked to stop and no process of it is alive."""
        return self._is_stopping and not self.is_alive

    @property
    def dues(self) -> list[Due]:
        """When `look` has something to do."""
        return [due for due in (self._start_at, self._kill_at) if due]

    def allow(self, now: Instant) -> None:
        """The node process is up: start the helper. Later calls do nothing."""
        if self._changed_at is None and self._start_at is None and not self._is_stopping:
            self._start_at = Due(now, 0)

    def renew(self, now: Instant) -> None:
        """A new plan needs this helper: start it without delay, also if it was stopped before."""
        self._is_stopping, self._failures = False, 0
        if not self.is_alive:
            self._start_at = Due(now, 0)

    def on_started(self, now: Instant) -> None:
        """The process exists."""
        assert not self.is_alive, "two processes of one helper"
        self.is_alive, self._changed_at = True, now
        self._has_got_sigterm = self._has_got_sigkill = False

    def on_exited(self, now: Instant, code: int) -> int | None:
        """It has ended, or could not be started. Returns the delay of the next start in ns.

        None: no other one is started.
        """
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

    def condemn(self, now: Instant, grace_ns: int = 0) -> None:
        """It broke a rule: kill it in `grace_ns`, if it has not ended. The usual delay follows."""
        if self.is_alive:
            self._kill_at = Due(now, grace_ns)

    def stop(self, now: Instant) -> None:
        """Start no more processes of it, and end the one that is alive."""
        if self._is_stopping:
            return
        self._is_stopping = True
        self._start_at = None
        if self.is_alive and not self._has_got_sigkill:
            self._kill_at = self._kill_at or Due(now, STOP_NS)

    def look(self, now: Instant) -> list[HelperAction]:
        """What is due."""
        orders: list[HelperAction] = []
        if self._start_at and self._start_at.is_past(now):
            self._start_at = None
            orders.append(HelperAction.START)
        if self._is_stopping and self.is_alive and not self._has_got_sigterm:
            self._has_got_sigterm = True
            orders.append(HelperAction.TERMINATE)
        if self._kill_at and self._kill_at.is_past(now):
            self._kill_at, self._has_got_sigkill = None, True
            orders.append(HelperAction.KILL)
        return orders
