"""Limits how often a check may restart its service before the node releases the VIP. No I/O.

At most `limit` restarts run within `within_ms`. If another is needed, the check gives up and acts
like on_fail = "release" until it is UP, re-armed or reset. Expiry of the window does not undo that:
after `limit` failed restarts the VIP must not move back.
"""

import operator

from watchdog.timing.restart_budget import RestartBudget


class CheckRestarts:
    """The restart history and restart limit of one check."""

    def __init__(self, limit: int, within_ms: int) -> None:
        self.budget = RestartBudget[int](limit, within_ms, operator.sub)
        self.ticket: int | None = None
        """The request ID of the restart in progress, or None."""
        self.has_given_up = limit == 0
        self.note = ""
        """Error of the last restart; "" if it succeeded."""

    @property
    def count(self) -> int:
        """Number of restarts in the window; old ones are removed by `is_due`."""
        return len(self.budget.spent)

    def change(self, limit: int, within_ms: int) -> None:
        """Set new limits. Earlier restarts still count, and a check that gave up stays that way."""
        if not limit or not self.budget.limit:
            self.has_given_up = limit == 0
        self.budget.limit, self.budget.window = limit, within_ms

    def is_due(self, now_ms: int) -> bool:
        """Return whether to restart a DOWN service now; give up if the limit is reached."""
        if self.ticket is not None or self.has_given_up:
            return False
        self.has_given_up = self.budget.is_exhausted(now_ms)
        return not self.has_given_up

    def started(self, now_ms: int, ticket: int) -> None:
        self.ticket = ticket
        self.budget.spend(now_ms)

    def ended(self, ticket: int, *, ok: bool, detail: str) -> bool:
        """Record the result of a restart. Return False if `ticket` is not the one in progress."""
        if ticket != self.ticket:
            return False
        self.ticket = None
        self.note = "" if ok else f"restart failed: {detail}"
        return True

    def service_is_up(self) -> None:
        """Record that the service is UP again. Earlier restarts still count towards the limit."""
        self.has_given_up = self.budget.limit == 0
        self.note = ""

    def forget(self) -> None:
        self.budget.spent.clear()
        self.ticket = None
        self.service_is_up()
