"""The rules that limit the data loss of a failover in a two-node cluster (a *pair*).

Either node of a pair can lead alone while it has the *deciding vote*. So two quorums need not
intersect, and what a node has stored about the primary and its WAL may be outdated. Three rules
close that gap; the argument is in docs/internals/postgresql.md, "Two nodes".

`PairPrimary`. The standby sends a timestamp (*token*) every second. While it keeps up, the primary
echoes each token with a *promise*: for a stated time, it acknowledges only commits that the standby
has, or that a failover is allowed to lose. The primary may exceed that limit (run *alone*) only
after it has recorded this on disk, and all its promises have expired or been withdrawn.

`PairProof`. The peer has accepted no writes since this node got the deciding vote. A standby is
promoted only with a proof, such as a promise, that covers the time before that.

`PeerRecord`. A running primary must not lead until it knows which primary its peer has recorded.
The peer may have been promoted alone, and the old primary would replace that record with one of a
higher epoch.
"""

from typing import Final, NamedTuple

from watchdog.child.resource_api import ClusterView
from watchdog.resources.postgresql.rules import synchronous
from watchdog.resources.postgresql.rules.actions import Action, OverrideStandbys
from watchdog.resources.postgresql.rules.payload import NO_RECORD, KeeperView, PairReport, Token
from watchdog.resources.postgresql.rules.server import (
    PrimaryRecord,
    ServerRole,
    ServerState,
    is_same,
)
from watchdog.status.two_node import ISOLATED_HINT

CLOCK_MARGIN: Final = 1.1
"""The primary honours each promise for this multiple of its length, as clocks drift."""
LAG_MS: Final = 5_000
"""The standby counts as not keeping up if it takes this long to confirm a WAL position, or to send
its next timestamp."""
GRACE_MS: Final = 900
"""How long the standby must be missing before commits may become asynchronous. This spans two
polls, because a lost standby can also be the first sign that the primary itself has crashed."""
SILENT_MS: Final = 3_000
"""If the standby has sent no timestamp for this long, the primary assumes that its own reports no
longer arrive either, so that the standby may underestimate its lag."""
UNHELD_MS: Final = 5_000
"""The maximum duration of a promise to the standby, if `synchronous_commit` lets some commits
return without it. Those commits cannot be held back, so only a short promise limits their loss."""


class _Mark(NamedTuple):
    """A WAL position of the primary, which the standby has yet to confirm."""

    position: int
    since_ms: int
    is_barrier: bool
    """The configured `synchronous_standby_names` was in effect when the position was read. So a
    standby that reaches it has all commits from the time when the primary ran alone."""


