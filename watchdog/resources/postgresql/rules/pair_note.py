"""What the two keepers of a two-node cluster tell each other, besides the primary record.

Each keeper sends a new token once a second, and echoes its peer's. An echo proves that the note
which carries it was written after that token, however long the note has been under way.
"""

from typing import Final, NamedTuple

from watchdog.child.resource_api import ClusterView

TOKEN_MS: Final = 900
"""The least time between two tokens; a little less than that between two polls."""


class Token(NamedTuple):
    incarnation: str = ""
    """The sender's node process. A token is void once that process has exited."""
    at_ms: int = 0
    """By the sender's clock, no later than the token was sent."""

    def renewed(self, cluster: ClusterView, now_ms: int) -> "Token":
        """Return the token to send: this one, unless it is old or precedes the deciding vote."""
        is_current = self.incarnation == cluster.incarnation and now_ms - self.at_ms < TOKEN_MS
        precedes_vote = self.at_ms < cluster.vote_since_ms <= now_ms
        return self if is_current and not precedes_vote else Token(cluster.incarnation, now_ms)

    def is_after(self, other: "Token") -> bool:
        return self.incarnation == other.incarnation and self.at_ms > other.at_ms


class PairNote(NamedTuple):
    token: Token = Token()
    echo: Token = Token()
    wanted_ms: int = 0
    """The promise that the sender needs to complete a takeover."""
    streamed: int = 0
    """How far the sender's standby confirms the recorded primary's WAL; 0 unless it streams."""
    promise_ms: int = 0
    """For this long after `echo`, the recorded primary loses no more in a failover than its commit
    policy allows. 0 from any other node, and from a primary that is alone."""
    is_alone: bool = False
    """The sender has the recorded primary, and its standby may lack any number of commits."""


class PairState(NamedTuple):
    """What failover readiness needs to know about a two-node cluster."""

    is_pair: bool = False
    falls_back: bool = False
    is_alone: bool = False
    is_unbounded: bool = False
    """The primary's promise is too short for a fence."""


def pair_note_of(value: object) -> PairNote | None:
    """Decode a note from JSON; None if it is invalid."""
    match value:
        case [
            [str(own), int(at_ms)],
            [str(peer), int(echo_ms)],
            int(wanted_ms),
            int(streamed),
            int(promise_ms),
            bool(is_alone),
            *_,
        ]:
            tokens = Token(own, at_ms), Token(peer, echo_ms)
            return PairNote(*tokens, wanted_ms, streamed, promise_ms, is_alone)
    return None
