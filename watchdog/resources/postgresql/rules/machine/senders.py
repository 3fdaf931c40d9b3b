"""Finds the standbys that are connected to the local primary, but confirm none of its commits.

A standby that has vanished or frozen seems to stream until `wal_sender_timeout`, and one whose
replay is blocked does so for ever. The result is no evidence about data. It makes the standbys
hurry (see `replay`), and disconnects one that keeps the next standby of a `FIRST` list from taking
its place. A failover allows for that, because any connection may break at any time.
"""

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules.actions import TerminateSender
from watchdog.resources.postgresql.rules.choice import Drawback
from watchdog.resources.postgresql.rules.machine.view import KeeperInputs

STALL_MS: Final = 2_000
REPORT_MS: Final = 10_000
"""The default `wal_receiver_status_interval`. A standby that has received all WAL reports only this
often while it replays a long transaction. No apply delay is given up for that silence."""
HURRY_MS: Final = 6_000
"""How long a stalled standby may take to unblock its replay, before it is disconnected."""


class SenderWatch(NamedTuple):
    behind_ms: Mapping[tuple[str, int], int] = {}
    """Since when commits have waited while a sender had this name and this position."""
    stalled: frozenset[tuple[str, int]] = frozenset()
    """A sender stays here until it advances, even if another one has released the commits."""

    def after_poll(self, view: KeeperInputs) -> "SenderWatch":
        poll = view.poll
        if not poll.is_known:
            return SenderWatch(stalled=self.stalled)
        ends = confirmed_by(view)
        behind = [one for one in ends if one[1] < poll.position and poll.is_commit_waiting]
        since = {one: self.behind_ms.get(one, view.now_ms) for one in behind}
        overdue = {x for x in behind if view.has_lasted(since[x], _patience_ms(view, x[0]))}
        return SenderWatch(since, self.stalled.intersection(ends) | overdue)

    def confirming(self, view: KeeperInputs, held_back: Collection[str]) -> list[str]:
        """Return the names of the senders on which commits can count."""
        server = view.server
        if {*map(str.lower, server.spare_senders)} & {*map(str.lower, held_back)}:
            return [*server.senders]  # that spare would give up its delay or its pause in vain
        useless = {*server.spare_senders, *(name for name, _ in self.stalled)}
        return [name for name in server.senders if name not in useless]

    def due_action(self, view: KeeperInputs) -> TerminateSender | None:
        """Disconnect a stalled standby if a spare one, which is ahead of it, can replace it."""
        spares = view.poll.spare_senders
        if not spares or view.cluster.paused:
            return None
        working = {*confirmed_by(view)} - self.stalled
        spare_end = max((end for name, end in working if name in spares), default=0)
        for (name, end), since_ms in self.behind_ms.items():
            is_overdue = view.has_lasted(since_ms, _patience_ms(view, name) + HURRY_MS)
            if is_overdue and name not in spares and end < spare_end:
                return TerminateSender(name)
        return None


def confirmed_by(view: KeeperInputs) -> tuple[tuple[str, int], ...]:
    poll = view.poll
    return poll.replayed_by if poll.policy.awaits_replay else poll.flushed_by


def _patience_ms(view: KeeperInputs, sender: str) -> int:
    profiles = (peer.profile for peer in view.payloads.values())
    risks_delay = any(one and Drawback.DELAYED in one.drawbacks for one in profiles)
    has_all = any(x == sender and end >= view.poll.position for x, end in view.poll.flushed_by)
    return STALL_MS + (REPORT_MS if risks_delay and has_all else 0)