class PairPrimary:
    """Decides what the primary promises to its standby, and when it may run without it.

    `lag_max` is the WAL in bytes that a failover may lose, or None. `may_fall_back` is the option
    `synchronous_fallback`.
    """

    def __init__(self, view: KeeperView, lag_max: int | None, *, may_fall_back: bool) -> None:
        self._view = view
        self._lag_max = lag_max
        self._may_fall_back = may_fall_back
        self._record: PrimaryRecord | None = None
        self._is_initialized = False
        self._is_alone = False
        # the promise
        self._promised: tuple[Token, int] | None = None
        """The standby's last token that was echoed with a promise, and the promise's length in
        ms."""
        self._promised_with: Token | None = None
        """This node's last timestamp that was sent together with a promise. If the standby echoes a
        later one, it knows that the promise was withdrawn. None means that this is not known
        yet."""
        self._expires_ms: int | None = 0
        """The time at which the last promise to the standby expires. After a new promise it is
        None, until the next poll supplies the current time."""
        self._shorter_since_ms: int | None = None
        # the standby
        self._report = PairReport()
        self._heard_ms = self._streamed = 0
        self._mark: _Mark | None = None
        self._is_lagging = self._has_barrier = False
        self._absent_ms: int | None = None
        """Since when the primary has run without a standby that keeps up."""
        self._is_restored = True
        """No backend can still be acting on an override of `synchronous_standby_names`."""

    def update(self, view: KeeperView, seen: ServerState, token: Token) -> None:
        """Track the standby, renew the promise, and decide whether to run alone.

        `seen` is the latest poll, even a failed one. `token` is the one that this node sends.
        """
        is_polled, self._view = view.now_ms != self._view.now_ms, view
        self._follow_record(view.stored.record)
        if self._record is None:
            return
        if is_polled and self._expires_ms is None:
            self._expires_ms = view.now_ms + int(view.stored.promise_ms * CLOCK_MARGIN)
        if (report := view.peer_report) is not None:
            self._heard_ms = self._heard_ms if report.token == self._report.token else view.now_ms
            self._report, self._streamed = report, report.streamed or self._streamed
        is_shorter = self._wanted_ms < view.stored.promise_ms
        self._shorter_since_ms = (self._shorter_since_ms or view.now_ms) if is_shorter else None
        is_running = seen.role is ServerRole.PRIMARY
        self._watch_standby(seen, is_polled=is_polled)
        if is_running and self._is_alone and view.stored.is_alone and self._has_caught_up:
            self._is_alone = False
        if (
            self.promise_ms
            and report is not None
            and (report.token, self.promise_ms) != self._promised
        ):
            self._promised, self._expires_ms = (report.token, self.promise_ms), None
        if self.promise_ms or (self._promised_with is None and token.incarnation and token.at_ms):
            self._promised_with = token
        if is_running and not (self._is_alone or view.stored.is_alone) and self._must_go_alone:
            self._go_alone()
        if self._is_released:
            self._expires_ms = 0

    def _follow_record(self, record: PrimaryRecord | None) -> None:
        stored = self._view.stored
        own = record if record is not None and record.node == self._view.node else None
        if own is None:
            self._is_alone, self._expires_ms = False, 0
        elif not self._is_initialized:  # the previous process may have promised or overridden
            self._is_alone, self._expires_ms = stored.is_alone, None
            self._is_restored = not stored.is_alone
        elif stored.is_alone and not is_same(own, self._record):
            self._go_alone()
        self._record, self._is_initialized = own, True

    def _go_alone(self) -> None:
        self._is_alone, self._promised = True, None
        self._mark, self._has_barrier = None, False

    def _watch_standby(self, seen: ServerState, *, is_polled: bool) -> None:
        now_ms, mark = self._view.now_ms, self._mark
        if seen.role is not ServerRole.PRIMARY:
            self._mark, self._absent_ms, self._has_barrier = None, None, False
            return
        if mark is not None:
            is_late = now_ms - mark.since_ms >= LAG_MS
            is_reached = self._is_heard and self._report.streamed >= mark.position
            self._is_lagging = is_late or (self._is_lagging and not is_reached)
            if is_reached:
                self._mark, self._has_barrier = None, mark.is_barrier
        if self._mark is None and is_polled:
            is_barrier = self._is_restored and seen.names_override is None
            self._mark = _Mark(seen.position, now_ms, is_barrier)
        self._absent_ms = None if self._keeps_up else self._absent_ms or now_ms

    # --- the standby

    @property
    def _is_heard(self) -> bool:
        """True if the standby's node has reported recently, and has recorded the same primary."""
        view = self._view
        return view.peer_report is not None and view.now_ms - self._heard_ms < LAG_MS

    @property
    def _keeps_up(self) -> bool:
        return self._is_heard and self._report.streamed > 0 and not self._is_lagging

    @property
    def _has_caught_up(self) -> bool:
        is_plain = self._is_restored and self._view.server.names_override is None
        return is_plain and self._has_barrier and self._keeps_up

    @property
    def _is_expired(self) -> bool:
        """True if all promises to the standby have expired, or the standby's daemon has exited."""
        view, expires_ms = self._view, self._expires_ms
        return view.cluster.peer_exited or (expires_ms is not None and view.now_ms >= expires_ms)

    @property
    def _must_go_alone(self) -> bool:
        if not self._view.cluster.two_node:
            return False
        is_absent = self._view.now_ms - (self._absent_ms or self._view.now_ms) >= GRACE_MS
        return self._is_expired or (self.falls_back and is_absent)

    @property
    def _is_released(self) -> bool:
        """True if no promise binds the primary, so that it may commit without its standby."""
        report, last = self._view.peer_report, self._promised_with
        # The standby has echoed a token that was sent without a promise, so it knows of the
        # withdrawal, and the expiry need not be awaited.
        is_told = report is not None and last is not None and report.echo.is_after(last)
        return self._is_alone and self._view.stored.is_alone and (self._is_expired or is_told)

    # --- outputs

    @property
    def is_alone(self) -> bool:
        return self._record is not None and (self._is_alone or self._view.stored.is_alone)

    def is_alone_under(self, record: PrimaryRecord | None) -> bool:
        """Return the value of `KeeperRecord.is_alone` to store together with `record`.

        A newly promoted primary always begins alone, because its peer does not follow it yet.
        """
        if record is None or record.node != self._view.node:
            return False
        is_new = not is_same(record, self._record)
        return self._is_alone or (is_new and bool(self._view.cluster.two_node))

    @property
    def falls_back(self) -> bool:
        """True if synchronous commits stop waiting for a standby that is gone."""
        return self._may_fall_back and synchronous.read(self._view.server.policy.names).need > 0

    @property
    def is_promise_short(self) -> bool:
        """True if promises are limited to UNHELD_MS.

        That applies if the loss is limited, but `synchronous_commit` lets some commits return
        without a standby. Only a short promise then bounds the loss.
        """
        return self._lag_max is not None and not self._view.policy.waits

    @property
    def _wanted_ms(self) -> int:
        wanted_ms = self._report.wanted_ms or self._view.stored.promise_ms
        return min(wanted_ms, UNHELD_MS) if self.is_promise_short else wanted_ms

    @property
    def promise_ms(self) -> int:
        """For how many milliseconds the primary promises not to run alone; 0 for no promise."""
        view = self._view
        if self._record is None or self.is_alone or not view.cluster.two_node:
            return 0
        return min(self._wanted_ms, view.stored.promise_ms)

    @property
    def longest_promise_ms(self) -> int:
        """The longest promise that may be outstanding, which the next process must honour too."""
        if self._record is None or self._is_released:
            return 0
        stored_ms, since_ms = self._view.stored.promise_ms, self._shorter_since_ms
        is_over = since_ms is not None and self._view.now_ms - since_ms > 2 * stored_ms
        return self._wanted_ms if is_over else max(self._wanted_ms, stored_ms)

    def next_action(self) -> Action | None:
        server, cluster = self._view.server, self._view.cluster
        if not server.is_known:
            return None
        is_primary = server.role is ServerRole.PRIMARY
        wanted = self._override() if is_primary and self._record and cluster.two_node else None
        if wanted != server.names_override:
            return OverrideStandbys(wanted)
        is_unsure = wanted is None and is_primary and self._is_alone and not self._is_restored
        is_due = is_unsure and self._keeps_up and not cluster.preparation
        return OverrideStandbys(None, is_awaited=True) if is_due else None

    def _override(self) -> str | None:
        """Return the `synchronous_standby_names` to use instead of the configured value, if any."""
        view = self._view
        if self._is_released:
            return "" if self.falls_back and not self._keeps_up else None
        if self._lag_max is None or synchronous.read(view.server.policy.names).need:
            return None
        # Asynchronous commits wait as soon as the standby could underestimate its lag.
        is_silent = view.peer_report is None or view.now_ms - self._heard_ms >= SILENT_MS
        is_far = view.server.position - self._streamed > self._lag_max
        is_too_late = self._is_expired and view.server.names_override is None
        if is_too_late or not (is_silent and is_far):
            return None
        peer = view.cluster.pair_peer
        return synchronous.identifier(dict(view.policy.aliases).get(peer, peer))

    def begun(self, action: Action) -> None:
        if isinstance(action, OverrideStandbys) and action.names == "":
            self._is_restored = self._has_barrier = False
            self._mark = None

    def done(self, action: Action) -> None:
        if isinstance(action, OverrideStandbys) and action.is_awaited:
            self._is_restored = True


