"""The guardian's top-level state machine, which enforces the lease on the node process.

`Deadline.step(now, input)` returns the actions to execute, in order; their results come back as
inputs. The lease counts from the send time of the latest heartbeat that a quorum acknowledged.
`soft_ns` after that time, the guardian begins to release VIPs and resources. If the node process
dies, its peers are told only after that release is confirmed (docs/internals/election.md, 6: G1-G7,
G9).

`PlanTransition` switches a running guardian to reloaded VIPs or hooks. First the safeguards
(sentinel, gate) are extended to both old and new VIPs. Then the addresses are switched in one
action, never while they are being acquired or released. Only then do the safeguards drop the
removed VIPs. A refused change also runs that last step, so it leaves nothing behind. Lease handling
never waits for any of this (docs/internals/election.md, G13).

The *sentinel* is the process that releases VIPs and resources if the guardian fails. The *gate* is
the nftables filter that blocks VIP traffic without a lease. The *service runner* is the process
that manages services and fencing.
"""

from dataclasses import replace
from enum import Enum
from typing import Final, assert_never

from watchdog.child.packets import (
    CLAIMS_MAX,
    QUOTED_CLAIM,
    RESTARTING,
    STILL_VOTING,
    STORE_EPOCH,
    AbortConnections,
    ArmExitRelease,
    CheckReady,
    Command,
    Deescalate,
    Escalate,
    Extend,
    ExtendRefused,
    IgnoreClaims,
    NodeUp,
    Notify,
    OpenRound,
    ProbeFinished,
    ProbeGateway,
    ProbeNeighbour,
    ProbeVip,
    ReadyChecked,
    Reannounce,
    ResolveAddress,
    StateReported,
    TickleConnections,
    ToGuardian,
    ToNode,
    VipClaims,
    Warned,
    Welcome,
)
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.claim import WAITING, ClaimPhase, ClaimState
from watchdog.guardian.rules.policy import Claim, Due, Policy, wake_for_next_ns
from watchdog.guardian.rules.supervisors import NodeSupervisor
from watchdog.timing.instant import SECOND, Instant

TRANSITION_MAX_NS: Final = 10 * SECOND
"""Timeout after which a reload is answered, even if the disk or the kernel still hangs."""


class PlanTransitionStep(Enum):
    """The steps of reloading VIPs and hooks.

    Each value completes the message "waited 10 s for ...", which is shown if that step times out.
    """

    COVERING = "the data directory, the user database or nf_tables"
    WAITING = "this node to finish acquiring or releasing the VIPs"
    PROBING = "the probe of the added VIPs"
    ARMING = "the next lease of the kernel gate"
    SWITCHING = "the interfaces"
    UNCOVERING = "the data directory or nf_tables"
    DONE = "nothing"


