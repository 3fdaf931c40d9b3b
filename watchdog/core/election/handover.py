"""A planned change of leader: choosing the successor, stopping the workloads, and resigning.

`Handover` handles resignation, leadership transfer and failback. A leader steps down only by
resigning: it removes its VIPs first, and only *then* tells all members that it gives up the lease.
It names a successor only after that node has reported that it is ready. If the removal is not
confirmed, the others wait for the lease to expire (docs/internals/election.md, "Resign").

`AdvanceVotes` stores the votes for a successor before a planned handover, so that no outage waits
for a disk. The leader names its successor in its status message (HELLO). Each voter then writes a
vote for that node in the next term, and the successor also has its guardian write that term as its
next epoch. The leader keeps the VIPs until the successor and a quorum report these writes. A stored
vote is not cast yet: the election after the release follows the usual rules, and merely finds its
records already durable (docs/internals/election.md, "Slow disks").

`HandoverPreparation` stops the workloads of the coordinator cleanly before a planned handover. The
services are stopped first and PostgreSQL last, while the node keeps its VIPs and its lease. The
node steps down when everything has stopped and the successor is eligible. If stopping fails or
times out, the node remains coordinator and raises an alarm, unless its daemon is shutting down or
`watchdog.core.health.hung_runner` lets it skip the runner. If the lease expires meanwhile, the
handover is cancelled and the VIPs are removed on time (docs/internals/election.md, "Preparation").

The *guardian* is the privileged process that adds and removes the VIPs. An *epoch* is the term in
which a node became leader. The *resource managers* run PostgreSQL and the services.
"""

from collections import Counter
from dataclasses import dataclass
from typing import Final, NamedTuple

from watchdog.child.packets import STORE_EPOCH, VERIFY_PROVIDERS, CheckReady, ReadyChecked
from watchdog.child.resource_api import KEEPER, RUNNER
from watchdog.conditions import alarm_texts
from watchdog.conditions.alarms import AlarmName
from watchdog.conditions.occurrence import TEXT_ONLY
from watchdog.core.context import NodeContext
from watchdog.core.effects import CommandReply
from watchdog.core.election.leadership import Leadership, LeadershipPhase
from watchdog.core.events import PreparationReported
from watchdog.core.health.eligibility import Eligibility
from watchdog.core.messages import Ready, Release, ResignReply, Tenure, Transfer
from watchdog.core.settings import promise_covers
from watchdog.status import external, findings
from watchdog.status.reasons import NO_REASON, Reason, ReasonCode
from watchdog.status.role import has_pending_check
from watchdog.timing.instant import MS, SECOND, Instant, elapsed_hi

EPOCH_NOT_STORED: Final = "it could not write the epoch to its disk"


class AdvanceVotes:
    """Gets the votes for a successor onto the disks while the old leader still serves."""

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
        """Return True if enough votes for the successor are on disk for the leader to resign.

        That takes the successor's own vote, and those of a quorum. If no quorum can store votes in
        advance, all reachable nodes that can are enough.
        """
        roster = self._ctx.roster
        able = [n for n in roster.peers if roster.is_reachable(n, now) and self.is_supported_by(n)]
        done = [name for name in (self._ctx.me, *able) if self.has_stored(name)]
        return self.named in done and (roster.weights.has_quorum(done) or len(done) > len(able))


STOP_ORDER: Final = (RUNNER, KEEPER)
PAUSE_MIN_NS: Final = 60 * SECOND
PAUSE_MAX_NS: Final = 3600 * SECOND
"""The longest pause before a failed automatic handover is retried. The pause doubles."""
HEALTH_CODES: Final = (ReasonCode.UNHEALTHY, ReasonCode.VIP_LINK_DOWN)
CALLED_DEAD_DIVISOR: Final = 12
"""How much shorter that pause is after a quorum's verdict, when clients have no service anyway."""