# --- the standby's side

SLACK_MS: Final = 5_000
"""The extra time that the standby requests for each promise. It covers the age of the echoed
timestamp, and processing delays on both nodes."""
POLL_MS: Final = 1_000
ACCEPT_LOSS: Final = "`quorumdog takeover --accept-loss`"


class TakeoverTimes(NamedTuple):
    """How long this node needs to get the deciding vote from a silent peer."""

    silence_ms: int = 0
    """The time after which the lease of a silent peer has certainly expired."""
    fence_delay_ms: int = 0
    fence_timeout_ms: int = 0

    def promise_ms(self, mode: str) -> int:
        """Return how long a promise must last for a takeover in the two-node `mode`."""
        fence_ms = self.fence_delay_ms + self.fence_timeout_ms + SLACK_MS
        return self.silence_ms + SLACK_MS + (fence_ms if mode == "fence" else 0)


def takeover_remedy(cluster: ClusterView, peer: str) -> str:
    """Return the advice on how an operator replaces `peer`, accepting that commits may be lost."""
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
    """Decides whether the local standby is known to have enough of the primary's commits.

    `lag_max` is the WAL in bytes that a failover may lose; None for no limit.
    """

    def __init__(self, view: KeeperView, lag_max: int | None) -> None:
        self._view = view
        self._lag_max = lag_max
        self.times = TakeoverTimes()
        self._promise: tuple[PrimaryRecord, PairReport] | None = None
        """The peer's last promise, unless the peer has withdrawn it."""
        self._latest_since_ms = 0
        """The time at which this node got the deciding vote, if it has since verified that it knows
        the latest primary. The peer cannot be promoted for as long as this node keeps that vote."""

    def update(self, view: KeeperView) -> None:
        self._view, cluster, record = view, view.cluster, view.stored.record
        payload = view.payloads.get(cluster.pair_peer)
        report = None if payload is None else payload.pair
        if payload is not None and report is not None:
            if report.is_alone:
                self._promise = None
            elif report.promise_ms and report.echo.incarnation:
                self._promise = payload.record, report
        if record is None or not cluster.vote_source:
            return
        is_claimed = record.node == view.node and record.epoch == cluster.epoch
        is_compared = (
            report is not None
            and report.echo.incarnation == cluster.incarnation
            and report.echo.at_ms >= cluster.vote_since_ms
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

    def _report_for(self, record: PrimaryRecord) -> PairReport | None:
        if self._promise is None or not is_same(record, self._promise[0]):
            return None
        return self._promise[1]

    def _is_promised(self, record: PrimaryRecord) -> bool:
        """Return True if the primary's last promise lasts until this node's takeover.

        The primary then cannot have run alone. If the takeover has not happened yet, its time is
        estimated.
        """
        view, cluster, report = self._view, self._view.cluster, self._report_for(record)
        if report is None or report.echo.incarnation != cluster.incarnation:
            return False
        stopped_ms = cluster.vote_since_ms
        if not cluster.vote_source:
            # A fence begins only if it can finish in time, and is then not interrupted.
            is_ahead = cluster.two_node == "fence" and cluster.peer_fence.action != "off"
            stopped_ms = view.now_ms + POLL_MS + (self.times.fence_timeout_ms if is_ahead else 0)
        return stopped_ms < report.echo.at_ms + report.promise_ms

    def _is_enough_for_operator(self, record: PrimaryRecord) -> bool:
        """Return True if `form --without` suffices for a promotion, without `--accept-loss`.

        That requires asynchronous replication with no limit on the loss, and a promise that the
        primary has not withdrawn. Synchronous replication proves nothing once the promise has
        expired: commits hang without the standby, so an operator may well have switched it off.
        """
        is_unlimited = self._lag_max is None and not self._view.policy.is_synchronous
        return is_unlimited and self._report_for(record) is not None


# --- a primary that returns


class PeerRecord:
    """Tracks whether this node can be sure that its peer has not been promoted."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._cluster = ClusterView()
        self._is_known = self._is_accepted = False

    def update(self, cluster: ClusterView, stored: PrimaryRecord | None) -> None:
        has_kept_vote = 0 < cluster.vote_since_ms == self._cluster.vote_since_ms
        has_reported = any(peer.payload.startswith(NO_RECORD) for peer in cluster.others)
        is_claimed = bool(stored and stored.node == self._node and stored.epoch == cluster.epoch)
        is_current = is_claimed or (has_reported and not cluster.was_away)
        self._cluster, self._is_known = cluster, is_current or (self._is_known and has_kept_vote)
        self._is_accepted &= not self._is_known

    def accept_loss(self) -> None:
        self._is_accepted = True

    @property
    def obstacle(self) -> str:
        """Why the local primary must wait for news from its peer; "" if it may lead."""
        cluster, peer = self._cluster, self._cluster.pair_peer
        if not cluster.two_node or self._is_known or self._is_accepted:
            return ""
        why = f"waits for {peer}: {peer} may have been promoted since this server last led"
        if cluster.others:
            return f"{why}, and its keeper has not reported yet"
        return f"{why}. {takeover_remedy(cluster, peer)}"
