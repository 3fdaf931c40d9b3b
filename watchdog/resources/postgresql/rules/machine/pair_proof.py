"""The evidence that a node of a two-node cluster (a *pair*) needs in order to lead alone.

Either node of a pair can lead alone while it has the *deciding vote*. So two quorums need not
intersect, and what a node has stored about the primary and its WAL may be outdated. The argument
for these rules is in docs/internals/postgresql.md, "Two nodes".

`PairProof`. The peer has accepted no writes since this node got the deciding vote. A standby is
promoted only with a proof, such as a promise, that covers the time before that.

`PeerRecord`. A running primary must not lead until it knows which primary its peer has recorded.
The peer may have been promoted alone, and the old primary would replace that record with one of a
higher epoch.
"""

from enum import Enum, auto
from typing import Final, NamedTuple

from watchdog.child.resource_api import ElectionView
from watchdog.resources.postgresql.rules import synchronous
from watchdog.resources.postgresql.rules.machine.events import Consent, Event
from watchdog.resources.postgresql.rules.machine.view import Blocker, KeeperInputs
from watchdog.resources.postgresql.rules.payload import NO_RECORD, PairReport
from watchdog.resources.postgresql.rules.server import PrimaryRecord, is_same
from watchdog.status.reasons import ReasonForm
from watchdog.status.two_node import ISOLATED_HINT

SLACK_MS: Final = 5_000
"""The extra time that the standby requests for each promise. It covers the age of the echoed
timestamp, and processing delays on both nodes."""
POLL_MS: Final = 1_000
ACCEPT_LOSS: Final = "`quorumdog takeover --accept-loss`"


def needed_promise_ms(view: KeeperInputs) -> int:
    """Return how long the primary's promise must last for this node to take over."""
    times = view.config.times
    fence_ms = times.fence_delay_ms + times.fence_timeout_ms + SLACK_MS
    return times.silence_ms + SLACK_MS + (fence_ms if view.cluster.two_node == "fence" else 0)


def is_peer_alone(view: KeeperInputs) -> bool:
    """Return True if the last primary reports that it has run without its standby."""
    record = view.last_record
    payload = None if record is None else view.payloads.get(record.node)
    return payload is not None and payload.pair is not None and payload.pair.is_alone


def outdated_by(record: PrimaryRecord) -> Blocker:
    why = f"waits for {record.node}: it may have accepted writes without this standby"
    return Blocker(f"{why}. If that server is lost, run {ACCEPT_LOSS} here", ReasonForm.SERVER_DOES)


def can_ask_peer(view: KeeperInputs) -> bool:
    return view.cluster.pair_peer in view.payloads


class PairProof(NamedTuple):
    promise: tuple[PrimaryRecord, PairReport] | None = None
    """The peer's last promise, unless the peer has withdrawn it."""
    verified_vote_ms: int | None = None
    """The time at which this node got the deciding vote, if it has since verified that it knows
    the latest primary. The peer cannot be promoted for as long as this node keeps that vote."""

    def after(self, view: KeeperInputs) -> "PairProof":
        cluster, promise, is_compared = view.cluster, self.promise, False
        payload = view.payloads.get(cluster.pair_peer)
        if payload is not None and (report := payload.pair) is not None:
            if report.is_alone:
                promise = None
            elif report.promise_ms and report.echo.incarnation:
                promise = payload.record, report
            is_compared = (
                report.echo.incarnation == cluster.incarnation
                and report.echo.at_ms >= cluster.vote_since_ms
                and view.stored.record == view.last_record
            )
        record = view.stored.record  # the claim may be that of an earlier keeper process
        has_served = record and (record.node, record.epoch) == (view.node, cluster.served_epoch)
        is_verified = cluster.vote_source and (is_compared or has_served or _is_claimed(view))
        return PairProof(promise, cluster.vote_since_ms if is_verified else self.verified_vote_ms)

    def blocker(self, view: KeeperInputs, record: PrimaryRecord) -> Blocker | None:
        """Return why the local server may lack too many commits of the primary in `record`.

        Without the deciding vote, this predicts the result of a takeover that begins now.
        """
        cluster, peer = view.cluster, view.cluster.pair_peer
        if is_peer_alone(view):
            return outdated_by(record)
        if not cluster.two_node:
            return None
        if record.node == view.node:
            if cluster.vote_source and self.verified_vote_ms == cluster.vote_since_ms:
                return None
            why = f"{peer} may have been promoted since this server was the primary"
            return _waits_for_peer(cluster, why)
        report = self.promise[1] if self.promise and is_same(record, self.promise[0]) else None
        if report is not None and _covers_takeover(report, view):
            return None
        if report is None or not _is_any_loss_allowed(view):
            return _waits_for_peer(cluster, "it may have accepted writes without this standby")
        if cluster.vote_source == "operator":
            return None
        if cluster.vote_source:
            return _waits_for_peer(cluster, "its settings may have changed since they last met")
        form = f"if it is down, run `quorumdog form --without {peer}` here"
        remedy = ISOLATED_HINT.format(peer=peer) if cluster.isolated else form
        return Blocker(f"waits for {peer}: {remedy}", ReasonForm.SERVER_DOES)


