"""Resignation, leadership transfer and failback.

A leader steps down only by resigning: it removes its VIPs first, and only *then* tells all members
that it gives up the lease. It names a successor only after that node has reported that it is ready.
If the removal is not confirmed, the others wait for the lease to expire
(docs/internals/election.md, "Resign").
"""

from collections import Counter
from dataclasses import dataclass
from typing import Final

from watchdog.child.packets import CheckReady
from watchdog.core.context import NodeContext
from watchdog.core.effects import CommandReply
from watchdog.core.election.advance_votes import AdvanceVotes
from watchdog.core.election.leadership import Leadership, LeadershipPhase
from watchdog.core.election.preparation import HANDOVER_FAILED
from watchdog.core.health.eligibility import Eligibility
from watchdog.core.messages import Ready, Release, ResignReply, Tenure, Transfer
from watchdog.core.settings import promise_covers
from watchdog.status import legacy
from watchdog.status.reasons import NO_REASON, Reason, ReasonCode
from watchdog.timing.instant import MS, SECOND, Instant, elapsed_hi

RELEASE_COPIES: Final = 3
REASON_MAX: Final = 128
"""The maximum length of a reason that is sent to peers, in characters."""
ANSWER_MAX: Final = 200
"""The maximum length of a reply text that is sent to peers, in characters."""
RELEASE_GAP_NS: Final = 20 * MS
VOTES_WAIT_NS: Final = 8 * SECOND
"""How long a leader waits for the votes for its successor to reach the disks. A write may queue
behind another one, and a stopping daemon is killed after ten seconds."""
FAILBACK: Final = Reason.of(ReasonCode.FAILBACK)
FAILBACK_DELAY_MAX_NS: Final = 3600 * SECOND
FAILBACK_HOLDS_NS: Final = 60 * SECOND
"""A failback has succeeded once its target has led this long, plus the escalation timeout."""


@dataclass(slots=True)
class TransferOffer:
    """A pending request that asks a successor whether it is ready to take over."""

    target: str
    reason: Reason
    asker: str | None = None
    """The node on which an operator waits for the reply; None if nobody waits."""
    rid: int = 0
    until_ns: int = 0
    is_ordered: bool = False
    """An operator requested the transfer, but does not wait for a reply."""
    is_named: bool = True
    """Only `target` may take over. If False, it was merely the best candidate."""
    is_pausable: bool = False
    """Health checks or priorities caused the transfer, so pausing the cluster cancels it."""
    is_urgent: bool = False
    """This node cannot serve, so it does not keep the VIPs until the voters' disks are ready."""
    is_accepted: bool = False
    """The successor is ready, and the voters are storing their votes for it."""


@dataclass(frozen=True, slots=True)
class Resignation:
    """A resignation that is waiting for the confirmation that the VIPs are removed."""

    successor: str | None
    reason: Reason
    is_prepared: bool = False
    """The workloads stopped cleanly, and `successor` has all of this node's data."""


@dataclass(slots=True)
class _Repeat:
    release: Release
    left: int
    at_ns: int


