"""Pushes changes of the node list to registered clients.

Nothing is compared while there are no clients, and the node list is built only after a change.
`push` never blocks; the IPC server handles slow readers.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from ipc.messages import Channel
from ipc.words import NATIVE_PUSH, NODES_PUSH
from watchdog.child.resource_api import KEEPER, RUNNER, ClusterView
from watchdog.core.status import StatusSummary
from watchdog.plan.model import MemberPlan

NO_EPOCH: Final = 0


class Subscribers:
    """The registered clients, and the state of the cluster that each was last sent."""

    def __init__(
        self,
        summary: Callable[[], StatusSummary],
        listing: Callable[[], dict[str, object]],
        cluster_view: Callable[[str], ClusterView],
    ) -> None:
        """`listing` builds the full node list; `summary` is a cheap extract to detect changes.

        `cluster_view` returns the view for the resource manager with the given name.
        """
        self._summary = summary
        self._listing = listing
        self._cluster_view = cluster_view
        self._managers: dict[int, tuple[str, ClusterView | None]] = {}
        """Maps a channel ID to a resource manager's name and the cluster state last sent to it."""
        self._channels: dict[int, Channel] = {}
        self._natives: set[int] = set()
        self._last: StatusSummary | None = None
        self._servers: tuple[tuple[str, str], ...] = ()

    def __len__(self) -> int:
        return len(self._channels)

    def add(self, channel: Channel, *, native: bool, source: str = "") -> dict[str, object]:
        if not self._channels:
            self._last = self._summary()
        self._channels[channel.id] = channel
        if native:
            self._natives.add(channel.id)
            channel.push(NATIVE_PUSH, _armed(self._summary().armed_epoch))
        if source in (KEEPER, RUNNER):
            self._managers[channel.id] = source, None
            self._update_managers()
        return self._listing()

    def remove(self, channel: Channel) -> None:
        self._channels.pop(channel.id, None)
        self._natives.discard(channel.id)
        self._managers.pop(channel.id, None)
        if not self._channels:
            self._last = None

    def use_members(self, members: Iterable[MemberPlan]) -> None:
        self._servers = tuple((m.name, m.address) for m in members if not m.is_witness)
        self._managers = {number: (name, None) for number, (name, _) in self._managers.items()}
        self._update_managers()

    def notify(self) -> None:
        """Push all changes since the last call to the clients. Call after each election step."""
        if not self._channels:
            return
        self._update_managers()
        old, new = self._last, self._summary()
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

    def _update_managers(self) -> None:
        for number, (name, sent) in tuple(self._managers.items()):
            if (view := self._cluster_view(name)) != sent:
                self._managers[number] = name, view
                message = view._replace(servers=self._servers).to_message()
                if not self._servers:
                    del message["servers"]  # a manager of 0.2.0 would forget the members
                self._channels[number].push(NATIVE_PUSH, message)


def changes(old: StatusSummary, new: StatusSummary) -> Iterator[str]:
    """Yield the name of each push event that the change from `old` to `new` causes."""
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
