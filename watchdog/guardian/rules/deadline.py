"""The guardian's top-level state machine, which enforces the lease on the node process.

`Deadline.step(now, input)` returns the actions to execute, in order; their results come back as
inputs. The lease counts from the send time of the latest heartbeat that a quorum acknowledged.
`soft_ns` after that time, the guardian begins to release VIPs and resources. If the node process
dies, its peers are told only after that release is confirmed (docs/internals/election.md, 6: G1-G7,
G9).
"""

from typing import Final, assert_never

from watchdog.child.packets import (
    CLAIMS_MAX,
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
from watchdog.guardian.rules.due import wake_for_next_ns
from watchdog.guardian.rules.node_supervisor import NodeSupervisor
from watchdog.guardian.rules.plan_transition import PlanTransition
from watchdog.guardian.rules.policy import Claim, Policy
from watchdog.timing.instant import Instant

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
        """The ID of the request to store an epoch that is not answered yet; 0 if none."""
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
        """True if the kernel must block PostgreSQL's port unless it has the lease."""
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
            case act.TimerFired() | act.TimerLate():
                pass
            case act.FromNode(packet):
                self._handle_packet(packet)
            case act.GateArmed():
                self._on_gate_armed(event)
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
            case act.HooksChecked(rid, ok, reason, route_error):
                if self.phase is ClaimPhase.OFF:
                    self._claims.report_routes(route_error)
                is_ok = ok and self.phase is ClaimPhase.OFF
                self._answer("ready", rid, ReadyChecked(rid, is_ok, reason))
            case act.VipsProbed(rid, answered, detail, claims):
                if claims and ("probe", rid) in self._asked and len(claims) <= CLAIMS_MAX:
                    self._send(VipClaims(rid, claims))
                self._answer("probe", rid, ProbeFinished(rid, answered, detail))
            case act.ProbeAnswered(answer):
                self._send(answer)
            case act.VipClaimed(detail):
                self._claims.on_vip_claimed(detail)
            case act.CacheTested(vip):
                self._on_cache_tested(vip)
            case act.TicketOpened():
                self._claims.on_ticket_opened(event)
            case act.GateChecked(ok, why):
                self._on_gate_checked(ok=ok, why=why)
            case act.MachineChecked(present, absent):
                self._claims.on_machine_checked(present, absent)
            case act.AddressRemoved():
                self._claims.on_address_removed()
            case act.InterfaceChanged(how, was_down):
                self._claims.on_interface_changed(how, was_down=was_down)
            case act.WatchdogFailed(why):
                self._out.append(act.RaiseAlarm("watchdog_failed", why))
                self._on_backstop_lost("the hardware watchdog refuses the keepalive")
            case act.SentinelLost(why):
                self._out.append(act.RaiseAlarm("sentinel_lost", why))
                self._on_backstop_lost("the sentinel is gone")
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
        self._out.append(act.WriteLog("node_exited", f"code {code}"))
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
