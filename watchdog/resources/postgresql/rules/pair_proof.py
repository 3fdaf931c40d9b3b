"""Decides whether the server of one node of a pair may be promoted on what its keeper knows.

Two quorums of a pair need not intersect, so the stored record, policy and WAL position may all be
outdated. The peer has accepted no writes since this node got the deciding vote. Each proof below
covers the time before that (docs/internals/postgresql.md, "Two nodes").
"""

from typing import Final, NamedTuple

from watchdog.child.resource_api import ClusterView
from watchdog.resources.postgresql.rules.pair_note import PairNote
from watchdog.resources.postgresql.rules.record import PrimaryRecord, is_same
from watchdog.resources.postgresql.rules.view import KeeperView
from watchdog.status.two_node import ISOLATED_HINT

SLACK_MS: Final = 5_000
"""For the age of a token, and for the delays of both keepers."""
POLL_MS: Final = 1_000
ACCEPT_LOSS: Final = "`quorumdog takeover --accept-loss`"


class TakeoverTimes(NamedTuple):
    """How long this node needs to get the deciding vote from a silent peer."""

    silence_ms: int = 0
    """Until the peer's lease has certainly expired."""
    fence_delay_ms: int = 0
    fence_timeout_ms: int = 0

    def promise_ms(self, mode: str) -> int:
        """Return the promise that covers a takeover in `mode`."""
        fence_ms = self.fence_delay_ms + self.fence_timeout_ms + SLACK_MS
        return self.silence_ms + SLACK_MS + (fence_ms if mode == "fence" else 0)


def takeover_remedy(cluster: ClusterView, peer: str) -> str:
    """Return how this node replaces `peer`, although commits may be lost."""
    if cluster.isolated:
        return ISOLATED_HINT.format(peer=peer)
    form = f"`quorumdog form --without {peer}`"
    commands = ACCEPT_LOSS if cluster.vote_source else f"{form} and {ACCEPT_LOSS}"
    return f"If {peer} is lost, run {commands} here"


def loss_text(cluster: ClusterView, writer: str, amount: str) -> str:
    """Return the reply to `quorumdog takeover`."""
    text = f"what {writer} has written last may be lost: {amount}"
    if cluster.two_node and not (cluster.vote_source or cluster.others):
        text += f". This node also needs `quorumdog form --without {cluster.pair_peer}`"
    return text


class PairProof:
    """`lag_max` is the WAL in bytes that a failover may lose; None for no limit."""

    def __init__(self, view: KeeperView, lag_max: int | None) -> None:
        self._view = view
        self._lag_max = lag_max
        self.times = TakeoverTimes()
        self._promise: tuple[PrimaryRecord, PairNote] | None = None
        """The peer's last promise, unless the peer has withdrawn it."""
        self._latest_since_ms = 0
        """Identifies the tenure of the deciding vote in which this node's record is the latest."""

    def update(self, view: KeeperView) -> None:
        self._view, cluster, record = view, view.cluster, view.stored.line
        payload = view.payloads.get(cluster.pair_peer)
        note = None if payload is None else payload.pair
        if payload is not None and note is not None:
            if note.is_alone:
                self._promise = None
            elif note.promise_ms and note.echo.incarnation:
                self._promise = payload.line, note
        if record is None or not cluster.vote_source:
            return
        is_claimed = record.node == view.node and record.epoch == cluster.epoch
        is_compared = (
            note is not None
            and note.echo.incarnation == cluster.incarnation
            and note.echo.at_ms >= cluster.vote_since_ms
            and record == view.last_record
        )
        if is_claimed or is_compared:
            self._latest_since_ms = cluster.vote_since_ms

    @property
    def is_peer_alone(self) -> bool:
        """True if the last primary reports that it has run without its standby."""
        record = self._view.last_record
        payload = None if record is None else self._view.payloads.get(record.node)
        return payload is not None and payload.pair is not None and payload.pair.is_alone

    @property
    def can_ask_peer(self) -> bool:
        return self._view.cluster.pair_peer in self._view.payloads

    def obstacle(self, record: PrimaryRecord) -> str:
        """Return why the local server may lack commits, and the remedy; "" if it is complete.

        Without the deciding vote, this predicts the result of a takeover that begins now.
        """
        view, cluster = self._view, self._view.cluster
        peer = cluster.pair_peer or record.node
        if self.is_peer_alone:
            why = "it has accepted writes without this standby"
            return f"waits for {record.node}: {why}. If its server is lost, run {ACCEPT_LOSS} here"
        if not cluster.two_node:
            return ""
        if record.node == view.node:
            if cluster.vote_source and self._latest_since_ms == cluster.vote_since_ms:
                return ""
            why = f"{peer} may have been promoted since this server was the primary"
        elif self._is_promised(record):
            return ""
        elif not self._is_enough_for_operator(record):
            why = "it may have accepted writes without this standby"
        elif cluster.vote_source == "operator":
            return ""
        elif not cluster.vote_source:
            form = f"if it is down, run `quorumdog form --without {peer}` here"
            remedy = ISOLATED_HINT.format(peer=peer) if cluster.isolated else form
            return f"waits for {peer}: {remedy}"
        else:
            why = "its settings may have changed since they last met"
        return f"waits for {peer}: {why}. {takeover_remedy(cluster, peer)}"

    def _note_for(self, record: PrimaryRecord) -> PairNote | None:
        if self._promise is None or not is_same(record, self._promise[0]):
            return None
        return self._promise[1]

    def _is_promised(self, record: PrimaryRecord) -> bool:
        """Return True if the primary has stopped, or will have, before its promise expires."""
        view, cluster, note = self._view, self._view.cluster, self._note_for(record)
        if note is None or note.echo.incarnation != cluster.incarnation:
            return False
        stopped_ms = cluster.vote_since_ms
        if not cluster.vote_source:
            # A fence begins only if it can finish in time, and is then not interrupted.
            is_ahead = cluster.two_node == "fence" and cluster.peer_fence.action != "off"
            stopped_ms = view.now_ms + POLL_MS + (self.times.fence_timeout_ms if is_ahead else 0)
        return stopped_ms < note.echo.at_ms + note.promise_ms

    def _is_enough_for_operator(self, record: PrimaryRecord) -> bool:
        """Return True if any loss is allowed.

        A synchronous policy proves nothing once the promise has expired: commits hang without the
        standby, so an operator may well have switched it off.
        """
        is_unlimited = self._lag_max is None and not self._view.policy.is_synchronous
        return is_unlimited and self._note_for(record) is not None
