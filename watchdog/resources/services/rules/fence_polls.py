"""Schedules the harmless polls of the fence devices, and interprets their results.

Each standby polls the device of the coordinator, which it would have to fence. The coordinator
polls those of the standbys. A BMC allows few sessions, so the standbys poll at different times, and
no node polls while one may have to be fenced.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from watchdog.resources.services.rules.payload import ElectionState

STAGGER_MS: Final = 2_000
CONFIRM_MS: Final = 5_000
"""A bad result counts only if the next poll, this much later, repeats it. A device may be busy, and
a node that was just powered off still seems reachable for a moment."""


class PollFailure(NamedTuple):
    text: str
    is_off: bool
    """The device reported the node as off, although it is running."""
    is_confirmed: bool


class FencePolls:
    def __init__(self) -> None:
        self._due_ms: dict[str, int] = {}
        self._failures: dict[str, PollFailure] = {}
        self._seen_on: set[str] = set()
        self._round: tuple[str | None, bool] = None, False

    def schedule(
        self, election: ElectionState, targets: Sequence[str], now: int, *, is_idle: bool
    ) -> None:
        """Set the nodes whose devices are polled from now on.

        Polling begins again when the coordinator changes, or this node has stopped its services.
        """
        if self._round != (election.coordinator, is_idle):
            self._round, self._due_ms = (election.coordinator, is_idle), {}
        others = (name for name in election.servers if name != election.coordinator)
        rank = sum(name < election.me for name in others) if is_idle else 0
        first_ms = now + STAGGER_MS // 2 + rank * STAGGER_MS
        self._failures = {
            name: failure
            for name, failure in self._failures.items()
            if failure.is_confirmed or name in self._due_ms
        }
        self._due_ms = {name: self._due_ms.get(name, first_ms) for name in targets}

    def is_polled(self, node: str) -> bool:
        return node in self._due_ms

    def due(self, now: int) -> str:
        """Return the node whose device is to be polled now, or ""."""
        return next((name for name, due_ms in self._due_ms.items() if now >= due_ms), "")

    def ended(self, node: str, error: str, now: int, period_ms: int, *, is_off: bool) -> None:
        """Record the result of a poll. `error` is "" if the device has answered."""
        if node not in self._due_ms:
            return
        pause_ms, before = period_ms * len(self._due_ms), self._failures.get(node)
        if not error and not is_off:
            self.saw_on(node)
        elif before and before.is_off and before.is_confirmed and error:
            pass  # a device that stops answering has not become right
        else:
            text = error or f"the fence device reports {node} as off, although it is running"
            is_confirmed = before is not None and before.is_off == is_off
            self._failures[node] = PollFailure(text, is_off, is_confirmed)
            if before is None or (is_off and not is_confirmed):
                pause_ms = CONFIRM_MS
        self._due_ms[node] = now + pause_ms

    def saw_on(self, node: str) -> None:
        self._seen_on.add(node)
        self._failures.pop(node, None)

    @property
    def failures(self) -> dict[str, str]:
        """Why each of the polled nodes could not be fenced."""
        found = self._failures.items()
        return {name: x.text for name, x in found if x.is_confirmed and name in self._due_ms}

    def doubt(self, node: str, *, needs_unfencing: bool, is_off_if_unknown: bool = False) -> str:
        """Return why it proves nothing if the device reports `node` as already off; or ""."""
        failure = self._failures.get(node)
        if failure and failure.is_off and failure.is_confirmed:
            return f"the fence device reported {node} as off even while it was running"
        if needs_unfencing and node not in self._seen_on:
            return f"the fence device has never shown {node} as unfenced (registered)"
        if is_off_if_unknown and node not in self._seen_on:
            return f"the fence device has never shown {node} as on, and may not know that machine"
        return ""