@dataclass(slots=True)
class PendingResignation:
    """A resignation that waits for the resource managers to stop their workloads."""

    no: int
    reason: Reason
    successor: str | None
    """The node that should lead next; None lets the resource manager choose."""
    must: bool
    """This node resigns even if its workloads fail to stop."""
    until_ns: int
    is_pausable: bool
    """Health checks or priorities caused the handover, so pausing the cluster cancels it."""
    is_done: bool = False
    """The workloads have stopped, and the successor has all of this node's data."""
    stage: int = 0
    """The index in STOP_ORDER of the resource manager that was most recently asked to stop."""


class _Failure(NamedTuple):
    """Why the workloads have not stopped. The fields are those of `PreparationReported`."""

    text: str
    cause: str
    remedy: str = ""

    @classmethod
    def plain(cls, text: str) -> "_Failure":
        """Return a failure whose text needs no rewording for readers on other nodes."""
        return cls(text, text)


class HandoverPreparation:
    """Has the resource managers stop their workloads in order, and reports when to resign."""

    def __init__(self, ctx: NodeContext) -> None:
        self._ctx = ctx
        self.plan: PendingResignation | None = None
        self._reports = dict.fromkeys(STOP_ORDER, PreparationReported())
        self._connected: set[str] = set()
        self.is_keeper_ineligible = False
        self.is_urgent = False
        """This node has failed, and has plain services. `HungRunner` sets this and the next two."""
        self.skipped: str | None = None
        """The runner's name if it is not awaited, so that the teardown kills the services."""
        self.default_successor: str | None = None
        self._no = 0
        self._limit_ns = 0
        self._paused_until_ns = self._verdict_retry_ns = 0
        self._pause_ns = PAUSE_MIN_NS
        self._health_alarm: str | None = None
        """The last HANDOVER_FAILED alarm, if this node's health was the reason to hand over."""
        self._failed: set[ReasonCode] = set()
        """The reasons for which a handover has failed.

        Only these are backed off, so that a failed switchover does not delay a later failover.
        """
        self._refused: set[str] = set()
        """The successors of this failed node that the keeper has refused in the current back-off.

        Each other standby still gets one attempt, because it may have the WAL that these lack.
        """
        self._has_instance_failed = False
        """An instance of a promotable service has failed since the last attempt began."""
        self._blocking_manager = KEEPER
        """The manager on which the last attempt has failed."""

    @property
    def is_needed(self) -> bool:
        """True if the main workload must be stopped before a handover.

        The main workload is PostgreSQL, or the services on a node that does not manage PostgreSQL.
        """
        return self._reports[KEEPER].is_needed

    @property
    def awaits_handover(self) -> bool:
        """True if this node may take over once the coordinator has stopped its workloads."""
        return self._reports[KEEPER].can_succeed

    def reported(self, event: PreparationReported) -> None:
        earlier = self._reports[event.manager].instance_failures
        self._has_instance_failed |= event.instance_failures > earlier
        self._reports[event.manager] = event
        self._connected.add(event.manager)

    def lost(self, source: str) -> None:
        """Record that the resource manager `source` disconnected. Its last report stays valid."""
        self._connected.discard(source)

    def is_manager_connected(self, manager: str) -> bool:
        return manager in self._connected

    def plan_for(self, manager: str) -> PendingResignation | None:
        """Return the pending resignation once it is `manager`'s turn to stop; otherwise None."""
        plan = self.plan
        return plan if plan is not None and STOP_ORDER.index(manager) <= plan.stage else None

    def _awaited(self, *, must: bool) -> list[str]:
        """Return the resource managers that must stop their workloads before a handover.

        With `must`, disconnected managers are skipped. If the PostgreSQL primary is already gone,
        the list is empty, because a failover kills the services instead of waiting for them.
        """
        if self.is_keeper_ineligible and not self.is_needed:
            return []
        needed = [x for x in STOP_ORDER if self._reports[x].is_needed and x != self.skipped]
        return [name for name in needed if name in self._connected or not must]

    # --- the resignation

    def prepare(
        self,
        reason: Reason,
        successor: str | None,
        now: Instant,
        *,
        is_asked: bool,
        must: bool,
        is_pausable: bool,
    ) -> bool:
        """Ask the resource managers to stop their workloads. Return False if none has to.

        Return True if the resignation must wait. `is_asked` (by an operator) skips the back-off.
        With `must`, a slow disk gets no extra time: the guardian kills a node that stops too late.
        """
        awaited = self._awaited(must=must)
        if not awaited:
            return False
        fixed_ns = self._ctx.settings.preparation_ns
        if self.plan is not None:
            if must:
                self.plan.must = True
                self.plan.until_ns = min(self.plan.until_ns, now.boot_ns + fixed_ns)
            return True
        if now.boot_ns >= self._paused_until_ns:
            self._refused.clear()
        is_exempt = is_asked or must or self._is_alternative(reason, successor)
        if self.is_backing_off(reason, now) and not is_exempt:
            return True
        self._has_instance_failed = False
        if lost := [name for name in awaited if name not in self._connected]:
            self._blocking_manager = lost[0]
            self._fail_without(lost[0], reason, now)
            return True
        self._no += 1
        self._limit_ns = fixed_ns if must else self._ctx.store.stretched(fixed_ns)
        until_ns = now.boot_ns + self._limit_ns
        self.plan = PendingResignation(self._no, reason, successor, must, until_ns, is_pausable)
        self.plan.stage = STOP_ORDER.index(awaited[0])
        self._ctx.out.clear_alarm(AlarmName.HANDOVER_FAILED)
        self._ctx.out.log("prepares", reason=reason.text, successor=successor)
        return True

    def is_backing_off(self, reason: Reason, now: Instant) -> bool:
        """The back-off spares the clients of a working primary, so it ends if that one fails."""
        if self._has_instance_failed and self._blocking_manager == self._ctx.settings.runner:
            return False
        is_verdict = reason.code is ReasonCode.CALLED_DEAD
        until_ns = self._verdict_retry_ns if is_verdict else self._paused_until_ns
        return reason.code in self._failed and now.boot_ns < until_ns

    def was_refused(self, name: str, now: Instant) -> bool:
        return name in self._refused and now.boot_ns < self._paused_until_ns

    def _is_alternative(self, reason: Reason, successor: str | None) -> bool:
        is_untried = successor is not None and successor not in self._refused
        return bool(self._refused) and is_untried and reason.code in HEALTH_CODES

    def finished(self, now: Instant) -> PendingResignation | None:
        """Continue stopping the workloads. Return the pending resignation once it may proceed."""
        plan = self.plan
        if plan is None:
            return None
        awaited = self._awaited(must=plan.must) or self._awaited(must=False)
        if not awaited:  # no workload is left that could be stopped cleanly
            plan.successor = None
            return self._end(plan)
        manager = next((name for name in awaited if not self._has_stopped(name, plan)), awaited[-1])
        plan.stage = max(plan.stage, STOP_ORDER.index(manager))
        report = self._reports[manager]
        failure = report.failure if report.done == plan.no else ""
        if self._has_stopped(manager, plan):
            chosen, plan.is_done = report.successor or None, True
            if chosen is None or self._may_lead(chosen, now):
                plan.successor = chosen  # only now, or the manager could not choose another one
                return self._end(plan)
        is_lost = manager not in self._connected
        why = _Failure(failure, report.cause, report.remedy)
        if now.boot_ns >= plan.until_ns and not failure:
            why = _Failure.plain(f"not done within {self._limit_ns // SECOND} s")
        if not why.text and not is_lost:
            return None
        if plan.must:
            plan.successor, plan.is_done = None, False
            return self._end(plan)
        self.plan, self._blocking_manager = None, manager
        if is_lost:
            self._fail_without(manager, plan.reason, now)
        elif manager != self._ctx.settings.runner:
            self._keeper_failed(plan, why, now)
        else:
            self._fail(plan.reason, _Failure(why.text, *findings.runner_texts(why.text)), now)
        return None

    def _has_stopped(self, manager: str, plan: PendingResignation) -> bool:
        report = self._reports[manager]
        return report.done == plan.no and not report.failure

    def _end(self, plan: PendingResignation) -> PendingResignation:
        self.plan = None
        self._paused_until_ns, self._pause_ns = 0, PAUSE_MIN_NS
        self._failed.clear()
        self._refused.clear()
        return plan

    def _may_lead(self, name: str, now: Instant) -> bool:
        roster = self._ctx.roster
        hello = roster.peers[name].hello if name in roster.peers else None
        return hello is not None and hello.eligible and roster.is_candidate(name, now)

    def _fail_without(self, manager: str, reason: Reason, now: Instant) -> None:
        """Report a lost manager. A failed node retries once its runner is back or skipped."""
        is_runner = manager in (RUNNER, self._ctx.settings.runner)
        why = _Failure.plain(f"its {'service runner' if is_runner else 'keeper'} does not answer")
        is_planned = reason.code in (ReasonCode.DRAINED, ReasonCode.FAILBACK)
        if is_runner and self.is_urgent and not is_planned:
            self._raise_alarm(reason, why)
        else:
            self._fail(reason, why, now)

    def _keeper_failed(self, plan: PendingResignation, why: _Failure, now: Instant) -> None:
        """The attempts with different successors share one back-off."""
        is_alternative = self._is_alternative(plan.reason, plan.successor)
        if is_alternative and self.is_backing_off(plan.reason, now):
            self._raise_alarm(plan.reason, why)
        else:
            self._fail(plan.reason, why, now)
        if plan.successor is not None and plan.reason.code in HEALTH_CODES:
            self._refused.add(plan.successor)

    def _fail(self, reason: Reason, why: _Failure, now: Instant) -> None:
        self._refused.clear()
        self._failed |= {reason.code, ReasonCode.FAILBACK}
        self._paused_until_ns = now.boot_ns + self._pause_ns
        self._verdict_retry_ns = now.boot_ns + self._pause_ns // CALLED_DEAD_DIVISOR
        self._pause_ns = min(2 * self._pause_ns, PAUSE_MAX_NS)
        self._raise_alarm(reason, why)

    def _raise_alarm(self, reason: Reason, why: _Failure) -> None:
        alarm = alarm_texts.HANDOVER_FAILED
        if reason.code is ReasonCode.SWITCHOVER:  # it is not retried
            alarm = alarm_texts.SWITCHOVER_CANCELLED
        me = self._ctx.me
        logged = alarm.report(local=me, reason=reason.text, detail=why.text, advice="")
        shown = alarm.report(local=me, reason=reason.clause, detail=why.cause, advice=why.remedy)
        occurrence = shown.occurrence if why.cause else TEXT_ONLY
        self._ctx.out.raise_alarm(logged._replace(occurrence=occurrence))
        raised = self._ctx.out.alarms.get(AlarmName.HANDOVER_FAILED)
        self._health_alarm = raised if reason.code in HEALTH_CODES else None

    def recovered(self) -> None:
        """Clear the alarm about a handover that this node's health no longer calls for."""
        raised, self._health_alarm = self._health_alarm, None
        if raised and raised == self._ctx.out.alarms.get(AlarmName.HANDOVER_FAILED):
            self._ctx.out.clear_alarm(AlarmName.HANDOVER_FAILED)

    def extend(self, by_ns: int) -> None:
        """Give a pending handover more time after a reload, unless the daemon is stopping."""
        if self.plan is not None and not self.plan.must and by_ns > 0:
            self.plan.until_ns += by_ns
            self._limit_ns += by_ns

    def obey_pause(self) -> None:
        """Cancel a handover caused by health checks or priorities, as the cluster is paused."""
        plan = self.plan
        if plan is None or not plan.is_pausable:
            return
        if plan.must:  # the daemon is also stopping, which is now the only reason
            plan.reason = Reason.of(ReasonCode.STOP)
        else:
            self.plan = None

    def withdraw(self, code: ReasonCode) -> None:
        """Let the pause cancel a handover whose reason, `code`, no longer overrules it."""
        if self.plan is not None and self.plan.reason.code is code:
            self.plan.is_pausable = True
            self.obey_pause()

    def drop(self) -> None:
        self.plan = None

    def next_ns(self) -> int | None:
        return None if self.plan is None else self.plan.until_ns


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
VERIFY_GAP_NS: Final = 10 * SECOND
"""The shortest interval between the provider calls that precede a failback."""
VERIFIED_NS: Final = SECOND
"""How long a successful call permits a failback."""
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
    """True if this node cannot serve clients, and so resigns before the votes are on disk."""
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
    """Negotiates a transfer of leadership, as the leader or as its successor, and resigns."""

    def __init__(self, ctx: NodeContext, eligibility: Eligibility) -> None:
        self._ctx = ctx
        self._eligibility = eligibility
        self.offer: TransferOffer | None = None
        self.votes = AdvanceVotes(ctx)
        self.failures: Counter[str] = Counter()
        """How often each node has failed to complete a handover that it had accepted."""
        self.unfit: dict[str, str] = {}
        """Maps each standby that is predicted to fail as coordinator to the cause.

        No failback or scheduled switchover goes to these nodes, and a drain only as a last resort.
        """
        self.resignation: Resignation | None = None
        self._repeats: list[_Repeat] = []
        self._checks: dict[int, tuple[str, Tenure]] = {}
        self._check_rid = 0
        self._offered: int | None = None
        """The number of the period as leader in which `ask_best` last ran; it offers only once."""
        self._eligible_since_ns: dict[str, int] = {}
        self._failback_risks: dict[str, str] = {}
        self._verify_ns = self._verified_until_ns = 0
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
        unfit = self._unfitness(target, now)
        if unfit:
            return f"{target} {unfit}"
        if not leadership.lease.granted_within(target, 2 * self._ctx.timing.beacon_ns, now):
            return f"{target} has not granted a beacon within two intervals"
        return ""

    def _unfitness(self, target: str, now: Instant) -> str:
        roster = self._ctx.roster
        if self._eligibility.is_passed_over(target, now):
            return f"is called dead by {', '.join(sorted(roster.called_dead[target]))}"
        return roster.objection_to(target)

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
        """Reply to an operator's command that was given on the node `asker`, if one waits."""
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
                self._ctx.out.clear_alarm(AlarmName.HANDOVER_FAILED)
            return None
        self._drop(f"{peer} is not ready: {ready.reason}", now)
        self._ctx.out.log("transfer_refused", to=peer, reason=ready.reason)
        return None

    def _is_steady(self, leadership: Leadership, successor: str) -> bool:
        """Return True if the votes for `successor` can be stored before this leader resigns.

        This node must hold the VIPs, and the successor's version must support it. If this leader is
        being re-elected, the votes are stored after that election.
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
        ineligible = ""
        if target not in roster.peers or not roster.is_reachable(target, now):
            failure = "is not reachable"
        else:
            failure = self._unfitness(target, now)
            if not self._eligibility.is_passed_over(target, now):
                ineligible = roster.why_ineligible(target)
        if not failure and is_late and not self.votes.has_stored(target):
            failure = f"could not write to its disk within {VOTES_WAIT_NS // SECOND} s"
        if failure:
            self._fail(offer, failure, ineligible)
            return None
        is_due = is_late or offer.is_urgent or not self._is_steady(leadership, target)
        if not is_due and not self.votes.is_complete(now):
            return None
        self.offer = None
        return offer

    def _fail(self, offer: TransferOffer, failure: str, ineligible: str = "") -> None:
        """Cancel an accepted offer. `failure` continues a sentence that names the successor."""
        self.offer = None
        self.failures[offer.target] += 1
        detail = {"ineligible": ineligible} if ineligible else {}
        self._ctx.out.log("transfer_refused", to=offer.target, reason=failure, **detail)
        if offer.is_ordered:
            self._ctx.out.raise_alarm(
                alarm_texts.SUCCESSOR_FAILED.report(peer=offer.target, detail=failure)
            )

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
        for name in roster.preferred_to_leader((False, 0, -1, -(2**31)), now):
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
            reason = unfit.clause if unfit else "its guardian is not off"
            self._ctx.send(peer, Ready(tenure, ok=False, reason=reason[:200]), now)
            return
        if self._eligibility.is_passed_over(self._ctx.me, now):  # an earlier version does not check
            self._ctx.send(peer, Ready(tenure, ok=False, reason="a quorum calls it dead"), now)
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
            reason_form=reason.form.value,
        )
        if not self._ctx.guardian.is_off:
            self._ctx.out.put(self._ctx.guardian.deescalate(reason.text, now))

    def release(self, leadership: Leadership, now: Instant) -> Release:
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
            reason_form=reason.form.value,
            prepared=leadership.epoch if resignation and resignation.is_prepared else 0,
        )
        self._ctx.voter.release(release, now)
        self._ctx.broadcast(release, now)
        self._repeats.append(_Repeat(release, RELEASE_COPIES - 1, now.boot_ns + RELEASE_GAP_NS))
        return release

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
        better = self._ctx.roster.preferred_to_leader(self._eligibility.order(now), now)
        if self._eligibility.is_called_dead:
            better = []  # that handover has its own rules, and its own back-off
        fit = [name for name in better if not self.objection_to(name, leadership, now)]
        fit = [name for name in fit if not has_pending_check(self._ctx.roster.facts_of(name))]
        fit = self._without_risky_targets(fit)
        self._eligible_since_ns = {n: self._eligible_since_ns.get(n, now.boot_ns) for n in fit}
        for name in fit:
            if now.boot_ns - self._eligible_since_ns[name] >= self._failback_delay_ns:
                if not self._verify_providers(now):
                    return None
                self._eligible_since_ns[name] = now.boot_ns
                doubled = 2 * self._failback_delay_ns
                self._failback_delay_ns = min(doubled, FAILBACK_DELAY_MAX_NS)
                return name
        return None

    def _verify_providers(self, now: Instant) -> bool:
        """Return True if the providers, if any, have just answered. Otherwise have them called.

        Their regular calls are too rare to reveal a recent outage of an API.
        """
        if now.boot_ns < self._verified_until_ns or not external.rows_of(
            self._ctx.roster.own_facts
        ):
            return True
        if now.boot_ns >= self._verify_ns:
            self._verify_ns = now.boot_ns + VERIFY_GAP_NS
            self._ctx.out.put(CheckReady(VERIFY_PROVIDERS))
        return False

    def providers_verified(self, now: Instant, *, is_ok: bool) -> None:
        if is_ok:
            self._verified_until_ns = now.boot_ns + VERIFIED_NS
            return
        for name in self._eligible_since_ns:
            reason = "the provider of an external address did not answer"
            self._ctx.out.log("failback_postponed", to=name, reason=reason)
        self._eligible_since_ns.clear()

    def _without_risky_targets(self, names: list[str]) -> list[str]:
        """Return `names` without the `unfit` nodes, and those that may not get a cloud address.

        The reason for omitting a node is logged when it changes.
        """
        roster, unfit = self._ctx.roster, self.unfit
        risks = {
            n: external.risk_of_move(roster.own_facts, roster.facts_of(n)) or unfit.get(n, "")
            for n in names
        }
        for name, risk in risks.items():
            if risk and risk != self._failback_risks.get(name):
                self._ctx.out.log("failback_postponed", to=name, reason=risk)
        self._failback_risks = risks
        return [name for name in names if not risks[name]]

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
