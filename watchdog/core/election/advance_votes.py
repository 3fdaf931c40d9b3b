"""Stores the votes for a successor before a planned handover, so that no outage waits for a disk.

The leader names its successor in its status message (HELLO). Each voter then writes a vote for that
node in the next term, and the successor also has its guardian write that term as its next epoch.
The leader keeps the VIPs until the successor and a quorum report these writes. A stored vote is not
cast yet: the election after the release follows the usual rules, and merely finds its records
already durable (docs/internals/election.md, "Slow disks").
"""

from typing import Final

from watchdog.child.packets import STORE_EPOCH, CheckReady, ReadyChecked
from watchdog.core.context import NodeContext
from watchdog.core.messages import Ready
from watchdog.timing.instant import Instant

EPOCH_NOT_STORED: Final = "it could not write the epoch to its disk"


class AdvanceVotes:
    def __init__(self, ctx: NodeContext) -> None:
        self._ctx = ctx
        self.named: str | None = None
        """The successor that this node, as leader, has asked the voters to store a vote for."""
        self._epoch = 0
        """The epoch that the guardian was last asked to store in advance; 0 if none."""
        self._is_epoch_stored = False

    # --- the voter

    def follow(self) -> None:
        """If the leader has named a successor, start storing a next-term vote for that node."""
        ctx, successor = self._ctx, self.named
        if successor is None:
            leader = ctx.voter.follows()
            hello = ctx.roster.peers[leader].hello if leader else None
            if hello is None or hello.leader != leader or hello.term != ctx.store.term:
                return  # the handover may be in its last phase, so nothing is withdrawn
            successor = hello.successor
        if successor is not None:
            ctx.store.store_next_vote(successor)
        epoch = ctx.store.term + 1 if successor == ctx.me else 0
        if epoch != self._epoch and ctx.guardian.is_connected:
            self._epoch, self._is_epoch_stored = epoch, False
            ctx.out.put(CheckReady(STORE_EPOCH | epoch))

    def guardian_replied(self, reply: ReadyChecked, now: Instant) -> None:
        """Record that the epoch is on disk, or refuse the handover if the write has failed."""
        ctx = self._ctx
        if not self._epoch or reply.rid != STORE_EPOCH | self._epoch:
            return
        self._is_epoch_stored = reply.ok
        leader, promise = ctx.voter.follows(), ctx.voter.promise
        if not reply.ok and leader is not None and promise is not None:
            ctx.send(leader, Ready(promise.tenure, ok=False, reason=EPOCH_NOT_STORED), now)

    @property
    def stored_for(self) -> str:
        """The successor for which this node has finished storing a next-term vote; "" if none."""
        store, node = self._ctx.store, self._ctx.store.next_vote
        if node is None or not store.holds_vote(store.term + 1, node):
            return ""
        has_epoch = self._is_epoch_stored and self._epoch == store.term + 1
        return node if node != self._ctx.me or has_epoch else ""

    # --- the leader

    def is_supported_by(self, peer: str) -> bool:
        """Return True if `peer` runs a release that can store its vote before a handover."""
        hello = self._ctx.roster.peers[peer].hello
        return hello is not None and hello.stored_for is not None

    def has_stored(self, node: str) -> bool:
        """Return True if `node` has stored its next-term vote for the leader's successor."""
        if node == self._ctx.me:
            return self.stored_for == self.named
        hello = self._ctx.roster.peers[node].hello
        term = self._ctx.store.term
        return hello is not None and (hello.term, hello.stored_for) == (term, self.named)

    def is_complete(self, now: Instant) -> bool:
        """True once the successor, and a quorum or all who can, have stored the next-term vote."""
        roster = self._ctx.roster
        able = [n for n in roster.peers if roster.is_reachable(n, now) and self.is_supported_by(n)]
        done = [name for name in (self._ctx.me, *able) if self.has_stored(name)]
        return self.named in done and (roster.weights.has_quorum(done) or len(done) > len(able))
