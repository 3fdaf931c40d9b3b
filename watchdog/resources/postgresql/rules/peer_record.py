"""Keeps a running primary of a pair from leading until it knows the primary record of its peer.

The peer may have been promoted alone. Without this rule, the old primary would claim a record with
a higher epoch, which replaces that of the peer. `pair_proof` does the same for a standby.
"""

from watchdog.child.resource_api import ClusterView
from watchdog.resources.postgresql.rules.pair_proof import takeover_remedy
from watchdog.resources.postgresql.rules.payload import NO_RECORD
from watchdog.resources.postgresql.rules.record import PrimaryRecord


class PeerRecord:
    def __init__(self, node: str) -> None:
        self._node = node
        self._cluster = ClusterView()
        self._is_known = self._is_accepted = False

    def update(self, cluster: ClusterView, stored: PrimaryRecord | None) -> None:
        has_kept_vote = 0 < cluster.vote_since_ms == self._cluster.vote_since_ms
        has_reported = any(peer.note.startswith(NO_RECORD) for peer in cluster.others)
        is_claimed = bool(stored and stored.node == self._node and stored.epoch == cluster.epoch)
        is_current = is_claimed or (has_reported and not cluster.was_away)
        self._cluster, self._is_known = cluster, is_current or (self._is_known and has_kept_vote)
        self._is_accepted &= not self._is_known

    def accept_loss(self) -> None:
        self._is_accepted = True

    @property
    def obstacle(self) -> str:
        """Why the last primary that this node has stored may not be the latest; "" if it is."""
        cluster, peer = self._cluster, self._cluster.pair_peer
        if not cluster.two_node or self._is_known or self._is_accepted:
            return ""
        why = f"waits for {peer}: {peer} may have been promoted since this server last led"
        if cluster.others:
            return f"{why}, and its keeper has not reported yet"
        return f"{why}. {takeover_remedy(cluster, peer)}"
