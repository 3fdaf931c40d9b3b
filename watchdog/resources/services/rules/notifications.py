"""Decides which OCF notifications the instances of one service get, and when they are complete.

A node *announces* an event in its payload. Every node, including that one, queues it, runs the
agent's `notify` if its instance is up, and then lists the announcement as handled. The announcement
is withdrawn when all reachable nodes have handled it, or when the notify timeout has passed.

A node that has crashed, or runs version 0.2.0, announces nothing. So each node derives
`post-demote` and `post-stop` from the states that it sees. The other nodes get `post-promote` from
the planner's `follow` job, which also reaches an instance that starts later.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from watchdog.resources.agents.clones import OPERATIONS, ROLES, CloneEvent
from watchdog.resources.services.rules.state import RETRY_MS

ANNOUNCED_MAX: Final = 4
QUEUED_MAX: Final = 64
SERIAL_LIMIT: Final = 2**53


class Announcement(NamedTuple):
    serial: int
    phase: str
    operation: str


class NotifyRow(NamedTuple):
    """What a node sends to its peers about the notifications of one service."""

    announced: tuple[Announcement, ...] = ()
    handled: tuple[tuple[str, int], ...] = ()
    """The node and the serial of each current announcement that needs no more waiting."""


class QueuedEvent(NamedTuple):
    event: CloneEvent
    serial: int = 0
    """The serial of its announcement; 0 if it has none."""


class FailedEvent(NamedTuple):
    event: CloneEvent
    why: str
    repeat_ms: int


def decode_notify_rows(found: object) -> dict[str, NotifyRow]:
    """Return the valid rows in the decoded JSON of a peer, by service, ignoring the others."""
    rows = {}
    for name, row in found.items() if isinstance(found, dict) else ():
        match row:
            case [list(announced), list(handled), *_]:
                rows[name] = NotifyRow(
                    tuple(filter(None, map(_announcement, announced[:ANNOUNCED_MAX]))),
                    tuple(filter(None, map(_handled, handled))),
                )
    return rows


def _announcement(items: object) -> Announcement | None:
    match items:
        case [int(serial), "pre" | "post" as phase, str(operation), *_]:
            if 0 < serial < SERIAL_LIMIT and operation in OPERATIONS:
                return Announcement(serial, phase, operation)
    return None


def _handled(items: object) -> tuple[str, int] | None:
    match items:
        case [str(node), int(serial), *_]:
            return node, serial
    return None


class Notifier:
    """The notifications of one service on node `me`.

    With `awaits_successor`, a lost primary counts as demoted only when the next promotion begins.
    """

    def __init__(self, me: str, *, awaits_successor: bool = False) -> None:
        self._me = me
        self._awaits_successor = awaits_successor
        self._serial = 0
        self._deadlines: dict[Announcement, int] = {}
        self._received: set[tuple[str, int]] = set()
        self._active: set[str] = set()
        self._is_busy = False
        self.queue: list[QueuedEvent] = []
        """The notifications that the local agent has not finished yet, oldest first."""
        self.primary = ""
        """The peer that was promoted, until its `post-demote` is queued."""
        self.failed: FailedEvent | None = None
        """The `post-demote` of a peer, from its first failure until it succeeds."""

    @property
    def row(self) -> NotifyRow:
        queued = set() if self._is_busy else {(x.event.node, x.serial) for x in self.queue}
        return NotifyRow(tuple(self._deadlines), tuple(sorted(self._received - queued)))

    @property
    def has_primary(self) -> bool:
        """True while the local instance may still replicate from a promoted peer."""
        return bool(self.primary) or any(x.event[:2] == ("post", "demote") for x in self.queue)

    @property
    def unfinished(self) -> str:
        """The `post-demote` that a promotion here must wait for, as text; "" if there is none."""
        if self.failed:
            return f"repeating the failed notification {self.failed.why}"
        nodes = (x.event.node for x in self.queue if self.ends_replication(x.event))
        return next((f"waiting for the notification post-demote of {x}" for x in nodes), "")

    def ends_replication(self, event: CloneEvent) -> bool:
        """Return True for the event on which agents apply what their replica has received."""
        return event[:2] == ("post", "demote") and event.node != self._me

    def finish(self, failure: str, now: int) -> None:
        """Remove the oldest notification from the queue. `failure` is "" if it has succeeded."""
        event = self.queue.pop(0).event
        if self.ends_replication(event):
            self.failed = FailedEvent(event, failure, now + RETRY_MS) if failure else None

    def repeat_failed(self, now: int, *, is_needed: bool) -> None:
        """Queue a failed `post-demote` again. Monitors run in the pause, and detect a hang."""
        if not is_needed:
            self.failed = None
        elif self.failed and now >= self.failed.repeat_ms and not self.queue:
            self._enqueue(self.failed.event)

    def announce(self, phase: str, operation: str, now: int, timeout_ms: int) -> int:
        """Notify all instances of an operation on this node. Return a serial for `is_complete`."""
        self._serial = max(self._serial + 1, now)  # not one that the previous runner has used
        self._deadlines[Announcement(self._serial, phase, operation)] = now + timeout_ms
        self._deadlines = dict(list(self._deadlines.items())[-ANNOUNCED_MAX:])
        self._enqueue(CloneEvent(phase, operation, self._me), self._serial)
        return self._serial

    def notify_locally(self, phase: str, operation: str) -> None:
        """Notify only the local instance of an operation on this node."""
        self._enqueue(CloneEvent(phase, operation, self._me))

    def is_complete(self, serial: int) -> bool:
        """Return True if the other nodes have handled an announcement, or it has timed out."""
        return all(one.serial != serial for one in self._deadlines)

    def observe(
        self,
        rows: Mapping[str, NotifyRow],
        states: Mapping[str, str],
        coordinator: str | None,
        now: int,
        *,
        is_busy: bool = False,
    ) -> None:
        """Apply the `rows` and the service's `states` of the reachable peers.

        A peer without a row is not waited for. `is_busy`: the local instance is synchronizing. That
        may take long, so it gets its notifications afterwards, and the peers do not wait.
        """
        self._is_busy = is_busy
        current = {(node, one.serial): one for node, row in rows.items() for one in row.announced}
        for (node, serial), one in current.items():
            if (node, serial) not in self._received:
                self._enqueue(CloneEvent(one.phase, one.operation, node), serial)
                if (node, one.phase, one.operation) == (self.primary, "post", "demote"):
                    self.primary = ""
        self._received = set(current)
        self._derive_events(states, coordinator)
        self._deadlines = {
            one: until
            for one, until in self._deadlines.items()
            if now < until and any((self._me, one.serial) not in x.handled for x in rows.values())
        }

    def _derive_events(self, states: Mapping[str, str], coordinator: str | None) -> None:
        is_lost = states.get(self.primary) not in ("promoted", "demoting", "unknown")
        if is_lost and (not self._awaits_successor or "promoted" in states.values()):
            self._demote_primary()
        if coordinator and states.get(coordinator) == "promoted":
            self.primary = coordinator
        for node in sorted(self._active - states.keys()):
            self._enqueue(CloneEvent("post", "stop", node))
        self._active = {
            node
            for node, state in states.items()
            if state in ROLES or (state == "unknown" and node in self._active)
        }

    def _demote_primary(self) -> None:
        if self.primary:
            self._enqueue(CloneEvent("post", "demote", self.primary))
            self.primary = ""

    def _enqueue(self, event: CloneEvent, serial: int = 0) -> None:
        if event[:2] == ("pre", "promote"):
            self._demote_primary()
        if len(self.queue) < QUEUED_MAX:
            self.queue.append(QueuedEvent(event, serial))
