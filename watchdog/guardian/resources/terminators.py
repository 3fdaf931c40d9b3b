"""Kills the PostgreSQL primary and the services when the lease expires.

The PostgreSQL manager process registers the server in advance, because the manager may be dead or
hung by then. Services are killed without help from their manager, except those that only their
resource agent can stop.
"""

from collections.abc import Callable
from typing import Final

from watchdog.child.packets import ServerFound
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.resources import database
from watchdog.guardian.resources.database import ProcessKiller
from watchdog.guardian.resources.service_groups import PREFIX, ServiceGroups
from watchdog.guardian.rules.actions import (
    Input,
    ServerKilled,
    ServerRegistered,
    ServicesKilled,
    VipsAdded,
)
from watchdog.guardian.rules.policy import policy_of
from watchdog.plan.model import Plan
from watchdog.timing.instant import MS

POLL_NS: Final = 2 * MS
"""Poll interval after a kill. The kernel has no event for the exit of all killed processes."""


class PostgresTerminator:
    """Kills the registered PostgreSQL server. `feed` reports results to the lease state machine."""

    def __init__(self, loop: EventLoop, log: GuardianLog, feed: Callable[[Input], None]) -> None:
        self.owner = 0
        """The uid whose servers the PostgreSQL manager may register; 0 for any."""
        self.store: Callable[[str], None] = lambda _: None
        """Passes the server's identity to the backup (sentinel) process."""
        self.ports: tuple[int, ...] = ()
        """The TCP ports of the primary that was registered last."""
        self._loop = loop
        self._log = log
        self._feed = feed
        self._killers: dict[str, ProcessKiller | None] = {}
        self._killing = ""
        self._is_waiting = False

    @property
    def is_killing(self) -> bool:
        return bool(self._killing)

    def name(self, found: ServerFound) -> str:
        """Register a primary to kill at lease expiry. Return why that is impossible, or ""."""
        text = ""
        if found.is_primary:
            try:
                server = database.identify(found.pid, self.owner, is_alone=found.is_alone)
            except OSError as error:
                return error.strerror or str(error)
            text = server.text
            if not text:
                return f"its paths are too long, or not printable: {server.directory!r}"
            self._killers[text] = ProcessKiller(server)
            try:
                self.ports = database.ports_of(server)
            except OSError as error:
                self._log.warning("gate_unavailable", why=f"cannot find PostgreSQL's port: {error}")
        for other in self._killers.keys() - {text, self._killing}:
            self._forget(other)
        self.store(text)
        self._feed(ServerRegistered(text))
        return ""

    def end(self, text: str) -> None:
        """Kill the server with the serialized identity `text`, and report when it has exited."""
        if text != self._killing:
            self._killing = text
            self._killers.setdefault(text, ProcessKiller.of(text))
        self._poll_now()

    def _poll_now(self) -> None:
        killer = self._killers.get(self._killing)
        is_first = killer is not None and not killer.has_killed
        left = killer.end() if killer else ""
        if left and is_first:
            self._log.warning("server_killed", left=left)
        if left:
            if not self._is_waiting:
                self._is_waiting = True
                self._loop.call_in(POLL_NS, self._poll_again)
            return
        if killer and killer.blocked:
            self._log.warning("server_blocked", processes=len(killer.blocked))
        ended, self._killing = self._killing, ""
        self._forget(ended)
        self._feed(ServerKilled(ended))

    def _poll_again(self) -> None:
        self._is_waiting = False
        if self._killing:
            self._poll_now()

    def _forget(self, text: str) -> None:
        killer = self._killers.pop(text, None)
        if killer:
            killer.close()


def kill_leftover(server: str, log: GuardianLog) -> None:
    """Send SIGKILL to a dead guardian's primary. The first teardown waits for its exit."""
    if killer := ProcessKiller.of(server):
        if left := killer.end():
            log.warning("server_killed", left=left)
        killer.close()


class ServiceTerminator:
    """Lets services start under a lease, and kills them when it ends. `feed` receives results."""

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
        return self._groups is not None and not self._names.isdisjoint(self._groups.owed())

    def follow(self, plan: Plan) -> None:
        """Adopt a reloaded configuration. A removed service may still owe its stop."""
        self._names |= {service.name for service in plan.node.services}
        if policy_of(plan).has_services:
            self._groups = self._groups or ServiceGroups(self._tree)

    def permit(self, epoch: int) -> None:
        """Allow services to start in `epoch`. A failure makes the node give up its lease."""
        assert self._groups, "a permit without services"
        try:
            self._groups.permit(epoch)
        except OSError as error:
            self._feed(VipsAdded(ok=False, why=f"no cgroup for the services: {error}"))

    def end(self) -> None:
        """Kill the coordinator-only services, even a previous guardian's; repeat until all exit."""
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
