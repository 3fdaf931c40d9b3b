"""Decides when child processes are started, killed and restarted, and when the daemon exits.

Each node process prepares a message that gives up its leases (exit release). The guardian sends it
only after the process has exited and VIPs and resources are confirmed released
(docs/internals/election.md, G7). The next node process is started after that confirmation, or at
lease expiry if that comes first. It stays in the state LOADING until the confirmation.

A *helper* is a long-lived child other than the node process. No lease deadline depends on a helper.
It is started once the node process is up, and survives restarts of that process. After a crash it
is restarted with exponential backoff, or after a minute if it rejected its configuration. If it
ignores SIGTERM, SIGKILL follows.
"""

from collections import deque
from enum import Enum
from typing import Final

from watchdog.child.packets import ArmExitRelease
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.policy import Due, Policy
from watchdog.timing.instant import MS, SECOND, Instant

RELEASE_COPIES: Final = 3
RELEASE_GAP_NS: Final = 20 * MS
RELEASES_MAX: Final = 4
RESTART_MIN_NS: Final = 50 * MS
RESTART_MAX_NS: Final = 5 * SECOND
STEADY_NS: Final = 10 * SECOND
VOTING_MAX_NS: Final = 3600 * SECOND
"""The longest time by which a node process can delay its shutdown, by reporting that the
coordinator still needs its vote."""
STOPPED: Final = act.ExitGuardian(0, "stopped as asked")
EXIT_REFUSED: Final = 2
"""Exit code of a process that rejects its configuration, so a quick restart would not help."""
START_FAILED: Final = 127
"""Stands in for the exit code of a process that could not be spawned, as in a shell."""


class RestartBackoff:
    """Computes the delay before a process is restarted.

    The delay doubles with each exit, and is reset once the process has run for STEADY_NS.
    """

    def __init__(self) -> None:
        self._failures = 0

    def next_delay_ns(self, now: Instant, started_at: Instant | None) -> int:
        """Count an exit and return the delay. `started_at` is None if the process never ran."""
        if started_at is not None and Due(started_at, STEADY_NS).is_past(now):
            self._failures = 0
        delay_ns = min(RESTART_MIN_NS << min(self._failures, 16), RESTART_MAX_NS)
        self._failures += 1
        return delay_ns


