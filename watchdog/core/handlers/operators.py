"""Handles operator commands: switchover, maintenance, form, vote removal and stop.

Every command gets exactly one `CommandReply`. A standby forwards switchover and maintenance
commands to the coordinator and relays its answer, so commands that are given at the same time on
two nodes are validated one after the other. Every wait has a timeout.
"""

from dataclasses import dataclass
from typing import Final, assert_never

from watchdog.conditions import alarm_texts
from watchdog.core.components import NodeComponents
from watchdog.core.effects import CommandReply, SaveMaintenance
from watchdog.core.election.bootstrap import RecoveryState
from watchdog.core.election.handover import FAILBACK, REASON_MAX, TransferOffer
from watchdog.core.election.leadership import Leadership, LeadershipPhase
from watchdog.core.events import Command, CommandReceived, MaintenanceLoaded
from watchdog.core.maintenance import (
    DRAIN,
    NEVER_NS,
    PAUSE,
    SWITCHOVER,
    WORK_MAX,
    MaintenanceChange,
    attribution,
    entries_of,
    has_ended,
    has_entries,
    lasting,
)
from watchdog.core.members.changes import ACCEPTING, MemberChanges, VoteRemoval
from watchdog.core.members.membership import unknown_node_error
from watchdog.core.messages import MaintenanceEntry, ResignReply, ResignRequest, WorkRequest
from watchdog.core.two_node.takeover import OperatorTakeover
from watchdog.status import legacy
from watchdog.status.reasons import Reason, ReasonCode, ReasonForm
from watchdog.timing.instant import SECOND, Instant

NOTHING_TO_FORM: Final = (
    "this node has its state; nothing to form. If so many nodes are permanently down that the "
    "others have no quorum, see `quorumdog form --help`"
)
ANSWER_WAIT_NS: Final = 2 * SECOND
WAITING_MAX: Final = 32
TRY_GAP_NS: Final = 1 * SECOND
"""The interval between handover attempts for a drain or a scheduled switchover."""
LATE_MAX_NS: Final = 60 * SECOND
"""How long a scheduled switchover is retried after it becomes due."""
JUST_MOVED_NS: Final = 10 * SECOND
"""How long a new coordinator ignores a scheduled switchover that names no target.

Every node stores the schedule. The node that has just taken over would otherwise run it again.
"""
REPLICATION_WAIT_NS: Final = 1 * SECOND
"""How long the reply waits for all reachable nodes to confirm a command."""
NO_LEADER: Final = "no coordinator is known here; `quorumdog status` shows why, and what to do"


@dataclass(frozen=True, slots=True)
class _PendingReplication:
    """An accepted command whose reply waits until all reachable nodes have confirmed it."""

    asker: str
    rid: int
    text: str
    work: MaintenanceEntry
    until_ns: int


