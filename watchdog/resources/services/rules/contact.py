"""Tracks whether a primary can have served for long without this node's knowledge.

That matters where no quorum has stored which replicas it has lost: in a pair, and while a voter
keeps no record. A silent primary may be serving until another node leads. So what a node knows
stays *current* only if that takes no longer than an undisturbed takeover.
"""

from typing import Final, NamedTuple

from watchdog.resources.services.rules.payload import ElectionState

SLACK_MS: Final = 5_000
"""What a takeover may need beyond its configured waits: probes, a second round of votes, syncs."""
OPERATOR_WAIT_MS: Final = 5_000
"""`form --without` waits this long, and for a lease to expire, while the peer is already off."""


class PeerContact:
    """For a pair, in which the node with the deciding vote can run alone."""

    def __init__(self) -> None:
        self.is_current = False
        self._seen_ms: int | None = None
        self._timely_fence: int | None = None
        """The number of a power-off that began in time. It may take as long as the device needs."""

    def update(self, election: ElectionState, now: int, *, is_promoted: bool) -> None:
        """Recompute `is_current`. `is_promoted` is True if a service is promoted on this node."""
        if election.was_away and not election.vote_source:
            self._seen_ms = None
        is_fresh = not (election.was_away or election.has_stalled)
        is_informed = is_promoted or (is_fresh and any(peer.payload for peer in election.peers))
        self.is_current = is_informed or self._is_in_time(election, now)
        if is_informed or (self.is_current and election.vote_source):
            self._seen_ms = now
        if self.is_current and election.peer_fence.action == "off":
            self._timely_fence = election.peer_fence.no

    def _is_in_time(self, election: ElectionState, now: int) -> bool:
        if self._seen_ms is None:
            return False
        fence, source = election.peer_fence, election.vote_source
        if fence.no == self._timely_fence and (fence.action == "off" or source == "fence"):
            return True
        limit_ms = election.silence_ms + SLACK_MS
        if election.two_node == "fence":
            limit_ms += election.fence_delay_ms
        if source == "operator":
            limit_ms += election.silence_ms + OPERATOR_WAIT_MS
        return (election.vote_since_ms or now) - self._seen_ms <= limit_ms


class PrimaryContact(NamedTuple):
    """For one service, with three or more voters."""

    seen_ms: int | None = None
    """When this node last heard the primary or a timely successor; None if that is too long ago."""
    has_gap: bool = False
    """Since then, the node may have renewed the primary's lease while this process did not run."""

    def after(self, election: ElectionState, now: int, *, hears_primary: bool) -> "PrimaryContact":
        is_recent = (
            self.seen_ms is not None and now - self.seen_ms <= election.silence_ms + SLACK_MS
        )
        reporting = {election.me, *(peer.name for peer in election.peers if peer.payload)}
        is_informed = hears_primary or (is_recent and election.coordinator in reporting)
        if is_informed and not election.has_stalled:
            return PrimaryContact(now)
        has_gap = self.has_gap or election.has_stalled
        return PrimaryContact(self.seen_ms if is_recent else None, has_gap)
