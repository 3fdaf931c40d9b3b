"""Tracks whether the peer of a two-node cluster can have accepted writes unknown to this node.

With three voters, a node that may promote has heard a quorum, and so knows of the newest data. In a
pair each node can run alone. Its ranks are current only while it sees those of its peer, and stay
so while it has the deciding vote. Between the two, the peer may run alone for a bounded time.
"""

from typing import Final

from watchdog.resources.services.rules.payload import ElectionState

UNSEEN_MAX_MS: Final = 60_000
"""How long, besides `fence_delay`, the peer may be unseen before this node has the vote."""


class PeerContact:
    def __init__(self) -> None:
        self.delay_ms = 0
        self.is_current = False
        self._seen_ms: int | None = None

    def update(self, election: ElectionState, now: int, *, is_promoted: bool) -> None:
        """Apply the election state. `is_promoted` refers to an instance on this node."""
        is_overdue = now - (self._seen_ms or 0) > UNSEEN_MAX_MS + self.delay_ms
        if is_overdue or (election.was_away and not election.vote_source):
            self._seen_ms = None
        is_visible = not election.was_away and any(peer.payload for peer in election.peers)
        if is_visible or is_promoted or (election.vote_source and self._seen_ms is not None):
            self._seen_ms = now
        self.is_current = self._seen_ms is not None