class OperatorHandler:
    """Validates, forwards and answers commands, and starts the handovers that they call for."""

    def __init__(
        self,
        parts: NodeComponents,
        vote_removal: VoteRemoval,
        members: MemberChanges,
        takeover: OperatorTakeover,
    ) -> None:
        self._parts = parts
        self._vote_removal = vote_removal
        self._takeover = takeover
        self._members = members
        self._waiting: dict[int, int] = {}
        """The BOOTTIME until which each forwarded request waits for the coordinator's answer."""
        self._replicating: list[_PendingReplication] = []
        self._due: tuple[MaintenanceEntry, int] | None = None
        """The scheduled switchover that is due, and the BOOTTIME until which it is retried."""
        self._last_error = ""
        self._try_ns = 0
        """The earliest BOOTTIME for the next handover attempt."""
        self._last_target: str | None = None
        self._attempted_entry: tuple[int, str] | None = None
        """The timestamp and author of the command that caused the last handover attempt."""
        self._wake_ns: int | None = None
        """The BOOTTIME at which a pending handover needs the next step, if any."""
        self._saved: tuple[MaintenanceEntry, ...] = ()

    def receive(self, command: CommandReceived, now: Instant) -> None:
        match command.command:
            case Command.SWITCHOVER:
                self._switchover(command, now)
            case Command.FORM:
                self._form(command, now)
            case Command.LEAVE_OUT:
                self._continue_without(command, now)
            case Command.STOP:
                self._stop(command, now)
            case Command.PLAN:
                assert command.work is not None, "a PLAN command without an entry"
                self._plan(command.rid, command.work, now)
            case Command.CHANGE_MEMBERS:
                assert command.change is not None, "a change without members"
                self._members.ordered(command.rid, command.change, command.reason, now)
            case _:
                assert_never(command.command)

    def _reply(self, rid: int, text: str, *, ok: bool) -> None:
        self._parts.out.put(CommandReply(rid, ok, text))

    def _forward(self, leader: str, request: ResignRequest | WorkRequest, now: Instant) -> None:
        if len(self._waiting) >= WAITING_MAX:
            self._reply(request.rid, "too many commands wait for the coordinator", ok=False)
        else:
            self._waiting[request.rid] = now.boot_ns + ANSWER_WAIT_NS
            self._parts.ctx.send(leader, request, now)

    # --- switchover

    def _switchover(self, command: CommandReceived, now: Instant) -> None:
        parts = self._parts
        text = (command.reason or "switchover")[:REASON_MAX]
        form = ReasonForm.REMOVAL if command.is_for_removal else ReasonForm.PLAIN
        reason = Reason(ReasonCode.SWITCHOVER, text, form)
        if parts.leadership is not None:
            self._hand_over(command.target, reason, parts.ctx.me, command.rid, now)
            return
        leader = parts.coordinator()
        if leader is None:
            self._reply(command.rid, NO_LEADER, ok=False)
        elif command.target == leader:
            self._reply(command.rid, f"{leader} is the coordinator already", ok=False)
        else:
            request = ResignRequest(
                command.rid, command.target, text, by_verdict=False, reason_form=form.value
            )
            self._forward(leader, request, now)

    def _hand_over(
        self, target: str | None, reason: Reason, asker: str, rid: int, now: Instant
    ) -> None:
        parts, leadership = self._parts, self._parts.leadership
        if leadership is None:
            parts.handover.answer(asker, rid, "this node does not lead", now, ok=False)
            return
        chosen = target or parts.roster.best(now)
        objection = self._objection(chosen, now)
        if chosen is None or objection:
            parts.handover.answer(asker, rid, objection, now, ok=False)
            return
        is_named = target is not None
        offer = TransferOffer(chosen, reason, asker, rid, is_named=is_named)
        parts.handover.ask_ready(offer, leadership, now)

    def _objection(self, target: str | None, now: Instant) -> str:
        """Return why a handover to `target` cannot begin now; "" if it can."""
        parts, leadership = self._parts, self._parts.active
        if leadership is None:
            return "the coordinator is already handing over"
        if target is None:
            return "no other member is eligible to lead (see `quorumdog status`)"
        if target == parts.ctx.me:
            return f"{target} is the coordinator already"
        if parts.handover.offer is not None:
            return f"a handover to {parts.handover.offer.target} is under way"
        if parts.preparation.plan is not None:
            return "the coordinator is already handing over"
        return parts.handover.objection_to(target, leadership, now)

    def resign_requested(self, peer: str, request: ResignRequest, now: Instant) -> None:
        """Handle a forwarded switchover, or a peer that considers this coordinator unhealthy."""
        parts, leadership = self._parts, self._parts.active
        if not request.by_verdict:
            form = legacy.move_form(request.reason_form, request.reason, parts.ctx.me)
            form = form if form is ReasonForm.REMOVAL else ReasonForm.PLAIN
            reason = Reason(ReasonCode.SWITCHOVER, request.reason, form)
            self._hand_over(request.target, reason, peer, request.rid, now)
            return
        # Here `rid` names the tenure, so that a delayed request cannot depose a re-elected leader.
        if leadership is None or request.rid != leadership.tenure.no or parts.is_starting_workloads:
            return
        if parts.verdicts.resign_requested(peer, leadership.tenure, now):
            parts.leave(Reason.of(ReasonCode.CALLED_DEAD), now, is_pausable=True)

    def resign_answered(self, reply: ResignReply) -> None:
        if self._waiting.pop(reply.rid, None) is not None:
            self._reply(reply.rid, reply.reason, ok=reply.ok)

    # --- maintenance: accepting commands

    def _plan(self, rid: int, work: MaintenanceEntry, now: Instant) -> None:
        """Execute a maintenance command on the coordinator, forwarding it if necessary.

        A cancellation is executed locally if there is no coordinator, or if it runs version 0.1.0.
        """
        parts, leader = self._parts, self._parts.coordinator()
        old = self._earlier_versions(now)
        if leader == parts.ctx.me or (has_ended(work) and leader in (None, *old)):
            self._accept(work, parts.ctx.me, rid, now)
        elif leader is None:
            self._reply(rid, NO_LEADER, ok=False)
        elif leader in old:
            self._reply(rid, _too_old(old), ok=False)
        else:
            self._forward(leader, WorkRequest(rid, work), now)

    def work_requested(self, peer: str, request: WorkRequest, now: Instant) -> None:
        if self._parts.coordinator() == self._parts.ctx.me:
            self._accept(request.work._replace(author=peer), peer, request.rid, now)
        else:
            text = "this node does not lead"
            self._parts.handover.answer(peer, request.rid, text, now, ok=False)

    def _accept(self, work: MaintenanceEntry, asker: str, rid: int, now: Instant) -> None:
        """Validate a maintenance command and replicate it, or reply with why it is refused."""
        handover, maintenance = self._parts.handover, self._parts.maintenance
        before = maintenance.find(work.kind, work.node)
        if not has_ended(work):
            if objection := self._objection_to(work, now):
                handover.answer(asker, rid, objection, now, ok=False)
                return
            text = self._describe_effect(work, now)
            if before is not None:
                text += f"; this replaces the command {attribution(before)}"
        elif before is not None:
            text = f"{_named(before)} is cancelled; it was ordered {attribution(before)}"
        else:
            handover.answer(asker, rid, f"nothing to end: {_nothing(work)}", now, ok=True)
            return
        work = work._replace(stamp=maintenance.next_stamp(work.stamp), age_ms=0)
        maintenance.learn(work, now)
        self._replicating.append(
            _PendingReplication(asker, rid, text, work, now.boot_ns + REPLICATION_WAIT_NS)
        )

    def _reply_when_replicated(self, now: Instant) -> None:
        """Reply to the commands that all reachable nodes have confirmed, or that timed out."""
        waiting, self._replicating = self._replicating, []
        for pending in waiting:
            missing = [
                name for name in self._newer_versions(now) if not self._has_confirmed(name, pending)
            ]
            text = pending.text
            if missing and now.boot_ns < pending.until_ns:
                self._replicating.append(pending)
                continue
            if missing:
                text += f"; {', '.join(missing)} did not confirm it yet"
            self._parts.handover.answer(pending.asker, pending.rid, text, now, ok=True)

    def _has_confirmed(self, name: str, pending: _PendingReplication) -> bool:
        hello = self._parts.roster.peers[name].hello
        return hello is not None and has_entries(entries_of(hello), [pending.work])

    def _newer_versions(self, now: Instant) -> list[str]:
        """Return the reachable peers whose version supports maintenance commands."""
        roster = self._parts.roster
        return [
            name
            for name, peer in roster.peers.items()
            if peer.hello is not None
            and peer.hello.work is not None
            and roster.is_reachable(name, now)
        ]

    def _objection_to(self, work: MaintenanceEntry, now: Instant) -> str:
        """Return why a maintenance command must be refused, or ""."""
        parts, leadership = self._parts, self._parts.leadership
        members = {entry.name: entry for entry in parts.roster.membership.present}
        if old := self._earlier_versions(now):
            return _too_old(old)
        if len(parts.maintenance.valid(now)) >= WORK_MAX:
            return (
                f"there are {WORK_MAX} active commands; cancel one first (see `quorumdog status`)"
            )
        if error := unknown_node_error(work.node, members):
            return error
        if work.node is not None and members[work.node].witness:
            return f"{work.node} is a witness, and never leads"
        if work.kind != DRAIN or work.node != parts.ctx.me or leadership is None:
            return ""
        best = parts.roster.best(now)
        if best is None:
            others = [f"{name} {self._unfit(name, now)}" for name in parts.roster.peers]
            return f"no other node could lead now: {'; '.join(others) or 'there is none'}"
        return parts.handover.objection_to(best, leadership, now)

    def _unfit(self, name: str, now: Instant) -> str:
        lost = self._parts.roster.lost_reason(name, now)
        why = f"is not reachable: {lost.value}" if lost else self._parts.roster.objection_to(name)
        return why or "is not ready"

    def _earlier_versions(self, now: Instant) -> list[str]:
        """Return the reachable peers whose version does not support maintenance commands."""
        roster = self._parts.roster
        return [
            name
            for name, peer in roster.peers.items()
            if peer.hello is not None and peer.hello.work is None and roster.is_reachable(name, now)
        ]

    def _describe_effect(self, work: MaintenanceEntry, now: Instant) -> str:
        parts = self._parts
        if work.kind == PAUSE:
            return f"paused {lasting(work)}"
        if work.kind == SWITCHOVER:
            return f"switchover to {work.node or 'the best other node'} planned"
        assert work.node is not None, "a drain without a node"
        text = f"{work.node} is drained {lasting(work)}"
        names = [name for name in parts.roster.peers if name != work.node]
        able = [name for name in names if parts.roster.is_candidate(name, now)]
        leader = parts.ctx.me
        if work.node == leader:
            text += "; it hands over first"
            leader = able.pop()
        elif not parts.roster.is_reachable(work.node, now):
            text += "; it is not reachable, and learns this when it is back"
        return text if able else f"{text}; then no node is left that could take over from {leader}"

    def work_loaded(self, event: MaintenanceLoaded, now: Instant) -> None:
        """Restore the maintenance commands from disk, without logging them a second time."""
        for work in event.work:
            self._parts.maintenance.learn(work, now, is_from_disk=True)
        self._parts.maintenance.take_changes()
        self._saved = self._parts.maintenance.stored

    # --- maintenance: executing the stored commands

    def _apply_maintenance(self, now: Instant) -> None:
        parts = self._parts
        for change in parts.maintenance.take_changes():
            self._log_change(change)
            if change.is_due and change.before is not None and change.before.kind == SWITCHOVER:
                self._due, self._last_error = (change.before, now.boot_ns + LATE_MAX_NS), ""
        if parts.maintenance.stored is not self._saved:
            self._saved = parts.maintenance.stored
            parts.out.put(SaveMaintenance(self._saved))
        leadership = parts.leadership
        if parts.maintenance.drain is not None:
            parts.candidacy.abandon(now)
            if leadership is not None and leadership.phase is not LeadershipPhase.RESIGNING:
                self._leave_for_drain(leadership, parts.maintenance.drain, now)
        if self._due is not None:
            self._run_scheduled_switchover(*self._due, now)
        is_leaving = parts.maintenance.drain is not None and leadership is not None
        if self._due is None and not is_leaving:
            self._wake_ns = None
        else:
            self._wake_ns = max(self._try_ns, now.boot_ns + TRY_GAP_NS // 4)

    def _log_change(self, change: MaintenanceChange) -> None:
        before, after = change
        if not has_ended(after):
            self._parts.out.log(
                "planned_work",
                kind=after.kind,
                node=after.node,
                by=after.by,
                on=after.author,
                lasts=lasting(after, prefix=""),
                reason=after.reason,
            )
            return
        assert before is not None, "a tombstone was reported without the entry that it ends"
        why = "its time is over" if change.is_due else f"ended by {after.by} on {after.author}"
        self._parts.out.log("planned_work_over", kind=before.kind, node=before.node, why=why)

    def _leave_for_drain(
        self, leadership: Leadership, drain: MaintenanceEntry, now: Instant
    ) -> None:
        """Hand over because of a drain. The VIPs stay here until another node is ready."""
        reason = Reason(ReasonCode.DRAINED, legacy.DRAINED + attribution(drain))
        is_retry = self._attempted_entry == (drain.stamp, drain.author)
        if leadership.phase is LeadershipPhase.ELECTED:
            self._parts.resign(reason, now)  # it holds no VIPs yet
        elif not (is_retry and self._parts.preparation.is_backing_off(reason, now)):
            self._offer(leadership, drain, None, reason, now)

    def _run_scheduled_switchover(
        self, work: MaintenanceEntry, until_ns: int, now: Instant
    ) -> None:
        """Attempt a scheduled switchover that is due, if this node is the coordinator."""
        parts, leadership = self._parts, self._parts.active
        if leadership is None or work.node == parts.ctx.me:
            self._due = None
            return
        on_ns = leadership.on_since_ns
        if work.node is None and (on_ns is None or now.boot_ns - on_ns < JUST_MOVED_NS):
            self._due = None
            return
        if now.boot_ns >= until_ns and parts.preparation.plan is None:
            self._due = None
            parts.out.raise_alarm(alarm_texts.SWITCHOVER_FAILED.report(detail=self._last_error))
        else:
            reason = Reason(
                ReasonCode.SCHEDULED_SWITCHOVER, legacy.SCHEDULED_SWITCHOVER + attribution(work)
            )
            error = self._offer(leadership, work, work.node, reason, now)
            self._last_error = error or self._last_error

    def _offer(
        self,
        leadership: Leadership,
        work: MaintenanceEntry,
        target: str | None,
        reason: Reason,
        now: Instant,
    ) -> str:
        """Ask `target`, or the best node, to take over. Return the error to report if it does not.

        Without a `target`, the node that was asked last time is tried last, since it was not ready.
        Only the first attempt counts as an operator's request; retries are subject to back-off.
        """
        parts = self._parts
        is_early = leadership.phase is not LeadershipPhase.ESCALATED or now.boot_ns < self._try_ns
        if is_early or parts.handover.offer is not None:
            return ""
        self._try_ns, is_named = now.boot_ns + TRY_GAP_NS, target is not None
        if target is None:
            able = [n for n in parts.roster.peers if parts.roster.is_candidate(n, now)]
            live = [name for name in able if name not in parts.roster.called_dead]
            fit = [name for name in live if name not in parts.handover.unfit] or live
            is_named = 0 < len(fit) < len(able)  # otherwise the workloads may choose any node
            able = fit or able
            able.sort(key=lambda name: (name != self._last_target, parts.roster.order_of(name)))
            target = able[-1] if able else None
        objection = self._objection(target, now)
        if target is None or objection:
            return objection
        if work.kind == SWITCHOVER and target in parts.handover.unfit:
            return parts.handover.unfit[target]
        self._last_target = target
        tried, self._attempted_entry = self._attempted_entry, (work.stamp, work.author)
        is_first = tried != self._attempted_entry
        reason = reason._replace(text=reason.text[:REASON_MAX])
        offer = TransferOffer(target, reason, is_ordered=is_first, is_named=is_named)
        parts.handover.ask_ready(offer, leadership, now)
        return f"{target} was not ready"

    # --- the `form` and `stop` commands

    def _continue_without(self, command: CommandReceived, now: Instant) -> None:
        is_pair = bool(self._parts.deciding_vote.mode)
        begin = self._takeover.take_over_from if is_pair else self._vote_removal.leave_out
        if objection := begin(command.rid, command.nodes, now):
            self._reply(command.rid, objection, ok=False)

    def _form(self, command: CommandReceived, now: Instant) -> None:
        bootstrap, roster = self._parts.bootstrap, self._parts.roster
        peer = None if roster.weights.has_quorum([roster.me.name]) else roster.pair_peer
        if bootstrap.recovery is RecoveryState.AMNESIAC and peer in bootstrap.waiting_for():
            text = (
                f"two nodes have no quorum until both have met: start quorumdog on {peer}, or "
                f"make sure that {peer} is off and run `quorumdog form --without {peer}`"
            )
            self._reply(command.rid, text, ok=False)
        elif bootstrap.force():
            text = "forms with a quorum, without the missing members"
            if not bootstrap.may_form(now):
                text = "the cluster will form as soon as a quorum of its members has answered"
            elif self._parts.store.old_members:
                text = "recovers its state, then waits until enough previous members have accepted"
            self._reply(command.rid, text, ok=True)
        else:
            is_intact = bootstrap.recovery is RecoveryState.INTACT
            self._reply(command.rid, NOTHING_TO_FORM if is_intact else ACCEPTING, ok=False)

    def _stop(self, command: CommandReceived, now: Instant) -> None:
        parts = self._parts
        self._reply(command.rid, "stopping", ok=True)
        if parts.eligibility.is_stopping:
            return
        parts.eligibility.is_stopping = True
        parts.candidacy.abandon(now)
        leadership = parts.active
        if leadership is None:
            parts.departure.start_waiting(now)
            return
        best = None if parts.resources.is_promoting(leadership) else parts.roster.best(now)
        if best is None or parts.handover.objection_to(best, leadership, now):
            parts.leave_for_stop(Reason.of(ReasonCode.STOP), now)
        else:
            parts.handover.ask_ready(
                TransferOffer(best, Reason.of(ReasonCode.STOP), is_named=False), leadership, now
            )

    # --- time

    def tick(self, now: Instant) -> None:
        """Handle timeouts, act on maintenance entries, and fail back to a preferred node."""
        parts = self._parts
        if self._waiting:
            self._expire_requests(now)
        parts.handover.expire(now)
        if self._replicating:
            self._reply_when_replicated(now)
        self._apply_maintenance(now)
        leadership = parts.active
        if leadership is None:
            return
        if parts.eligibility.is_stopping and parts.handover.offer is None:
            parts.leave_for_stop(Reason.of(ReasonCode.STOP), now)
            return
        if leadership.phase is LeadershipPhase.ESCALATED and parts.preparation.plan is None:
            target = parts.handover.choose_failback(leadership, now)
            if target is not None:
                parts.handover.ask_ready(
                    TransferOffer(target, FAILBACK, is_pausable=True), leadership, now
                )

    def _expire_requests(self, now: Instant) -> None:
        for rid, until_ns in list(self._waiting.items()):
            if now.boot_ns >= until_ns:
                del self._waiting[rid]
                self._reply(rid, "the coordinator did not answer", ok=False)

    def next_ns(self) -> int | None:
        """Return the BOOTTIME at which `tick` must run next, if any."""
        if not self._waiting and not self._replicating:
            return self._wake_ns
        ends = [*self._waiting.values(), *(pending.until_ns for pending in self._replicating)]
        return min([*ends, self._wake_ns or NEVER_NS])


def _too_old(names: list[str]) -> str:
    """Return the error for a maintenance command that these older nodes would ignore."""
    verb = "runs" if len(names) == 1 else "run"
    return (
        f"{', '.join(names)} {verb} an earlier version, which cannot do this: upgrade it first; "
        f"nothing was done"
    )


def _named(work: MaintenanceEntry) -> str:
    if work.kind == DRAIN:
        return f"the drain of {work.node}"
    return "the pause" if work.kind == PAUSE else "the planned switchover"


def _nothing(work: MaintenanceEntry) -> str:
    if work.kind == DRAIN:
        return f"{work.node} is not drained"
    return "the cluster is not paused" if work.kind == PAUSE else "no switchover is planned"
