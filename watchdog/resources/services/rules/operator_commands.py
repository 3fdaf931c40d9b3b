"""This process's copy of the replicated `quorumdog service` commands (stop, restart, reset).

The election process stores and replicates the commands. This process also sends and stores them
itself, as `payload.LegacyOrder` explains.
"""

from collections.abc import Callable, Collection, Iterable
from typing import Final

from watchdog.core.maintenance import (
    RESET,
    RESTART,
    SERVICE_KINDS,
    STOP,
    Subject,
    has_ended,
    subject_of,
    supersedes,
)
from watchdog.core.messages import MaintenanceEntry
from watchdog.resources.services.rules.events import Signal
from watchdog.resources.services.rules.payload import (
    cut,
)

BY_SIZE_MAX: Final = 32
REASON_SIZE_MAX: Final = 100
"""The limits of a command's author and reason. With longer texts, the commands for 16 services
would not fit into a slot of the state file."""


class OperatorCommands:
    """The latest operator commands for this node's services. Each restart or reset runs once."""

    def __init__(
        self,
        me: str,
        services: Collection[str],
        stored: Iterable[MaintenanceEntry],
        apply: Callable[[str, Signal], None],
    ) -> None:
        self._me = me
        self._services, self._apply = services, apply
        self.known: dict[Subject, MaintenanceEntry] = {
            subject_of(entry): entry for entry in stored if entry.node in services
        }
        self.latest: tuple[MaintenanceEntry, ...] = ()
        """The last command that was issued on this node, if any."""

    def forget_removed(self) -> None:
        """Drop this process's copy of the commands for services that a reload has removed."""
        self.known = {key: one for key, one in self.known.items() if one.node in self._services}

    def stop_of(self, name: str) -> MaintenanceEntry | None:
        """Return the command that keeps a service stopped, if any."""
        entry = self.known.get((STOP, name))
        return None if entry is None or has_ended(entry) else entry

    def issue(self, entry: MaintenanceEntry) -> None:
        """Add an operator command, timestamped later than any command that it replaces."""
        if earlier := self.known.get(subject_of(entry)):
            entry = entry._replace(stamp=max(entry.stamp, earlier.stamp + 1))
        by, reason = cut(entry.by, BY_SIZE_MAX), cut(entry.reason, REASON_SIZE_MAX)
        self.latest = (entry._replace(by=by, reason=reason),)
        self.merge(self.latest)

    def merge(self, entries: Iterable[MaintenanceEntry]) -> None:
        """Merge replicated operator commands, and execute new restarts and resets."""
        for entry in entries:
            name = entry.node or ""
            is_ours = entry.kind in SERVICE_KINDS and name in self._services
            if not is_ours or not supersedes(entry, self.known.get(subject_of(entry))):
                continue
            self.known[subject_of(entry)] = entry
            if entry.kind == RESET:
                self._apply(name, Signal.RESET_ORDERED)
            elif entry.kind == RESTART and entry.author == self._me:
                self._apply(name, Signal.RESTART_ORDERED)

    def missing_from(self, store: Iterable[MaintenanceEntry]) -> list[MaintenanceEntry]:
        """Return the operator commands that the replicated `store` does not have yet."""
        stored = {subject_of(entry): entry for entry in store}
        return [one for key, one in self.known.items() if supersedes(one, stored.get(key))]
