"""What the primary of a two-node cluster (a *pair*) promises, and when it may run alone.

The standby sends a timestamp (*token*) every second. While it keeps up, the primary echoes each
token with a *promise*: for a stated time, it acknowledges only commits that the standby has, or
that a failover is allowed to lose. The primary may exceed that limit (run *alone*) only after it
has recorded this on disk, and all its promises have expired or been withdrawn. These are rules P1
to P5 in docs/internals/postgresql.md, "Two nodes". `pair_proof` has the standby's side.

Two servers with a witness use the same rules for `synchronous_fallback`, but make no promises.
There a quorum must have stored that the primary is alone (`fallback`).
"""

from typing import Final, NamedTuple, Self

from watchdog.resources.postgresql.rules import synchronous
from watchdog.resources.postgresql.rules.actions import OverrideStandbys
from watchdog.resources.postgresql.rules.machine import fallback, list_effect, senders
from watchdog.resources.postgresql.rules.machine.events import (
    ActionBegun,
    ActionDone,
    Event,
    Polled,
)
from watchdog.resources.postgresql.rules.machine.view import KeeperInputs
from watchdog.resources.postgresql.rules.payload import PairReport, Token
from watchdog.resources.postgresql.rules.server import PrimaryRecord, ServerRole, is_same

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
HOLD_MS: Final = 3_000
HOLD_SYNCS: Final = 5
"""A primary has HOLD_MS and this many syncs to make its commits wait. Then it is killed."""


class _Mark(NamedTuple):
    """A WAL position of the primary, which the standby has yet to confirm."""

    position: int
    since_ms: int
    is_barrier: bool
    """The configured `synchronous_standby_names` was in effect when the position was read. So a
    standby that reaches it has all commits from the time when the primary ran alone."""


class StandbyWatch(NamedTuple):
    """Whether the standby keeps up with the local primary."""

    report: PairReport = PairReport()
    heard_ms: int = 0
    streamed: int = 0
    mark: _Mark | None = None
    is_lagging: bool = False
    has_barrier: bool = False
    """The last mark that the standby confirmed was a barrier."""
    absent_ms: int | None = None
    """Since when the primary has run without a standby that keeps up."""
    first_barrier: int = 0
    """The position with which `has_barrier` became true."""
    polled: tuple[int, int] = (0, 0)
    """The primary's WAL positions at the previous poll and at the latest one."""

    def after(self, view: KeeperInputs, new_mark: _Mark | None) -> Self:
        watch = self
        if (report := view.peer_report) is not None:
            heard_ms = self.heard_ms if report.token == self.report.token else view.now_ms
            streamed = report.streamed or self.streamed
            watch = self._replace(report=report, heard_ms=heard_ms, streamed=streamed)
        if view.poll.role is not ServerRole.PRIMARY:
            return watch.without_barrier()._replace(absent_ms=None)
        if new_mark is not None:
            watch = watch._replace(polled=(watch.polled[1], new_mark.position))
        if (mark := watch.mark) is not None:
            is_late = view.has_lasted(mark.since_ms, LAG_MS)
            if watch.is_heard(view, LAG_MS) and watch.report.streamed >= mark.position:
                first = watch.first_barrier if watch.has_barrier else mark.position
                watch = watch._replace(
                    mark=None, is_lagging=is_late, has_barrier=mark.is_barrier, first_barrier=first
                )
            elif is_late:
                watch = watch._replace(is_lagging=True)
        absent_ms = view.since(watch.absent_ms, holds=not watch.keeps_up(view))
        return watch._replace(mark=watch.mark or new_mark, absent_ms=absent_ms)

    def without_barrier(self) -> Self:
        return self._replace(mark=None, has_barrier=False)

    def is_heard(self, view: KeeperInputs, within_ms: int) -> bool:
        """Return True if the standby's node has reported recently, with the same primary."""
        return view.peer_report is not None and not view.has_lasted(self.heard_ms, within_ms)

    def keeps_up(self, view: KeeperInputs) -> bool:
        return self._is_streaming(view) and not self.is_lagging

    def has_recovered(self, view: KeeperInputs) -> bool:
        """Return True if the primary's server shows the standby at most one poll behind.

        `keeps_up` learns that only some polls later, from the standby's keeper. This is no evidence
        about data: it keeps a fallback from beginning, and never ends one.
        """
        aliases = dict(view.policy.aliases)
        names = {aliases.get(node, node).lower() for node in view.other_servers}
        ends = (end for name, end in senders.confirmed_by(view) if name.lower() in names)
        return self._is_streaming(view) and any(end >= self.polled[0] for end in ends)

    def _is_streaming(self, view: KeeperInputs) -> bool:
        return self.is_heard(view, LAG_MS) and self.report.streamed > 0


