"""Decides how often a check may restart its service before the node gives up the VIP. Pure.

At most `limit` restarts run within `within_ms`. If one more is needed, the check gives up and acts
like on_fail = "release". It stays so until the check is UP, armed anew or reset. The window alone
does not end it: after `limit` useless restarts the service must not move back.
"""

import operator

from watchdog.timing.restart_budget import RestartBudget


class CheckRestarts:
    """The restarts of one check."""

    def __init__(self, limit: int, within_ms: int) -> None:
        self.budget = RestartBudget[int](limit, within_ms, operator.sub)
        self.ticket: int | None = None
        """The restart that is running now."""
        self.has_given_up = limit == 0
        self.note = ""
        """Error of the last restart; "" if it succeeded."""

    @property
    def count(self) -> int:
        """Number of restarts in the window; old ones are removed by `is_due`."""
        return len(self.budget.spent)

    def change(self, limit: int, within_ms: int) -> None:
        """Use other limits. Earlier restarts still count, and a check that gave up stays so."""
        if not limit or not self.budget.limit:
            self.has_given_up = limit == 0
        self.budget.limit, self.budget.window = limit, within_ms

    def is_due(self, now_ms: int) -> bool:
        """True if a service that is DOWN must be restarted now."""
        if self.ticket is not None or self.has_given_up:
            return False
        self.has_given_up = self.budget.is_exhausted(now_ms)
        return not self.has_given_up

    def started(self, now_ms: int, ticket: int) -> None:
        """Record that restart `ticket` has begun."""
        self.ticket = ticket
        self.budget.spend(now_ms)

    def ended(self, ticket: int, *, ok: bool, detail: str) -> bool:
        """Record the end of a restart. False if `ticket` is not the one that runs now."""
        if ticket != self.ticket:
            return False
        self.ticket = None
        self.note = "" if ok else f"restart failed: {detail}"
        return True

    def service_is_up(self) -> None:
        """The service is UP. Earlier restarts still count in the window."""
        self.has_given_up = self.budget.limit == 0
        self.note = ""

    def forget(self) -> None:
        """Clear the window, and ignore a restart that is still running."""
        self.budget.spent.clear()
        self.ticket = None
        self.service_is_up()