class PlanTransition:
    """The state of one reload of the VIPs and hooks. Its actions are appended to `claims.out`."""

    def __init__(self, asked: act.PlanChangeRequested, claims: ClaimState, now: Instant) -> None:
        self._asked = asked
        self._claims = claims
        self._out = claims.out
        self._step = PlanTransitionStep.COVERING
        self._answer_by: Due | None = Due(now, TRANSITION_MAX_NS)
        self._refusal = ""
        self._has_gate = False
        self._is_armed = False
        """True once a lease renewal has reached the gate after its update. An added VIP waits for
        that, because new nftables tables start closed."""
        self._must_probe = bool(asked.added) and not asked.takeover
        self._out.append(act.ProtectVips())

    @property
    def is_done(self) -> bool:
        return self._step is PlanTransitionStep.DONE

    @property
    def dues(self) -> list[Due]:
        return [self._answer_by] if self._answer_by else []

    def take(self, event: act.ChangeAnswer) -> None:
        match event:
            case act.VipsProtected(why, has_gate):
                self._has_gate, self._is_armed = has_gate, False
                self._step, self._refusal = PlanTransitionStep.WAITING, self._refusal or why
            case act.AddedVipsProbed(why):
                self._step, self._refusal = PlanTransitionStep.WAITING, self._refusal or why
            case act.VipsSwitched():
                self._on_switched(event)
            case act.VipsUnprotected():
                self._step = PlanTransitionStep.DONE
                self._answer()
            case _:
                assert_never(event)

    def on_gate_armed(self) -> None:
        self._is_armed = True

    def poll(self, now: Instant, *, is_stopping: bool) -> None:
        if (
            self._answer_by
            and self._answer_by.is_past(now)
            and self._step is not PlanTransitionStep.SWITCHING
        ):
            if self._step is not PlanTransitionStep.UNCOVERING:
                waited = f"waited {TRANSITION_MAX_NS // SECOND} s for {self._step.value}"
                self._refusal = self._refusal or f"{waited}; see the log, then try again"
            self._answer()
        if self._step not in (PlanTransitionStep.WAITING, PlanTransitionStep.ARMING):
            return
        if is_stopping:
            self._refusal = self._refusal or "the daemon is being stopped"
        if self._refusal:
            self._begin(PlanTransitionStep.UNCOVERING, act.UnprotectVips())
        elif self._claims.phase in (ClaimPhase.OFF, ClaimPhase.ON) or self._may_apply_early:
            self._proceed()
        else:
            self._step = PlanTransitionStep.WAITING

    @property
    def _may_apply_early(self) -> bool:
        """True if the reload may be applied although this node is still acquiring the VIPs.

        That is allowed while the VIPs wait for the service runner, if the reload does not change
        them. The wait has no time limit, and may end only when this reload has corrected the fence
        agent.
        """
        asked = self._asked
        return self._claims.is_waiting_for_services and not (asked.added or asked.removed)

    def _proceed(self) -> None:
        claims, new = self._claims, self._asked.policy
        # Widen the policy before the switch, because teardown may begin in the very next step. This
        # is never undone: the gate remains, and so may the processes of a removed
        # hook.
        wider = replace(
            claims.policy,
            has_vips=claims.policy.has_vips or new.has_vips,
            had_hooks=claims.policy.has_hooks or new.has_hooks,
            has_gate=self._has_gate,
        )
        claims.follow(wider)
        is_adding = claims.phase is ClaimPhase.ON and bool(self._asked.added)
        if is_adding and self._must_probe:
            self._must_probe = False
            self._begin(PlanTransitionStep.PROBING, act.ProbeAddedVips())
        elif is_adding and self._has_gate and not self._is_armed:
            self._step = PlanTransitionStep.ARMING
        else:
            self._begin(
                PlanTransitionStep.SWITCHING,
                act.SwitchVips(0 if self._may_apply_early else claims.lifetime_s),
            )

    def _on_switched(self, switched: act.VipsSwitched) -> None:
        self._refusal = switched.why
        if switched.is_stuck:  # the guardian exits; until then its safeguards cover all VIPs
            self._step = PlanTransitionStep.UNCOVERING
            self._answer()
            return
        if not switched.why:
            self._apply_plan()
        self._begin(PlanTransitionStep.UNCOVERING, act.UnprotectVips())

    def _apply_plan(self) -> None:
        claims, new = self._claims, self._asked.policy
        policy = replace(
            claims.policy,
            has_escalation=new.has_escalation,
            has_escalated_restarts=new.has_escalated_restarts,
            escalation_timeout_ns=new.escalation_timeout_ns,
            is_hook_first=new.is_hook_first,
            stop_timeout_ns=new.stop_timeout_ns,
        )
        claims.follow(policy)
        self._out.append(act.ApplyPlan())
        if new.has_services and not policy.has_services:
            claims.add_services()  # after ApplyPlan, which informs the sentinel
        parts = (("added", self._asked.added), ("removed", self._asked.removed))
        text = "; ".join(f"{word} {which}" for word, which in parts if which)
        if text:
            self._out.append(act.WriteLog("vips_changed", text))
            claims.on_vips_changed(text, is_any_added=bool(self._asked.added))

    def _begin(self, step: PlanTransitionStep, action: act.Action) -> None:
        self._step = step
        self._out.append(action)

    def _answer(self) -> None:
        if self._answer_by:
            self._answer_by = None
            self._out.append(act.ReplyToPlanChange(self._refusal))