class Handover:
    def __init__(self, ctx: NodeContext, eligibility: Eligibility) -> None:
        self._ctx = ctx
        self._eligibility = eligibility
        self.offer: TransferOffer | None = None
        self.votes = AdvanceVotes(ctx)
        self.failures: Counter[str] = Counter()
        """How often each node has failed to complete a handover that it had accepted."""
        self.resignation: Resignation | None = None
        self._repeats: list[_Repeat] = []
        self._checks: dict[int, tuple[str, Tenure]] = {}
        self._check_rid = 0
        self._offered: int | None = None
        """The number of the last leadership period in which the best peer was offered the lead."""
        self._eligible_since_ns: dict[str, int] = {}
        self._failback_delay_ns = ctx.timing.failback_delay_ns
        self._failed_back: Instant | None = None
        """When this node last resigned for a failback; None once the outcome is known."""

    # --- the leader's side of a transfer

    def objection_to(self, target: str, leadership: Leadership, now: Instant) -> str:
        """Return why `target` cannot take over; "" if it can."""
        roster = self._ctx.roster
        if target not in roster.peers:
            known = ", ".join(sorted(roster.peers))
            return f"no other member is called {target} (members: {known})"
        lost = roster.lost_reason(target, now)
        if lost is not None:
            return f"{target} is not reachable: {lost.value}"
        unfit = roster.objection_to(target)
        if unfit:
            return f"{target} {unfit}"
        if not leadership.lease.granted_within(target, 2 * self._ctx.timing.beacon_ns, now):
            return f"{target} has not granted a beacon within two intervals"
        return ""

    def ask_ready(self, offer: TransferOffer, leadership: Leadership, now: Instant) -> None:
        """Ask the successor whether it is ready. It has two heartbeat intervals to answer."""
        self._drop(f"gave way to {offer.reason.text}", now)
        offer.until_ns = now.boot_ns + 2 * self._ctx.timing.beacon_ns
        self.offer = offer
        self._ctx.send(offer.target, Transfer(leadership.tenure), now)

    def ask_best(self, leadership: Leadership, reason: Reason, now: Instant) -> bool:
        """Offer leadership to the best peer. Return True if a reply to an offer is now awaited.

        The offer is made only once per election won. If any other offer is pending, none is added.
        """
        has_offered, self._offered = self._offered == leadership.tenure.no, leadership.tenure.no
        if self.offer is not None:
            self.offer.is_urgent = True
            return True
        best = self._ctx.roster.best(now)
        if has_offered or best is None:
            return False
        if self.objection_to(best, leadership, now):
            return False
        offer = TransferOffer(best, reason, is_named=False, is_pausable=True, is_urgent=True)
        self.ask_ready(offer, leadership, now)
        return True

    def answer(self, asker: str | None, rid: int, text: str, now: Instant, *, ok: bool) -> None:
        if asker == self._ctx.me:
            self._ctx.out.put(CommandReply(rid, ok, text))
        elif asker is not None:
            self._ctx.send(asker, ResignReply(rid, ok, text[:ANSWER_MAX]), now)

    def ready_received(
        self, peer: str, ready: Ready, leadership: Leadership | None, now: Instant
    ) -> TransferOffer | None:
        """Process the successor's answer. Return the offer if this node can hand over at once."""
        offer = self.offer
        if offer is None or leadership is None or peer != offer.target:
            return None
        if ready.tenure != leadership.tenure:
            return None
        if offer.is_accepted:
            if not ready.ok:
                self._fail(offer, f"is not ready: {ready.reason}")
            return None
        if ready.ok:
            self.answer(offer.asker, offer.rid, f"handing over to {peer}", now, ok=True)
            if offer.is_urgent or not self._is_steady(leadership, peer):
                self.offer = None
                return offer
            offer.is_ordered |= offer.asker is not None
            offer.is_accepted, offer.asker = True, None
            offer.until_ns = now.boot_ns + VOTES_WAIT_NS
            self.votes.named = peer
            if offer.is_ordered:  # a retry must not hide why the last attempt has failed
                self._ctx.out.clear_alarm(HANDOVER_FAILED)
            return None
        self._drop(f"{peer} is not ready: {ready.reason}", now)
        self._ctx.out.log("transfer_refused", to=peer, reason=ready.reason)
        return None

    def _is_steady(self, leadership: Leadership, successor: str) -> bool:
        """Return True if this node holds the VIPs and `successor` can store votes early.

        During a re-election they can be stored as soon as it has ended.
        """
        is_on = leadership.phase is LeadershipPhase.ESCALATED
        is_current = self._ctx.store.term in (leadership.term, leadership.pending_term())
        return is_on and is_current and self.votes.is_supported_by(successor)

    def take_due_offer(self, leadership: Leadership, now: Instant) -> TransferOffer | None:
        """Return the accepted handover offer when it is time to resign; drop it if it fails."""
        offer, roster = self.offer, self._ctx.roster
        if offer is None or not offer.is_accepted:
            return None
        target, is_late = offer.target, now.boot_ns >= offer.until_ns
        if target not in roster.peers or not roster.is_reachable(target, now):
            failure = "is not reachable"
        else:
            failure = roster.objection_to(target)
        if not failure and is_late and not self.votes.has_stored(target):
            failure = f"could not write to its disk within {VOTES_WAIT_NS // SECOND} s"
        if failure:
            self._fail(offer, failure)
            return None
        is_due = is_late or offer.is_urgent or not self._is_steady(leadership, target)
        if not is_due and not self.votes.is_complete(now):
            return None
        self.offer = None
        return offer

    def _fail(self, offer: TransferOffer, failure: str) -> None:
        """Cancel an accepted offer. `failure` continues a sentence that names the successor."""
        self.offer = None
        self.failures[offer.target] += 1
        self._ctx.out.log("transfer_refused", to=offer.target, reason=failure)
        if offer.is_ordered:
            text = f"this node remains coordinator: {offer.target} {failure}"
            self._ctx.out.alarm(HANDOVER_FAILED, text)

    def expire(self, now: Instant) -> None:
        offer = self.offer
        if offer is not None and not offer.is_accepted and now.boot_ns >= offer.until_ns:
            self._drop(f"{offer.target} did not answer in time", now)

    def obey_pause(self) -> None:
        """When the cluster is paused, withdraw a handover offer caused by checks or priorities."""
        self._offered = None  # after the pause, the best node is asked again
        if self.offer is not None and self.offer.is_pausable:
            self.offer = None

    def _drop(self, why: str, now: Instant) -> None:
        """Cancel the pending offer, and report `why` to the operator who requested it."""
        offer, self.offer = self.offer, None
        if offer is not None:
            self.answer(offer.asker, offer.rid, why, now, ok=False)

    def target_covering_me(self, leadership: Leadership, now: Instant) -> str | None:
        """Return a peer to hand over to because voters reject this leader's lease as too long.

        That peer must use a shorter lease that those voters accept. Return None if there is none.
        """
        roster, hard_ms = self._ctx.roster, self._ctx.timing.hard_ms
        refusing = [name for name, why in leadership.lease.refusals.items() if why == "promise"]
        hellos = [roster.peers[name].hello for name in refusing]
        promised_ms = [hello.promise_ms for hello in hellos if hello is not None]
        for name in roster.better_than((False, -1, -(2**31)), now):
            hello = roster.peers[name].hello
            if hello is None or hello.hard_ms >= hard_ms:
                continue
            if all(promise_covers(ms, hello.hard_ms) for ms in promised_ms):
                return name
        return None

    # --- the successor's side

    def transfer_asked(self, peer: str, tenure: Tenure, now: Instant) -> None:
        """Handle an offer of leadership: refuse it, or check that the VIPs could be added here."""
        if not (
            self._eligibility.is_eligible(now) or self._eligibility.is_eligible_after_stop(now)
        ):
            is_standby = self._eligibility.is_waiting  # which is not what keeps it from leading
            unfit = self._eligibility.ineligibility_reason(now, is_prepared=is_standby)
            reason = legacy.clause(unfit.text) if unfit else "its guardian is not off"
            self._ctx.send(peer, Ready(tenure, ok=False, reason=reason[:200]), now)
            return
        self._check_rid += 1
        self._checks = {self._check_rid: (peer, tenure)}
        self._ctx.out.put(CheckReady(self._check_rid))

    def ready_checked(self, rid: int, reason: str, now: Instant) -> None:
        """Tell the leader whether this node could add the VIPs. `reason` is "" if it could."""
        asked = self._checks.pop(rid, None)
        if asked is not None:
            peer, tenure = asked
            self._ctx.send(peer, Ready(tenure, ok=not reason, reason=reason[:ANSWER_MAX]), now)

    # --- stepping down

    def resign(
        self,
        leadership: Leadership,
        successor: str | None,
        reason: Reason,
        now: Instant,
        *,
        is_prepared: bool = False,
    ) -> None:
        """Stop leading, and tell the privileged (guardian) process to remove the VIPs."""
        assert leadership.phase is not LeadershipPhase.RESIGNING, "resigned twice"
        leadership.phase = LeadershipPhase.RESIGNING
        self.failures.clear()
        self._drop(f"resigned meanwhile: {reason.text}", now)
        if reason.code is ReasonCode.FAILBACK:
            self._failed_back = now
        self.resignation = Resignation(successor, reason, is_prepared)
        self._eligibility.stand_down(now)
        self._ctx.out.log(
            "resigns",
            term=leadership.term,
            reason=reason.text,
            successor=successor,
            reason_code=reason.code.value,
        )
        if not self._ctx.guardian.is_off:
            self._ctx.out.put(self._ctx.guardian.deescalate(reason.text, now))

    def release(self, leadership: Leadership, now: Instant) -> None:
        """Announce that the lease is given up, in three copies. The VIPs must already be gone."""
        assert self._ctx.guardian.is_off, "release before off"
        resignation, self.resignation = self.resignation, None
        successor = resignation.successor if resignation else None
        reason = resignation.reason if resignation else NO_REASON
        release = Release(
            leadership.tenure,
            leadership.term,
            successor,
            gone=False,
            was_on=leadership.was_on,
            reason=reason.text[:REASON_MAX],
            reason_code=reason.code.value,
            prepared=leadership.epoch if resignation and resignation.is_prepared else 0,
        )
        self._ctx.voter.release(release, now)
        self._ctx.broadcast(release, now)
        self._repeats.append(_Repeat(release, RELEASE_COPIES - 1, now.boot_ns + RELEASE_GAP_NS))

    def forget(self, now: Instant) -> None:
        """Cancel any handover, because leadership has ended without a confirmed VIP removal."""
        self._drop("the coordinator stepped down", now)
        self.resignation = None

    def repeat_releases(self, now: Instant) -> None:
        if not self._repeats:
            return
        for repeat in self._repeats:
            if now.boot_ns >= repeat.at_ns:
                self._ctx.broadcast(repeat.release, now)
                repeat.left -= 1
                repeat.at_ns = now.boot_ns + RELEASE_GAP_NS
        self._repeats = [repeat for repeat in self._repeats if repeat.left > 0]

    def next_ns(self) -> int | None:
        if not self._repeats:
            return None if self.offer is None else self.offer.until_ns
        ends = [repeat.at_ns for repeat in self._repeats]
        if self.offer is not None:
            ends.append(self.offer.until_ns)
        return min(ends)

    # --- failback

    def choose_failback(self, leadership: Leadership, now: Instant) -> str | None:
        """Return a preferred node that has been eligible for the whole failback delay, if any.

        Every non-None result doubles that delay, up to an hour.
        """
        if not self._ctx.settings.failback or self.offer is not None:
            return None
        if self._eligibility.maintenance.is_paused:
            self._eligible_since_ns.clear()  # the delay restarts after the pause
            return None
        self._evaluate_last_failback(now)
        better = self._ctx.roster.better_than(self._eligibility.order(now), now)
        fit = [name for name in better if not self.objection_to(name, leadership, now)]
        self._eligible_since_ns = {n: self._eligible_since_ns.get(n, now.boot_ns) for n in fit}
        for name in fit:
            if now.boot_ns - self._eligible_since_ns[name] >= self._failback_delay_ns:
                self._eligible_since_ns[name] = now.boot_ns
                doubled = 2 * self._failback_delay_ns
                self._failback_delay_ns = min(doubled, FAILBACK_DELAY_MAX_NS)
                return name
        return None

    def restart_failback(self) -> None:
        self._failback_delay_ns = self._ctx.timing.failback_delay_ns
        self._eligible_since_ns.clear()

    def _evaluate_last_failback(self, now: Instant) -> None:
        """Reset the failback delay if the last failback target remained leader for long enough.

        If it did not, for whatever reason, the doubled delay stays.
        """
        if self._failed_back is None:
            return
        timing = self._ctx.timing
        if elapsed_hi(now, self._failed_back) >= FAILBACK_HOLDS_NS + timing.escalation_timeout_ns:
            self._failback_delay_ns = timing.failback_delay_ns
        self._failed_back = None
