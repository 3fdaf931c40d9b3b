"""Permits services to run under a lease, and kills them when it expires.

This needs no help from the service runner, except for services that only their agent can stop
(`owed` in `service_groups`).
"""

from collections.abc import Callable

from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.resources.postgres_terminator import POLL_NS
from watchdog.guardian.resources.service_groups import PREFIX, ServiceGroups
from watchdog.guardian.rules.actions import Input, ServicesKilled, VipsAdded
from watchdog.guardian.rules.policy import policy_of
from watchdog.plan.model import Plan


class ServiceTerminator:
    """Creates and revokes the services' permit. `feed` queues an input for `Deadline`."""

    def __init__(
        self, plan: Plan, loop: EventLoop, log: GuardianLog, feed: Callable[[Input], None], tag: str
    ) -> None:
        self._tree = PREFIX + tag
        self.is_killing = False
        self._names = {service.name for service in plan.node.services}
        self._groups = ServiceGroups(self._tree) if policy_of(plan).has_services else None
        self._loop = loop
        self._log = log
        self._feed = feed
        self._is_waiting = False

    @property
    def is_stop_owed(self) -> bool:
        """True while a configured service still has to be stopped by its agent."""
        return self._groups is not None and not self._names.isdisjoint(self._groups.owed())

    def permit(self, epoch: int) -> None:
        """Allow services to start in `epoch`. A failure makes the node de-escalate."""
        assert self._groups, "a permit without services"
        try:
            self._groups.permit(epoch)
        except OSError as error:
            self._feed(VipsAdded(ok=False, why=f"no cgroup for the services: {error}"))

    def end(self) -> None:
        """Kill all exclusive services, also a previous guardian's. Retried until ServicesKilled."""
        groups = self._groups = self._groups or ServiceGroups(self._tree)
        had_killed = groups.has_killed
        self.is_killing = bool(groups.end())
        if groups.has_killed and not had_killed:
            self._log.warning("services_killed")
        if self.is_killing and not self._is_waiting:
            self._is_waiting = True
            self._loop.call_in(POLL_NS, self._poll_again)
        elif not self.is_killing and not self.is_stop_owed:
            self._feed(ServicesKilled())

    def close(self) -> None:
        if self._groups:
            self._groups.tidy()

    def _poll_again(self) -> None:
        self._is_waiting = False
        if self.is_killing:
            self.end()