class PairPrimary(NamedTuple):
    record: PrimaryRecord | None = None
    """The stored record, if it names this node."""
    wants_alone: bool = False
    """The value that `KeeperRecord.is_alone` should have."""
    may_be_overridden: bool = False
    """A backend could still be acting on an empty `synchronous_standby_names`."""
    standby: StandbyWatch = StandbyWatch()
    promised: tuple[Token, int] | None = None
    """The standby's last token that was echoed with a promise, and the promise's length in ms."""
    promised_with: Token | None = None
    """This node's last timestamp that was sent together with a promise. If the standby echoes a
    later one, it knows that the promise was withdrawn. None means that this is not known yet."""
    expires_ms: int | None = 0
    """The time at which the last promise to the standby expires. After a new promise it is None,
    until the next poll supplies the current time."""
    shorter_since_ms: int | None = None
    """Since when the promises have been shorter than the stored length."""
    unheld_ms: int | None = None
    """Since when commits should have been waiting for the standby, but have not."""
    must_stop: bool = False
    """The server has not obeyed in time, so only its kill keeps the promise."""

    @classmethod
    def recovered(cls, view: KeeperInputs) -> Self:
        """Return the state of a new process, whose predecessor may have promised or overridden."""
        if (record := _own_record(view)) is None:
            return cls()
        is_alone = view.stored.is_alone
        return cls(record, wants_alone=is_alone, may_be_overridden=is_alone, expires_ms=None)

    def after(self, event: Event, view: KeeperInputs, token: Token, *, is_polled: bool) -> Self:
        """Track the standby, renew the promise that goes with `token`, and decide to run alone."""
        pair = self._with_event(event)._with_record(view)
        if pair.record is None:
            return pair
        pair = pair._with_time(view, is_polled=is_polled)
        if view.stored.is_alone and pair._has_caught_up(view):
            pair = pair._replace(wants_alone=False)
        pair = pair._with_promise(view, token)
        if pair._must_go_alone(view):
            pair = pair._gone_alone()
        return pair._replace(expires_ms=0) if pair._is_released(view) else pair

    def enforcing(self, view: KeeperInputs, now_ms: int, sync_ms: int, *, may_commit: bool) -> Self:
        """Watch whether commits are held back. That needs a working postmaster and checkpointer."""
        if view.list_effect.is_effective or not (may_commit and self.needs_hold(view)):
            return self._replace(unheld_ms=None, must_stop=False)
        since_ms = self.unheld_ms or now_ms
        # A lag that is merely unknown may be a stalled disk, which the probe has yet to notice.
        hold_ms = 2 * HOLD_MS if self._is_known_lag_allowed(view) else HOLD_MS
        is_late = now_ms - since_ms >= hold_ms + HOLD_SYNCS * sync_ms
        return self._replace(unheld_ms=since_ms, must_stop=is_late)

    def _with_event(self, event: Event) -> Self:
        match event:
            case ActionBegun(OverrideStandbys("")):
                return self._replace(may_be_overridden=True, standby=self.standby.without_barrier())
            case Polled(server) if server.names_override == "":  # the state file may have been lost
                return self._replace(may_be_overridden=True)
            case ActionDone(OverrideStandbys(is_awaited=True)):
                return self._replace(may_be_overridden=False)
        return self

    def _with_record(self, view: KeeperInputs) -> Self:
        if (record := _own_record(view)) is None:
            return self._replace(record=None, wants_alone=False, expires_ms=0)
        begins_alone = view.stored.is_alone and not is_same(record, self.record)
        return (self._gone_alone() if begins_alone else self)._replace(record=record)

    def _with_time(self, view: KeeperInputs, *, is_polled: bool) -> Self:
        mark, expires_ms, stored_ms = None, self.expires_ms, view.stored.promise_ms
        if is_polled:
            mark = _Mark(view.poll.position, view.now_ms, self._is_configured_list_in_effect(view))
            if expires_ms is None:
                expires_ms = _expiry_ms(view)
        pair = self._replace(standby=self.standby.after(view, mark), expires_ms=expires_ms)
        is_shorter = pair._wanted_ms(view) < stored_ms
        return pair._replace(shorter_since_ms=view.since(self.shorter_since_ms, holds=is_shorter))

    def _with_promise(self, view: KeeperInputs, token: Token) -> Self:
        promise_ms, report = self.promise_ms(view), view.peer_report
        if not promise_ms:
            is_first = self.promised_with is None and token.incarnation and token.at_ms
            return self._replace(promised_with=token) if is_first else self
        pair = self._replace(promised_with=token)
        if report is None or (report.token, promise_ms) == self.promised:
            return pair
        return pair._replace(promised=(report.token, promise_ms), expires_ms=None)

    def _gone_alone(self) -> Self:
        standby = self.standby.without_barrier()
        return self._replace(wants_alone=True, promised=None, standby=standby)

    def _is_configured_list_in_effect(self, view: KeeperInputs) -> bool:
        is_restored = not self.may_be_overridden and view.poll.names_override is None
        return is_restored and not view.list_effect.is_in_doubt

    def _has_caught_up(self, view: KeeperInputs) -> bool:
        has_all_commits = self.standby.has_barrier and self._is_configured_list_in_effect(view)
        if view.stored.fallback_no:  # all servers are outdated, even one that was added since
            count = sum(x.streamed >= self.standby.first_barrier for x in view.pair_reports)
            has_all_commits &= count >= len(view.other_servers)
        return has_all_commits and self.standby.keeps_up(view)

    def _is_expired(self, view: KeeperInputs) -> bool:
        """Return True if all promises have expired, or the standby's daemon has exited."""
        return view.cluster.peer_exited or view.has_lasted(self.expires_ms, 0)

    def _must_go_alone(self, view: KeeperInputs) -> bool:
        if view.poll.role is not ServerRole.PRIMARY or self.is_alone(view):
            return False
        standby = self.standby
        is_absent = view.has_lasted(standby.absent_ms, GRACE_MS) and not standby.has_recovered(view)
        if not view.cluster.two_node:
            # If the primary's own disk holds replication up, the standby must stay promotable.
            return is_absent and falls_back(view) and not view.poll.disk.stalled_ms
        return self._is_expired(view) or (is_absent and falls_back(view))

    def _is_released(self, view: KeeperInputs) -> bool:
        """Return True if no promise binds the primary, so it may commit without its standby."""
        if not (self.wants_alone and view.stored.is_alone):
            return False
        report, last = view.peer_report, self.promised_with
        # The standby has echoed a token that was sent without a promise, so it knows of the
        # withdrawal, and the expiry need not be awaited.
        is_told = report is not None and last is not None and report.echo.is_after(last)
        return is_told or self._is_expired(view)

    # --- queries

    def is_alone(self, view: KeeperInputs) -> bool:
        return self.wants_alone or view.stored.is_alone

    def is_alone_under(self, view: KeeperInputs, record: PrimaryRecord | None) -> bool:
        """Return the value of `KeeperRecord.is_alone` to store together with `record`.

        A newly promoted primary always begins alone, because its peer does not follow it yet.
        """
        if record is None or record.node != view.node:
            return False
        is_new = not is_same(record, self.record)
        has_one_standby = view.cluster.two_node or fallback.applies(view, view.server.policy.names)
        return self.wants_alone or (is_new and bool(has_one_standby))

    def _wanted_ms(self, view: KeeperInputs) -> int:
        wanted_ms = self.standby.report.wanted_ms or view.stored.promise_ms
        return min(wanted_ms, UNHELD_MS) if is_promise_short(view) else wanted_ms

    def promise_ms(self, view: KeeperInputs) -> int:
        """Return for how many milliseconds the primary promises not to run alone."""
        if self.record is None or self.is_alone(view) or not view.cluster.two_node:
            return 0
        return min(self._wanted_ms(view), view.stored.promise_ms)

    def longest_promise_ms(self, view: KeeperInputs) -> int:
        """Return the longest promise that may be outstanding. The next process must honour it."""
        if self.record is None or self._is_released(view):
            return 0
        stored_ms, wanted_ms = view.stored.promise_ms, self._wanted_ms(view)
        is_over = view.has_lasted(self.shorter_since_ms, 2 * stored_ms + 1)
        return wanted_ms if is_over else max(wanted_ms, stored_ms)

    def promised_until_ms(self, view: KeeperInputs) -> int:
        """Return until when this keeper must be able to hold commits back; 0 if it need not."""
        is_held = view.server.names_override and view.list_effect.is_effective
        if not view.cluster.two_node or view.config.lag_max is None or is_held:
            return 0
        return _expiry_ms(view) if self.expires_ms is None else self.expires_ms

    def due_action(self, view: KeeperInputs) -> OverrideStandbys | None:
        if not view.server.is_known:
            return None
        wanted = self._override(view) if view.is_primary and self.record is not None else None
        if wanted != view.server.names_override:
            return OverrideStandbys(wanted)
        if wanted is not None or not view.is_primary or view.handover_request is not None:
            return None
        is_due = self.proves_list(view) and self.standby.keeps_up(view)
        return OverrideStandbys(None, is_awaited=True) if is_due else None

    def proves_list(self, view: KeeperInputs) -> bool:
        """Return True if the list awaits the proof that ends a fallback.

        That includes a new primary whose claim is not stored yet. The usual proof is a checkpoint,
        which would delay its fallback.
        """
        is_unproven = view.list_effect.phase is synchronous.ListPhase.PENDING and falls_back(view)
        if self.wants_alone:
            return self.may_be_overridden or is_unproven
        return is_unproven and view.leads and not view.has_claimed

    def _is_known_lag_allowed(self, view: KeeperInputs) -> bool:
        return _is_lag_allowed(view, self.standby.streamed)

    def _may_lag_unnoticed(self, view: KeeperInputs) -> bool:
        """Return True if the standby could lack more than `lag_max_mib` without knowing it."""
        is_close = self._is_known_lag_allowed(view) and not view.is_reached_outdated
        is_limited = view.config.lag_max is not None
        return is_limited and not is_close and not self.standby.is_heard(view, SILENT_MS)

    def needs_hold(self, view: KeeperInputs) -> bool:
        """Return True if a promise needs commits to wait for the standby."""
        if not (view.has_claimed and view.cluster.two_node) or self._is_expired(view):
            return False
        # If only the standby's keeper is silent, commits may wait too briefly to be seen.
        peer = _peer_name(view).lower()
        ends = (end for name, end in view.server.flushed_by if name.lower() == peer)
        is_close = any(_is_lag_allowed(view, end) for end in ends) and not view.is_reached_outdated
        return self._may_lag_unnoticed(view) and not is_close

    def _override(self, view: KeeperInputs) -> str | None:
        """Return the `synchronous_standby_names` to use instead of the configured value, if any."""
        is_pair = bool(view.cluster.two_node)
        if self._is_released(view) and (is_pair or fallback.is_stored_by_quorum(view)):
            return "" if falls_back(view) and not self.standby.keeps_up(view) else None
        policy = view.server.policy if view.server.is_known else view.policy
        if not is_pair or synchronous.read(policy.names).need:
            return None
        is_too_late = self._is_expired(view) and view.server.names_override is None
        if is_too_late or not self._may_lag_unnoticed(view):
            return None
        return synchronous.identifier(_peer_name(view))


