"""Permits services for one tenure, and kills them when it ends.

For the deadline they are a server, as a database is. It needs no help from the service runner,
except for the services whose stop is owed (`service_groups`).
"""

from collections.abc import Callable

from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.resources.postgres_terminator import LOOK_NS
from watchdog.guardian.resources.service_groups import PREFIX, ServiceGroups
from watchdog.guardian.rules.actions import Input, ServerKilled, VipsAdded
from watchdog.plan.model import Plan


class ServiceTerminator:
    """`feed` takes the inputs for the deadline."""

    def __init__(
        self, plan: Plan, loop: EventLoop, log: GuardianLog, feed: Callable[[Input], None], tag: str
    ) -> None:
        self.name = PREFIX + tag
        self.is_ending = False
        """True while a killed process is left."""
        self._names = {service.name for service in plan.node.services}
        self._groups = ServiceGroups(self.name) if self._names else None
        self._loop = loop
        self._log = log
        self._feed = feed
        self._is_waiting = False

    @property
    def is_stop_owed(self) -> bool:
        """True while a configured service needs the stop of its agent."""
        return self._groups is not None and not self._names.isdisjoint(self._groups.owed())

    def permit(self, epoch: int) -> None:
        """Let services start. If that fails, the node goes off again."""
        assert self._groups, "a permit without services"
        try:
            self._groups.permit(epoch)
        except OSError as error:
            self._feed(VipsAdded(ok=False, why=f"no cgroup for the services: {error}"))

    def end(self, name: str) -> None:
        """Kill them, also those of an earlier guardian. The deadline repeats this until the end."""
        groups = self._groups = self._groups or ServiceGroups(self.name)
        had_killed = groups.has_killed
        self.is_ending = bool(groups.end())
        if groups.has_killed and not had_killed:
            self._log.warning("services_killed")
        if self.is_ending and not self._is_waiting:
            self._is_waiting = True
            self._loop.call_in(LOOK_NS, lambda: self._look_again(name))
        elif not self.is_ending and not self.is_stop_owed:
            self._feed(ServerKilled(name))

    def close(self) -> None:
        """Remove the cgroups that are not needed any more."""
        if self._groups:
            self._groups.tidy()

    def _look_again(self, name: str) -> None:
        self._is_waiting = False
        if self.is_ending:
            self.end(name)