def _covers_takeover(report: PairReport, view: KeeperInputs) -> bool:
    """Return True if the promise in `report` lasts until this node's takeover.

    The primary then cannot have run alone. If the takeover has not happened yet, its time is
    estimated.
    """
    cluster, stopped_ms = view.cluster, view.cluster.vote_since_ms
    if report.echo.incarnation != cluster.incarnation:
        return False
    if not cluster.vote_source:
        # A fence begins only if it can finish in time, and is then not interrupted.
        is_ahead = cluster.two_node == "fence" and cluster.peer_fence.action != "off"
        stopped_ms = view.now_ms + POLL_MS + (view.config.times.fence_timeout_ms if is_ahead else 0)
    return stopped_ms < report.echo.at_ms + report.promise_ms


def _is_any_loss_allowed(view: KeeperInputs) -> bool:
    """Return True if `form --without` suffices after an expired promise, without `--accept-loss`.

    That requires asynchronous replication with no limit on the loss. Synchronous replication proves
    nothing by then: commits hang without the standby, so an operator may well have switched it off.
    One role with a lower `synchronous_commit` does not waive the guarantee of the other roles.
    """
    return view.config.lag_max is None and not synchronous.read(view.policy.names).need


class PeerRecord(Enum):
    """Whether this node can be sure that its peer has not been promoted."""

    UNKNOWN = auto()
    KNOWN = auto()
    WAIVED = auto()
    """It is unknown, but an operator has accepted the loss."""

    def after(self, event: Event, view: KeeperInputs, before: KeeperInputs) -> "PeerRecord":
        cluster = view.cluster
        has_reported = any(peer.payload.startswith(NO_RECORD) for peer in cluster.others)
        if _is_claimed(view) or (has_reported and not cluster.was_away):
            return PeerRecord.KNOWN
        if self is PeerRecord.KNOWN:
            has_kept_vote = 0 < cluster.vote_since_ms == before.cluster.vote_since_ms
            return self if has_kept_vote else PeerRecord.UNKNOWN
        return PeerRecord.WAIVED if event is Consent.LEAD_WITHOUT_PEER else self

    def blocker(self, view: KeeperInputs) -> Blocker | None:
        """Return why the local primary must wait for news from its peer."""
        cluster, peer = view.cluster, view.cluster.pair_peer
        if not cluster.two_node or self is not PeerRecord.UNKNOWN:
            return None
        why = f"{peer} may have been promoted since this server last led"
        if cluster.others:
            return Blocker(
                f"waits for {peer}: {why}, and its keeper has not reported yet",
                ReasonForm.SERVER_DOES,
            )
        return _waits_for_peer(cluster, why)


def _is_claimed(view: KeeperInputs) -> bool:
    """Like `has_claimed`, but without assuming that the two nodes never use the same epoch."""
    record = view.stored.record
    return record is not None and (record.node, record.epoch) == (view.node, view.epoch)


def _waits_for_peer(cluster: ElectionView, why: str) -> Blocker:
    """Add the advice on how an operator replaces the peer, accepting that commits may be lost."""
    peer = cluster.pair_peer
    if cluster.isolated:
        return Blocker(
            f"waits for {peer}: {why}. {ISOLATED_HINT.format(peer=peer)}", ReasonForm.SERVER_DOES
        )
    form = "" if cluster.vote_source else f"`quorumdog form --without {peer}` and "
    return Blocker(
        f"waits for {peer}: {why}. If {peer} is lost, run {form}{ACCEPT_LOSS} here",
        ReasonForm.SERVER_DOES,
    )
