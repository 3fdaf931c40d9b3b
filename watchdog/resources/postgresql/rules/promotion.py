"""The steps of a promotion, and what happens when it is abandoned.

PostgreSQL cannot cancel `pg_promote()`: a request that has timed out may complete at any later
time. So a server that was asked to promote counts as a primary until it has been seen stopped.

1. The PostgreSQL manager (keeper) stores the new timeline as unconfirmed (`KeeperRecord.fork`).
2. It registers the server with the privileged guardian process, and lets the node request the VIPs.
3. The guardian accepts the lease but does not add the VIPs yet. From now on it kills the server
   when the lease expires, whatever happens to the keeper (docs/internals/election.md, rule G15).
4. If `fence` is configured, the former coordinator is fenced.
5. The keeper calls `pg_promote()`. The VIPs are added once a quorum has confirmed the new primary.

The keeper stops the server if the call fails, or if the node steps down before the call completes.
"""

from typing import Final

from watchdog.resources.postgresql.rules.actions import (
    Action,
    AwaitLease,
    Promote,
    RegisterPromotion,
    StopServer,
)
from watchdog.resources.postgresql.rules.record import KeeperRecord
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState

FAILURE_MS: Final = 60_000
"""How long other standbys are preferred after a failed promotion."""


class Promotion:
    """Tracks a promotion of the local standby.

    `has_guardian_support` is False under a guardian process of version 0.2.0, which cannot bind the
    server to the lease before the promotion.
    """

    def __init__(self, *, has_guardian_support: bool) -> None:
        self._has_guardian_support = has_guardian_support
        self._is_initialized = False
        self._epoch = 0
        self.chosen: Promote | None = None
        """The promotion in progress. Later answers of other standbys no longer change it."""
        self._steps_done: set[type] = set()
        self._failed_in = 0
        self._now_ms = 0
        self._failed_ms: int | None = None
        self.requested_in = 0
        """The epoch of a pending `pg_promote()`; 0 once it is confirmed or the server is down."""
        self.registered_in = 0
        """The last epoch in which the node may ask for the VIPs before there is a primary."""

    def update(self, server: ServerState, stored: KeeperRecord, epoch: int, now_ms: int) -> None:
        if not self._is_initialized:  # the previous process may have called pg_promote()
            self._is_initialized, self.requested_in = True, stored.promoted_in
        is_confirmed = server.role is ServerRole.PRIMARY and not stored.fork
        if server.role is ServerRole.ABSENT or is_confirmed:
            self.requested_in = 0
        if server.role is ServerRole.ABSENT or is_confirmed or epoch != self._epoch:
            self.chosen, self._steps_done = None, set()
        self._epoch, self._now_ms = epoch, now_ms

    @property
    def has_failed(self) -> bool:
        """True if `pg_promote()` failed in this epoch, so that the node must resign."""
        return 0 < self._epoch == self._failed_in

    @property
    def has_failed_recently(self) -> bool:
        """True for a minute after a failed promotion, so that other standbys are tried first."""
        return self._failed_ms is not None and self._now_ms - self._failed_ms < FAILURE_MS

    @property
    def is_abandoned(self) -> bool:
        """True if a pending `pg_promote()` is no longer allowed but could still complete."""
        return self.requested_in > 0 and (self.requested_in != self._epoch or self.has_failed)

    def next_step(self, promote: Promote) -> Action | None:
        """Return the promotion's next action, if any. Store its timeline ID on disk beforehand."""
        self.chosen = promote
        steps: list[Action] = [RegisterPromotion(promote.epoch), AwaitLease(promote.epoch)]
        steps = [*steps, promote] if self._has_guardian_support else [promote]
        return next((step for step in steps if type(step) not in self._steps_done), None)

    def begun(self, action: Action) -> None:
        if isinstance(action, Promote):
            self.requested_in = action.epoch

    def ended(self, action: Action, *, is_done: bool) -> None:
        match action:
            case StopServer() if is_done:
                self.requested_in = 0
            case Promote(epoch) if not is_done:
                self._failed_ms = self._now_ms
                self._failed_in = epoch if self.requested_in else self._failed_in
            case RegisterPromotion(epoch) | AwaitLease(epoch) | Promote(epoch) if is_done:
                if self.chosen is not None and epoch == self._epoch:
                    self._steps_done.add(type(action))
                    self.registered_in = epoch if self._has_guardian_support else 0