# --- the top-level state machine

ASKED_MAX: Final = 16
EXIT_AGAIN: Final = 1
"""Exit code that makes systemd, or another supervisor, restart the daemon."""


class Deadline:
    """The state machine that enforces the lease on the VIPs, starting from the stored `ledger`.

    The first input is GuardianStarted. The caller must send TimerFired by `next_deadline`.
    """

    def __init__(self, policy: Policy, ledger: act.LedgerRecord, now: Instant) -> None:
        self._now = now
        self._claims = ClaimState(policy, ledger, now)
        self._supervisor = NodeSupervisor(policy, now)
        self._transition: PlanTransition | None = None
        self._out = self._claims.out
        self._asked: set[tuple[str, int]] = set()
        self._epoch_rid = 0
        """The ID of the node process's pending request to write an epoch to disk, or 0. The request
        is answered when the write has finished."""
        self.next_deadline: int | None = None
        """The next wake-up time in CLOCK_BOOTTIME nanoseconds; None if no timer is needed."""

    @property
    def _policy(self) -> Policy:
        return self._claims.policy

    @property
    def phase(self) -> ClaimPhase:
        return self._claims.phase

    @property
    def last_epoch(self) -> int:
        return self._claims.epochs.last

    @property
    def epoch_for_hooks(self) -> int:
        return self._claims.epochs.for_hooks

    @property
    def status_text(self) -> str:
        if self._supervisor.is_voting:
            return "stopping: voting until the coordinator has stopped its services and PostgreSQL"
        return self.phase.value + (f": epoch {self.last_epoch}" if self.is_on else "")

    @property
    def is_on(self) -> bool:
        """True if a VIP, a hook or a service may be active on this node."""
        return self.phase not in (ClaimPhase.OFF, *WAITING)

    @property
    def is_stopping(self) -> bool:
        return self._supervisor.is_stopping

    @property
    def is_restarting(self) -> bool:
        return self._supervisor.is_restart

    @property
    def has_vips(self) -> bool:
        return self.phase is ClaimPhase.ON

    @property
    def lease(self) -> Claim | None:
        return self._claims.lease

    @property
    def is_settled(self) -> bool:
        """True if this node holds the VIPs and its escalation hook has succeeded."""
        return self._claims.is_settled

    @property
    def is_port_gated(self) -> bool:
        """True if the gate must block PostgreSQL's port whenever this node has no valid lease."""
        return self._claims.is_port_gated

    def is_server_bound(self, epoch: int) -> bool:
        """Return True if PostgreSQL is sure to be killed when the lease of `epoch` expires."""
        return self._claims.is_server_bound(epoch)

    def step(self, now: Instant, event: act.Input) -> tuple[act.Action, ...]:
        """Expire an overdue lease, handle `event`, run due timers, and return the actions."""
        self._now = now
        self._out.clear()
        if isinstance(event, act.TimerLate):  # first, because expire() logs the delay
            self._claims.lateness.record(event.late_ms, event.stolen_ms, now)
        # Before the event, so that a late renewal or reply cannot revive an expired lease.
        self._claims.expire(now)
        self._handle(event)
        self._claims.poll()
        if self._transition:
            self._transition.poll(now, is_stopping=self._supervisor.is_stopping)
        if self._epoch_rid and self._claims.epochs.saving is None:
            self._send(ReadyChecked(self._epoch_rid, self._claims.epochs.is_durable, ""))
            self._epoch_rid = 0
        self._poll_node()
        self._claims.check()
        self.next_deadline = self._next_wakeup()
        alarms = [a for a in self._out if isinstance(a, act.RaiseAlarm)]
        self._out += [act.SendToNode(Warned(alarm.name, alarm.text)) for alarm in alarms]
        if self._supervisor.is_up:
            return tuple(self._out)
        return tuple([a for a in self._out if not isinstance(a, act.SendToNode)])

    def _next_wakeup(self) -> int | None:
        changing = self._transition.dues if self._transition else []
        return wake_for_next_ns(self._now, self._supervisor.dues + self._claims.dues + changing)

    def _poll_node(self) -> None:
        is_off = self.phase is ClaimPhase.OFF
        if is_off:
            allowed = self._claims.is_exit_release_allowed
            self._out += self._supervisor.on_off(self._now, is_exit_release_allowed=allowed)
        self._out += self._supervisor.poll(
            self._now,
            is_off=is_off,
            hard=self._claims.hard,
            is_saving=self._claims.epochs.saving is not None,
        )

    # --- inputs

    def _handle(self, event: act.Input) -> None:
        match event:
            # The frequent cases come first, because each one that is tried costs CPU time.
            case act.TimerFired() | act.TimerLate():
                pass
            case act.FromNode(packet):
                self._handle_packet(packet)
            case act.GateArmed():
                self._on_gate_armed(event)
            case act.MachineChecked(present, absent):
                self._claims.on_machine_checked(present, absent)
            case act.VipClaimed(detail):
                self._claims.on_vip_claimed(detail)
            case act.LedgerSaved(ok, why):
                self._claims.on_ledger_saved(ok=ok, why=why)
            case act.VipsAdded():
                self._claims.on_vips_added(event)
            case act.VipsRemoved(ok, why):
                self._claims.on_vips_removed(ok=ok, why=why)
            case act.HookExited(kind, ok, detail):
                self._claims.on_hook_exited(kind, ok=ok, detail=detail)
            case act.HookRepeated(ok, detail):
                self._claims.on_hook_repeated(ok=ok, detail=detail)
            case act.HooksKilled(ticket):
                self._claims.on_hooks_killed(ticket)
            case act.ServerRegistered(server):
                self._claims.on_server_registered(server)
            case act.PromotionAnnounced(epoch):
                self._claims.on_promotion_announced(epoch)
            case act.VipsAllowed(epoch):
                self._claims.on_vips_allowed(epoch)
            case act.ServicesReady(epoch):
                self._claims.on_services_ready(epoch)
            case act.ServicesKilled():
                self._claims.on_services_killed()
            case act.ServerKilled(server):
                self._claims.on_server_killed(server)
            case act.WorkloadUnreadable(why):
                self._claims.on_workload_unreadable(why)
            case act.HooksChecked(rid, ok, reason, route_error):
                if self.phase is ClaimPhase.OFF:
                    self._claims.report_routes(route_error)
                is_ok = ok and self.phase is ClaimPhase.OFF
                self._answer("ready", rid, ReadyChecked(rid, is_ok, reason))
            case act.VipsProbed(rid, answered, detail, claims):
                if claims and ("probe", rid) in self._asked and len(claims) <= CLAIMS_MAX:
                    self._send(VipClaims(rid, claims))
                self._answer("probe", rid, ProbeFinished(rid, answered, detail))
            case act.ProbeAnswered(answer, claim):
                self._quote(claim)
                self._send(answer)
            case act.CacheTested(vip, claim):
                self._quote(claim)
                self._on_cache_tested(vip)
            case act.TicketOpened():
                self._claims.on_ticket_opened(event)
            case act.GateChecked(ok, why):
                self._on_gate_checked(ok=ok, why=why)
            case act.AddressRemoved():
                self._claims.on_address_removed()
            case act.InterfaceChanged(how, was_down):
                self._claims.on_interface_changed(how, was_down=was_down)
            case act.WatchdogArmed():
                self._claims.on_watchdog_armed(event)
            case act.WatchdogFailed(why):
                self._out.append(act.RaiseAlarm("watchdog_failed", why))
                self._on_backstop_lost("the hardware watchdog refuses the keepalive")
            case act.SentinelLost(why):
                self._out.append(act.RaiseAlarm("sentinel_lost", why))
                self._on_backstop_lost("the sentinel is gone")
            case act.LeaseOverdue():
                self._claims.relinquish("lease_ended")
            case act.GuardianStarted():
                self._supervisor.begin(self._now)
                self._claims.clean_leftovers()
            case act.NodeStarted():
                self._on_node_started()
            case act.NodeClosed(why):
                self._on_node_closed(why)
            case act.NodeExited(code):
                self._on_node_exited(code)
            case act.StopRequested(is_restart):
                self._supervisor.is_restart = is_restart
                self._on_stop()
            case act.PlanChangeRequested():
                assert not self._transition, "two changes at once"
                self._transition = PlanTransition(event, self._claims, self._now)
            case (
                act.VipsProtected()
                | act.AddedVipsProbed()
                | act.VipsSwitched()
                | act.VipsUnprotected()
            ):
                self._on_change_answer(event)
                self._supervisor.stop_timeout_ns = self._policy.stop_timeout_ns
            case _:
                assert_never(event)

    def _on_gate_armed(self, armed: act.GateArmed) -> None:
        self._claims.on_gate_armed(armed.no, armed.round, ok=armed.ok, why=armed.why)
        if armed.ok and self._transition:
            self._transition.on_gate_armed()

    def _on_change_answer(self, answer: act.ChangeAnswer) -> None:
        assert self._transition, "an answer without a change"
        self._transition.take(answer)
        if self._transition.is_done:
            self._transition = None
        if isinstance(answer, act.VipsSwitched) and answer.is_stuck:
            self._out.append(act.RaiseAlarm("vip_failed", answer.why))
            self._on_backstop_lost("a VIP of a refused plan cannot be removed")

    def _on_node_started(self) -> None:
        self._supervisor.on_started(self._now)
        self._claims.n = 0
        self._claims.report_routes("")  # so that the new process is told again
        if self._supervisor.is_stopping:
            self._out.append(act.TerminateNode())

    def _on_node_exited(self, code: int) -> None:
        self._out.append(act.WriteLog("node_exited", f"code {code}", (("code", code),)))
        self._supervisor.on_exited(self._now, code)
        self._asked.clear()
        self._claims.epochs.last_no = None
        self._claims.relinquish("node_gone")
        self._claims.expect(0)
        self._epoch_rid = 0
        self._claims.gating.forget()

    def _on_gate_checked(self, *, ok: bool, why: str) -> None:
        """Handle missing or changed nftables VIP rules. `ok` means that they were recreated."""
        if ok:
            self._out.append(act.RaiseAlarm("gate_was_gone", why))
            self._claims.on_gate_recreated()
        else:
            self._out.append(act.RaiseAlarm("gate_failed", why))
            self._on_backstop_lost("the gate is gone")

    def _on_backstop_lost(self, why: str) -> None:
        # A node that merely refused the VIPs could keep winning elections and block a healthy node.
        # The sentinel and the other safeguards can be set up only at start-up, before threads
        # exist. So exit, and let the service manager restart the guardian.
        self._claims.backstops.lose(why)
        self._claims.relinquish("backstop_lost")
        self._supervisor.stop(self._now, act.ExitGuardian(EXIT_AGAIN, why))
        if self._supervisor.is_alive:
            self._out.append(act.TerminateNode())

    def _on_stop(self) -> None:
        if self._supervisor.is_stopping:
            self._force_kill("asked to stop again")
            return
        self._supervisor.stop(self._now)
        if self._supervisor.is_alive:
            self._out.append(act.TerminateNode())

    def _on_node_closed(self, why: str) -> None:
        if not self._supervisor.is_stopping:
            self._force_kill(why)
            return
        # The process was asked to stop and may still be sending RELEASE. The stop timeout applies.
        self._supervisor.close()
        self._claims.relinquish("node_closed")

    def _force_kill(self, why: str) -> None:
        self._out += self._supervisor.force_kill(why)
        self._claims.relinquish("node_closed")

    # --- packets from the node process

    def _handle_packet(self, packet: ToGuardian) -> None:
        if not self._supervisor.is_alive or self._supervisor.is_ignored:
            return
        # NodeUp must be the first packet, and only the first.
        if isinstance(packet, NodeUp) == self._supervisor.is_up:
            self._force_kill("protocol error: NodeUp is missing or repeated")
            return
        match packet:
            case NodeUp():
                self._supervisor.is_up = True
                has = self._policy.has_gate, self._policy.watchdog_ns > 0
                self._send(Welcome(self.last_epoch, self.phase is ClaimPhase.OFF, *has))
            case OpenRound(no, number):
                self._out += self._claims.gating.open_round(no, number, self._now)
            case Extend() | Escalate() | Deescalate():
                self._handle_command(packet)
            case ArmExitRelease():
                self._supervisor.arm(packet)
            case Notify():
                self._out.append(act.RunNotify(packet))
            case Reannounce():
                self._claims.reannounce()
            case ProbeVip(rid, duration_ms):
                self._on_probe(rid, duration_ms)
            case ProbeGateway():
                self._out.append(act.SendProbe(packet, self.has_vips))
            case CheckReady(rid) if rid == STILL_VOTING:
                self._supervisor.on_still_voting(self._now)
                if self._supervisor.is_restart:
                    self._send(ReadyChecked(RESTARTING, ok=True, reason=""))
            case CheckReady(rid) if rid & STORE_EPOCH:
                self._claims.expect(rid ^ STORE_EPOCH)
                self._epoch_rid = rid
            case CheckReady(rid):
                self._on_check_ready(rid)
            case (
                TickleConnections()
                | AbortConnections()
                | IgnoreClaims()
                | ProbeNeighbour()
                | ResolveAddress()
                | StateReported()
            ):
                pass  # these do not affect the lease; `machine` executes them
            case _:
                assert_never(packet)

    def _handle_command(self, packet: Command) -> None:
        if packet.n <= self._claims.n:
            self._force_kill("protocol error: a command number did not increase")
            return
        self._claims.n = packet.n
        match packet:
            case Extend():
                if not self._claims.extend(packet):
                    self._send(ExtendRefused(packet.n))
            case Escalate():
                self._claims.escalate(packet)
            case Deescalate(_, why):
                self._claims.deescalate(why)
            case _:
                assert_never(packet)

    def _on_probe(self, rid: int, duration_ms: int) -> None:
        if not self._policy.has_vips:
            self._send(ProbeFinished(rid, answered=False, detail=""))
        elif self._ask("probe", rid):
            self._out.append(act.ProbeVips(rid, duration_ms))

    def _quote(self, claim: bytes) -> None:
        if claim:
            self._send(VipClaims(QUOTED_CLAIM, (claim,)))

    def _on_cache_tested(self, vip: str) -> None:
        if not vip:
            self._send(Warned("arp_cache", ""))
            return
        text = (
            f"a network cache answers for {vip} like a live host, and would block a failover; "
            "turn off ARP suppression for it"
        )
        self._out.append(act.RaiseAlarm("arp_cache", text))

    def _on_check_ready(self, rid: int) -> None:
        if self.phase is not ClaimPhase.OFF:
            self._send(ReadyChecked(rid, ok=False, reason=f"guardian is {self.phase.value}"))
        elif self._claims.epochs.durable is None:
            self._out += self._claims.epochs.save()
            self._send(ReadyChecked(rid, ok=False, reason="guardian cannot save its ledger"))
        elif self._ask("ready", rid):
            self._out.append(act.CheckHooks(rid))

    def _ask(self, what: str, rid: int) -> bool:
        """Register a request. If too many are pending, kill the node process and return False."""
        if len(self._asked) >= ASKED_MAX:
            self._force_kill("protocol error: too many pending requests")
            return False
        self._asked.add((what, rid))
        return True

    def _answer(self, what: str, rid: int, packet: ReadyChecked | ProbeFinished) -> None:
        # Drop replies to requests from a previous node process.
        if (what, rid) in self._asked:
            self._asked.discard((what, rid))
            self._send(packet)

    def _send(self, packet: ToNode) -> None:
        self._out.append(act.SendToNode(packet))
