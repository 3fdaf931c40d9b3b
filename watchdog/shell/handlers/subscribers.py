"""Registered clients, which are informed at once when the node list changes.

Without clients nothing is compared, and the node list is built only after a change. `push` never
waits; the server deals with slow readers.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from ipc.messages import Channel
from ipc.words import NATIVE_PUSH, NODES_PUSH
from watchdog.core.status import ClusterSnapshot, StatusSummary
from watchdog.plan.model import MemberPlan

NO_EPOCH: Final = 0


class Subscribers:
    """The registered clients, and the state that they know."""

    def __init__(
        self,
        glance: Callable[[], StatusSummary],
        listing: Callable[[], dict[str, object]],
        council: Callable[[], ClusterSnapshot],
    ) -> None:
        """`listing` builds the whole node list. `glance` is a small extract, to notice a change.

        `council` has the facts for the keeper.
        """
        self._glance = glance
        self._listing = listing
        self._council = council
        self._keepers: dict[int, ClusterSnapshot] = {}
        """The number of the keeper's channel, with what it was sent last."""
        self._channels: dict[int, Channel] = {}
        self._natives: set[int] = set()
        self._last: StatusSummary | None = None
        self._servers: list[tuple[str, str]] = []

    def __len__(self) -> int:
        return len(self._channels)

    def add(self, channel: Channel, *, native: bool, is_keeper: bool = False) -> dict[str, object]:
        """Add a client, and return the node list for it. A native one also gets the armed epoch."""
        if not self._channels:
            self._last = self._glance()
        self._channels[channel.id] = channel
        if native:
            self._natives.add(channel.id)
            channel.push(NATIVE_PUSH, _armed(self._glance().armed_epoch))
        if is_keeper:
            self._convene(channel.id, self._council())
        return self._listing()

    def remove(self, channel: Channel) -> None:
        """The client has gone."""
        self._channels.pop(channel.id, None)
        self._natives.discard(channel.id)
        self._keepers.pop(channel.id, None)
        if not self._channels:
            self._last = None

    def use_members(self, members: Iterable[MemberPlan]) -> None:
        """Tell the keeper which nodes have a server now."""
        self._servers = [(m.name, m.address) for m in members if not m.is_witness]
        for number in tuple(self._keepers):
            self._convene(number, self._council())

    def look(self) -> None:
        """Inform all clients of what has changed since the last call. Call it after each step."""
        if not self._channels:
            return
        for number, known in tuple(self._keepers.items()):
            if (council := self._council()) != known:
                self._convene(number, council)
        old, new = self._last, self._glance()
        if old is None or old == new:
            return
        self._last = new
        if old.armed_epoch != new.armed_epoch:
            for number in tuple(self._natives):
                self._channels[number].push(NATIVE_PUSH, _armed(new.armed_epoch))
        events = list(changes(old, new))
        if events:
            nodes = self._listing()
            for event in events:
                for channel in tuple(self._channels.values()):
                    channel.push(NODES_PUSH, {**nodes, "Event": event})

    def _convene(self, number: int, council: ClusterSnapshot) -> None:
        """Send the facts to a keeper."""
        self._keepers[number] = council
        body = council._asdict() | {"others": [other._asdict() for other in council.others]}
        if self._servers:
            body["servers"] = self._servers
        self._channels[number].push(NATIVE_PUSH, {"event": "council", **body})


def changes(old: StatusSummary, new: StatusSummary) -> Iterator[str]:
    """The names of the changes. Each one is sent with the same node list."""
    if old.coordinator != new.coordinator:
        yield "coordinator"
    if old.is_on != new.is_on:
        yield "escalation"
    if old.is_ready != new.is_ready:
        yield "ready"
    if old.has_quorum != new.has_quorum:
        yield "quorum"
    if [state is None for state in old.states] != [state is None for state in new.states]:
        yield "membership"
    if (old.state, old.is_candidate, old.states) != (new.state, new.is_candidate, new.states):
        yield "state"


def _armed(epoch: int) -> dict[str, object]:
    if epoch == NO_EPOCH:
        return {"event": "disarmed"}
    return {"event": "armed", "epoch": epoch}