def _is_lag_allowed(view: KeeperInputs, flushed: int) -> bool:
    lag = max(view.server.position, view.reached) - flushed
    return view.config.lag_max is None or lag <= view.config.lag_max


def _peer_name(view: KeeperInputs) -> str:
    peer = view.cluster.pair_peer
    return dict(view.policy.aliases).get(peer, peer)


def falls_back(view: KeeperInputs) -> bool:
    """Return True if synchronous commits stop waiting for a standby that is gone."""
    names, stored = view.server.policy.names, view.stored
    if not (view.config.may_fall_back and synchronous.read(names).need):
        return False
    # A fallback continues when a server is added, because that may be the standby's replacement.
    applies = fallback.applies(view, names) or stored.is_alone
    return bool(view.cluster.two_node) or (applies and stored.is_fallback_obeyed)


def falls_back_after_promotion(view: KeeperInputs) -> bool:
    """Return True if a new primary's commits will return even if no standby follows it."""
    is_obeyed = bool(view.cluster.two_node) or view.stored.is_fallback_obeyed
    return list_effect.begins_in_fallback(view) and is_obeyed


def is_promise_short(view: KeeperInputs) -> bool:
    """Return True if the loss is limited, but some commits cannot be held back (UNHELD_MS)."""
    return view.config.lag_max is not None and not view.policy.waits


def _expiry_ms(view: KeeperInputs) -> int:
    return view.now_ms + int(view.stored.promise_ms * CLOCK_MARGIN)


def _own_record(view: KeeperInputs) -> PrimaryRecord | None:
    record = view.stored.record
    return record if record is not None and record.node == view.node else None