class NodeSupervisor:
    """Tracks the node process, and the exit releases that have yet to be sent."""

    def __init__(self, policy: Policy, now: Instant) -> None:
        self.is_alive = False
        self.is_up = False
        """True once the process has sent its first packet, NodeUp."""
        self.is_ignored = False
        self.is_restart = False
        self._voting_until: Due | None = None
        self._is_killed = False
        self.stop_timeout_ns = policy.stop_timeout_ns
        self._is_starting = False
        self._started_at = now
        self._backoff = RestartBackoff()
        self._start_at: Due | None = None
        self._exit_release: ArmExitRelease | None = None
        self._releases_pending: deque[ArmExitRelease] = deque(maxlen=RELEASES_MAX)
        self._releases_due: deque[tuple[Due, ArmExitRelease]] = deque(
            maxlen=RELEASES_MAX * RELEASE_COPIES
        )
        self._stop_by: Due | None = None
        self._exit_by: Due | None = None
        self._exit: act.ExitGuardian | None = None

    @property
    def is_stopping(self) -> bool:
        return self._exit is not None

    @property
    def is_voting(self) -> bool:
        """True if the node process is stopping, but keeps voting for the coordinator."""
        return self.is_alive and self._voting_until is not None

    @property
    def dues(self) -> list[Due]:
        dues = [due for due, _ in self._releases_due] if self._releases_due else []
        if self._start_at:
            dues.append(self._start_at)
        if self._exit_by:
            dues.append(self._exit_by)
        if self._stop_by and self.is_alive:
            dues.append(self._stop_by)
        return dues

    def begin(self, now: Instant) -> None:
        self._start_at = Due(now, 0)

    def on_started(self, now: Instant) -> None:
        assert self._is_starting, "a node process that was not started"
        self._is_starting, self.is_alive, self.is_up = False, True, False
        self.is_ignored = self._is_killed = False
        self._started_at = now

    def arm(self, exit_release: ArmExitRelease) -> None:
        self._exit_release = exit_release

    def force_kill(self, why: str) -> list[act.Action]:
        """Kill the node process, and ignore its packets from now on."""
        self.close()
        if not self.is_alive or self._is_killed:
            return []
        self._is_killed = True
        return [act.KillNode(why)]

    def close(self) -> None:
        self.is_ignored, self.is_up = True, False

    def on_exited(self, now: Instant, code: int) -> None:
        """Schedule a restart of the node process, and queue the release of its lease."""
        delay = self._backoff.next_delay_ns(now, self._started_at if self.is_alive else None)
        self.is_alive = self.is_up = self._is_starting = False
        if self._exit_release:
            self._releases_pending.append(self._exit_release)
        self._exit_release = None
        self._stop_by = None
        if code == EXIT_REFUSED and not self._exit:
            self._exit = act.ExitGuardian(
                EXIT_REFUSED, "the node process refuses its configuration"
            )
            self._exit_by = Due(now, self.stop_timeout_ns)
        self._start_at = None if self._exit else Due(now, delay)

    def stop(self, now: Instant, end: act.ExitGuardian = STOPPED) -> None:
        """Begin a time-limited shutdown, unless one has begun; `end` is the final exit action."""
        if self._exit:
            return
        self._exit = end
        self._start_at = None
        self._stop_by = Due(now, self.stop_timeout_ns)
        self._exit_by = Due(now, 2 * self.stop_timeout_ns)

    def on_still_voting(self, now: Instant) -> None:
        """Give a stopping node process more time, because the coordinator still needs its vote.

        The process must keep asking for this, so it is still killed if it hangs.
        """
        if self._stop_by is None:
            return
        self._voting_until = self._voting_until or Due(now, VOTING_MAX_NS)
        if not self._voting_until.is_past(now):
            self._stop_by = Due(now, self.stop_timeout_ns)
            self._exit_by = Due(now, 2 * self.stop_timeout_ns)

    def on_off(self, now: Instant, *, is_exit_release_allowed: bool) -> list[act.Action]:
        """Schedule the pending exit releases, now that VIPs and resources are confirmed released.

        If the de-escalation hook failed, drop them instead, so that the peers wait for the lease to
        expire.
        """
        if self._releases_pending and not is_exit_release_allowed:
            self._releases_pending.clear()
            return [
                act.WriteLog(
                    "will_withheld", "de-escalation failed; peers wait for the lease to expire"
                )
            ]
        for exit_release in self._releases_pending:
            self._releases_due.extend(
                (Due(now, i * RELEASE_GAP_NS), exit_release) for i in range(RELEASE_COPIES)
            )
        self._releases_pending.clear()
        return []

    def poll(
        self, now: Instant, *, is_off: bool, hard: Due | None, is_saving: bool
    ) -> list[act.Action]:
        """Return the actions that are due.

        `is_off` means that VIPs and resources are released, and `hard` is the deadline for that. A
        clean exit also waits while the state file `is_saving`.
        """
        actions: list[act.Action] = []
        while self._releases_due and self._releases_due[0][0].is_past(now):
            actions.append(act.SendExitRelease(self._releases_due.popleft()[1]))
        may_start = is_off or (hard is not None and hard.is_past(now))
        if self._start_at and self._start_at.is_past(now) and may_start:
            self._start_at = None
            self._is_starting = True
            actions.append(act.StartNode())
        if self._stop_by and self._stop_by.is_past(now) and self.is_alive:
            self._stop_by = None
            actions += self.force_kill("did not stop in time")
        return actions + self._poll_exit(now, is_off=is_off and not is_saving)

    def _poll_exit(self, now: Instant, *, is_off: bool) -> list[act.Action]:
        if not self._exit or self.is_alive or self._is_starting:
            return []
        if is_off and not self._releases_due:
            return [self._exit]
        if self._exit_by and self._exit_by.is_past(now):
            return [act.ExitGuardian(1, "could not confirm the teardown of VIPs and resources")]
        return []


# --- helpers

HELPER_REFUSED_NS: Final = 60 * SECOND
HELPER_STOP_NS: Final = SECOND


class HelperAction(Enum):
    START = "start"
    TERMINATE = "SIGTERM"
    KILL = "SIGKILL"


class HelperSupervisor:
    """Schedules the starts and signals of one helper. The caller executes what `poll` returns."""

    def __init__(self) -> None:
        self.is_alive = False
        self._is_stopping = False
        self._has_got_sigterm = False
        self._has_got_sigkill = False
        self._backoff = RestartBackoff()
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
        self._is_stopping, self._backoff = False, RestartBackoff()
        if not self.is_alive:
            self._start_at = Due(now, 0)

    def on_started(self, now: Instant) -> None:
        assert not self.is_alive, "two processes of one helper"
        self.is_alive, self._changed_at = True, now
        self._has_got_sigterm = self._has_got_sigkill = False

    def on_exited(self, now: Instant, code: int) -> int | None:
        """Record an exit or a failed spawn. Return the restart delay in ns, or None if stopping."""
        delay = self._backoff.next_delay_ns(now, self._changed_at if self.is_alive else None)
        self.is_alive, self._kill_at = False, None
        self._changed_at = now
        if code == EXIT_REFUSED:
            delay = HELPER_REFUSED_NS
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
            self._kill_at = self._kill_at or Due(now, HELPER_STOP_NS)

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
