"""The guardian's top-level state machine, which enforces the lease on the node process.

`Deadline.step(now, input)` returns the actions to execute, in order. `machine`, or the simulator,
executes them and feeds the results back as inputs. Main rule: teardown begins at `s` + soft, where
`s` is the send time of the tenure's latest granted round. Peers are told that the node process has
died only after teardown is confirmed (docs/election.md, 6: G1-G7, G9).
"""

from typing import Final, assert_never

from watchdog.child.packets import (
    CLAIMS_MAX,
    AbortConnections,
    ArmExitRelease,
    CheckReady,
    Command,
    Deescalate,
    Escalate,
    Extend,
    ExtendRefused,
    NodeUp,
    Notify,
    OpenRound,
    ProbeFinished,
    ProbeVip,
    ReadyChecked,
    Reannounce,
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
from watchdog.guardian.rules.policy import Policy
from watchdog.timing.instant import Instant

ASKED_MAX: Final = 16
EXIT_AGAIN: Final = 1
"""Exit code that makes the service manager restart the daemon."""


class Deadline:
    """The state machine of one guardian process, starting from the stored `ledger`.

    The first input is GuardianStarted. The caller must send TimerFired by `next_deadline`.
    """

    def __init__(self, policy: Policy, ledger: act.LedgerRecord, now: Instant) -> None:
        self._now = now
        self._holding = ClaimState(policy, ledger, now)
        self._life = NodeSupervisor(policy, now)
        self._changing: PlanTransition | None = None
        self._out = self._holding.out
        self._asked: set[tuple[str, int]] = set()
        self.next_deadline: int | None = None
        """The next wake-up time in CLOCK_BOOTTIME nanoseconds; None if no timer is needed."""

    @property
    def _policy(self) -> Policy:
        return self._holding.policy

    @property
    def phase(self) -> ClaimPhase:
        return self._holding.phase

    @property
    def last_epoch(self) -> int:
        """The highest epoch that has been claimed on this node."""
        return self._holding.epochs.last

    @property
    def in_words(self) -> str:
        """The phase as a status line for the service manager."""
        return self.phase.value + (f": epoch {self.last_epoch}" if self.is_on else "")

    @property
    def is_on(self) -> bool:
        """True if a VIP, a hook or a service may be active on this node."""
        return self.phase not in (ClaimPhase.OFF, *WAITING)

    @property
    def is_settled(self) -> bool:
        """True if this node holds the VIPs and its escalation hook has succeeded.

        Restart actions of `escalated` checks may start only then.
        """
        return self._holding.is_settled

    def is_server_bound(self, epoch: int) -> bool:
        """Return True if the registered server is killed when the lease of `epoch` expires."""
        return self._holding.is_server_bound(epoch)

    def step(self, now: Instant, event: act.Input) -> tuple[act.Action, ...]:
        """Expire an overdue lease, handle `event`, run due timers, and return the actions."""
        self._now = now
        self._out.clear()
        if isinstance(event, act.TimerLate):  # first, because expire() logs the delay
            self._holding.lateness.record(event.late_ms, event.stolen_ms, now)
        self._holding.expire(now)
        self._take(event)
        self._holding.look()
        if self._changing:
            self._changing.look(now, is_stopping=self._life.is_stopping)
        self._look_at_node()
        self._holding.check()
        self.next_deadline = self._look_ahead()
        alarms = [a for a in self._out if isinstance(a, act.RaiseAlarm)]
        self._out += [act.SendToNode(Warned(alarm.name, alarm.text)) for alarm in alarms]
        if self._life.is_up:
            return tuple(self._out)
        return tuple([a for a in self._out if not isinstance(a, act.SendToNode)])

    def _look_ahead(self) -> int | None:
        changing = self._changing.dues if self._changing else []
        return wake_for_next_ns(self._now, self._life.dues + self._holding.dues + changing)

    def _look_at_node(self) -> None:
        is_off = self.phase is ClaimPhase.OFF
        if is_off:
            allowed = self._holding.is_will_allowed
            self._out += self._life.on_off(self._now, is_will_allowed=allowed)
        self._out += self._life.look(
            self._now,
            is_off=is_off,
            hard=self._holding.hard,
            is_saving=self._holding.epochs.saving is not None,
        )

    # --- inputs

    def _take(self, event: act.Input) -> None:
        match event:
            case act.TimerFired() | act.TimerLate():
                pass
            case act.FromNode(packet):
                self._take_packet(packet)
            case act.LedgerSaved(ok, why):
                self._holding.on_ledger_saved(ok=ok, why=why)
            case act.VipsAdded():
                self._holding.on_vips_added(event)
            case act.VipsRemoved(ok, why):
                self._holding.on_vips_removed(ok=ok, why=why)
            case act.HookExited(kind, ok, detail):
                self._holding.on_hook_exited(kind, ok=ok, detail=detail)
            case act.HookRepeated(ok, detail):
                self._holding.on_hook_repeated(ok=ok, detail=detail)
            case act.HooksKilled(ticket):
                self._holding.on_hooks_killed(ticket)
            case act.ServerRegistered(server):
                self._holding.on_server_named(server)
            case act.PromotionAnnounced(epoch):
                self._holding.on_promotion_announced(epoch)
            case act.VipsAllowed(epoch):
                self._holding.on_vips_allowed(epoch)
            case act.ServicesReady(epoch):
                self._holding.on_services_ready(epoch)
            case act.ServicesKilled():
                self._holding.on_services_killed()
            case act.ServerKilled(server):
                self._holding.on_server_ended(server)
            case act.HooksChecked(rid, ok, reason):
                is_ok = ok and self.phase is ClaimPhase.OFF
                self._answer("ready", rid, ReadyChecked(rid, is_ok, reason))
            case act.VipsProbed(rid, answered, detail, claims):
                if claims and ("probe", rid) in self._asked and len(claims) <= CLAIMS_MAX:
                    self._tell(VipClaims(rid, claims))
                self._answer("probe", rid, ProbeFinished(rid, answered, detail))
            case act.VipClaimed(detail):
                self._holding.on_vip_claimed(detail)
            case act.TicketOpened():
                self._holding.on_ticket_opened(event)
            case act.GateArmed():
                self._on_gate_armed(event)
            case act.GateChecked(ok, why):
                self._on_gate_checked(ok=ok, why=why)
            case act.MachineChecked(present, absent):
                self._holding.on_machine_checked(present, absent)
            case act.AddressRemoved():
                self._holding.on_address_removed()
            case act.InterfaceChanged(how, was_down):
                self._holding.on_interface_changed(how, was_down=was_down)
            case act.WatchdogFailed(why):
                self._out.append(act.RaiseAlarm("watchdog_failed", why))
                self._on_backstop_lost("the hardware watchdog cannot be petted")
            case act.SentinelLost(why):
                self._out.append(act.RaiseAlarm("sentinel_lost", why))
                self._on_backstop_lost("the sentinel is gone")
            case act.GuardianStarted():
                self._life.begin(self._now)
                self._holding.clean_leftovers()
            case act.NodeStarted():
                self._on_node_started()
            case act.NodeClosed(why):
                self._on_node_closed(why)
            case act.NodeExited(code):
                self._on_node_exited(code)
            case act.StopRequested():
                self._on_stop()
            case act.PlanChangeRequested():
                assert not self._changing, "two changes at once"
                self._changing = PlanTransition(event, self._holding, self._now)
            case (
                act.VipsProtected()
                | act.AddedVipsProbed()
                | act.VipsSwitched()
                | act.VipsUnprotected()
            ):
                self._on_change_answer(event)
            case _:
                assert_never(event)

    def _on_gate_armed(self, armed: act.GateArmed) -> None:
        self._holding.on_gate_armed(armed.no, armed.round, ok=armed.ok, why=armed.why)
        if armed.ok and self._changing:
            self._changing.on_gate_armed()

    def _on_change_answer(self, answer: act.ChangeAnswer) -> None:
        assert self._changing, "an answer without a change"
        self._changing.take(answer)
        if self._changing.is_done:
            self._changing = None
        if isinstance(answer, act.VipsSwitched) and answer.is_stuck:
            self._out.append(act.RaiseAlarm("vip_failed", answer.why))
            self._on_backstop_lost("a VIP of a refused plan cannot be removed")

    def _on_node_started(self) -> None:
        self._life.on_started(self._now)
        self._holding.n = 0
        if self._life.is_stopping:
            self._out.append(act.TerminateNode())

    def _on_node_exited(self, code: int) -> None:
        self._out.append(act.WriteLog("node_exited", f"code {code}"))
        self._life.on_exited(self._now, code)
        self._asked.clear()
        self._holding.epochs.last_no = None
        self._holding.give_up("node_gone")
        self._holding.gating.forget()

    def _on_gate_checked(self, *, ok: bool, why: str) -> None:
        """Handle the deletion of the gate by another program. `ok` means that it was recreated."""
        if ok:
            self._out.append(act.RaiseAlarm("gate_was_gone", why))
            self._holding.on_gate_made_anew()
        else:
            self._out.append(act.RaiseAlarm("gate_failed", why))
            self._on_backstop_lost("the gate is gone")

    def _on_backstop_lost(self, why: str) -> None:
        # A node that merely refused to escalate could keep winning elections and block a healthy
        # node. A backstop can be set up only at start-up, before threads exist. So exit, and let
        # the service manager restart the guardian.
        self._holding.backstops.lose(why)
        self._holding.give_up("backstop_lost")
        self._life.stop(self._now, act.ExitGuardian(EXIT_AGAIN, why))
        if self._life.is_alive:
            self._out.append(act.TerminateNode())

    def _on_stop(self) -> None:
        if self._life.is_stopping:
            self._condemn("asked to stop again")
            return
        self._life.stop(self._now)
        if self._life.is_alive:
            self._out.append(act.TerminateNode())

    def _on_node_closed(self, why: str) -> None:
        if not self._life.is_stopping:
            self._condemn(why)
            return
        # The process was asked to stop and may still be sending RELEASE. The stop timeout applies.
        self._life.close()
        self._holding.give_up("node_closed")

    def _condemn(self, why: str) -> None:
        self._out += self._life.condemn(why)
        self._holding.give_up("node_closed")

    # --- packets from the node process

    def _take_packet(self, packet: ToGuardian) -> None:
        if not self._life.is_alive or self._life.is_deaf:
            return
        if isinstance(packet, NodeUp) == self._life.is_up:
            self._condemn("the first packet, and only the first, is NodeUp")
            return
        match packet:
            case NodeUp():
                self._life.is_up = True
                has = self._policy.has_gate, self._policy.watchdog_ns > 0
                self._tell(Welcome(self.last_epoch, self.phase is ClaimPhase.OFF, *has))
            case OpenRound(no, number):
                self._out += self._holding.gating.open_round(no, number, self._now)
            case ArmExitRelease():
                self._life.arm(packet)
            case Notify():
                self._out.append(act.RunNotify(packet))
            case Reannounce():
                self._holding.reannounce()
            case ProbeVip(rid, duration_ms):
                self._on_probe(rid, duration_ms)
            case CheckReady(rid):
                self._on_check_ready(rid)
            case Extend() | Escalate() | Deescalate():
                self._take_command(packet)
            case TickleConnections() | AbortConnections():
                pass  # these do not affect the lease; `machine` executes them
            case _:
                assert_never(packet)

    def _take_command(self, packet: Command) -> None:
        if packet.n <= self._holding.n:
            self._condemn("the numbers of commands only rise")
            return
        self._holding.n = packet.n
        match packet:
            case Extend():
                if not self._holding.extend(packet):
                    self._tell(ExtendRefused(packet.n))
            case Escalate():
                self._holding.escalate(packet)
            case Deescalate(_, why):
                self._holding.deescalate(why)
            case _:
                assert_never(packet)

    def _on_probe(self, rid: int, duration_ms: int) -> None:
        if not self._policy.has_vips:
            self._tell(ProbeFinished(rid, answered=False, detail=""))
        elif self._ask("probe", rid):
            self._out.append(act.ProbeVips(rid, duration_ms))

    def _on_check_ready(self, rid: int) -> None:
        if self.phase is not ClaimPhase.OFF:
            self._tell(ReadyChecked(rid, ok=False, reason=f"guardian is {self.phase.value}"))
        elif self._holding.epochs.durable is None:
            self._out += self._holding.epochs.save()
            self._tell(ReadyChecked(rid, ok=False, reason="guardian cannot save its ledger"))
        elif self._ask("ready", rid):
            self._out.append(act.CheckHooks(rid))

    def _ask(self, what: str, rid: int) -> bool:
        if len(self._asked) >= ASKED_MAX:
            self._condemn("too many questions at once")
            return False
        self._asked.add((what, rid))
        return True

    def _answer(self, what: str, rid: int, packet: ReadyChecked | ProbeFinished) -> None:
        # Drop replies to requests from a previous node process.
        if (what, rid) in self._asked:
            self._asked.discard((what, rid))
            self._tell(packet)

    def _tell(self, packet: ToNode) -> None:
        self._out.append(act.SendToNode(packet))
