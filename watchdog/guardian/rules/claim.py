"""Which tenure has the VIPs, until when, and how they are taken and given up.

There is one claim at a time. It is checked when it comes. While it waits for the disk, the gate or
the addresses, `expire` ends it with its lease, before any answer is processed. Afterwards only
rounds that were opened before they were sent can extend it (docs/election.md, 6: G1, G2, G5, G9).
Pure; part of `deadline`.
"""

from dataclasses import replace
from enum import Enum
from typing import Final

from watchdog.child.packets import (
    Escalate,
    Escalated,
    Extend,
    HookEnded,
    Notify,
    Off,
    OffFailed,
    Warned,
)
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.backstops import Backstops
from watchdog.guardian.rules.due import Due
from watchdog.guardian.rules.epochs import Epochs
from watchdog.guardian.rules.gating import ROUNDS_MAX, GateState
from watchdog.guardian.rules.policy import Claim, Policy
from watchdog.guardian.rules.teardown import AT_START, Teardown
from watchdog.guardian.rules.vip_reconciler import VipReconciler
from watchdog.timing.instant import Instant, elapsed_lo, has_jumped
from watchdog.timing.lag import LagAccumulator

BY_TIME: Final = ("lease_ended", "gate_shut")
"""Only these reasons can be caused by the guardian waking up late."""


class ClaimPhase(Enum):
    """How far the guardian is between off and on.

    OFF -> SAVING -> ARMING -> ADDING -> ON -> GOING_OFF -> OFF. If a claim is refused in SAVING or
    ARMING, OFF follows at once: nothing was on yet. From ADDING on, a VIP may be on.
    """

    OFF = "off"
    SAVING = "saving"
    """A claim waits until its epoch is on disk."""
    ARMING = "arming"
    """The claim waits for the kernel gate."""
    ADDING = "adding"
    """The VIPs are being added."""
    ON = "on"
    GOING_OFF = "going off"
    OFF_FAILED = "off failed"
    """Not off in time. It is tried again and again."""


class VipHold(Enum):
    """A resource manager for which the VIPs wait in ADDING."""

    SERVICES = "service runner"
    PROMOTION = "keeper"


WAITING: Final = (ClaimPhase.SAVING, ClaimPhase.ARMING)
CLAIMED: Final = (*WAITING, ClaimPhase.ADDING, ClaimPhase.ON)
GOING: Final = (ClaimPhase.GOING_OFF, ClaimPhase.OFF_FAILED)


class ClaimState:
    """The claim, and all that is on because of it. Each input is a method; actions go to `out`."""

    def __init__(self, policy: Policy, ledger: act.LedgerRecord, now: Instant) -> None:
        self.phase = ClaimPhase.OFF
        self.gating = GateState(policy)
        self.backstops = Backstops(policy)
        self.out: list[act.Action] = []
        """Actions of the current step."""
        self.n = 0
        """Number of the last command of the node process."""
        self.epochs = Epochs(ledger)
        self.lateness = LagAccumulator()
        self.policy = policy
        self._now = now
        self._claim: Claim | None = None
        self._going: Teardown | None = None
        self._kill_ticket = 0
        self._is_hook_killed = False
        """The escalation hook was killed at its timeout, and its processes may not be gone yet."""
        self._hook_by: Due | None = None
        self._is_hook_ok = False
        self._is_hook_stale = False
        """The routes that the hook made may have been deleted since it began."""
        self._no_will_before: Due | None = None
        self._presence = VipReconciler(policy, now)
        self._holds: set[VipHold] = set()
        """The VIPs are added when the last of these is released (G14, G15). Empty unless ADDING."""
        self._promotion_epoch = 0
        self._server = ""
        """The primary that the keeper has named last; empty: a standby, or nothing yet."""

    @property
    def is_will_allowed(self) -> bool:
        """True if voters may be informed that the tenure is over.

        After a failed de-escalation hook not before `hard`.
        """
        return not self._no_will_before or self._no_will_before.is_past(self._now)

    @property
    def is_settled(self) -> bool:
        """True if this node is on and its escalation hook, if there is one, has succeeded."""
        return self.phase is ClaimPhase.ON and self._is_hook_ok

    @property
    def _is_lease_extended(self) -> bool:
        """True once Escalated was sent. With services that precedes the VIPs, maybe by minutes."""
        is_early = self.phase is ClaimPhase.ADDING and self.policy.has_services
        return is_early or self.phase is ClaimPhase.ON

    @property
    def hard(self) -> Due | None:
        """When the next node process may start although something may still be on."""
        return self._going.hard if self._going else None

    @property
    def dues(self) -> list[Due]:
        """When `look` or `expire` has something to do."""
        dues = [self._claim.soft] if self._claim else []
        if self._going:
            dues += [*self._going.dues, self._going.hard]
        if self._hook_by:
            dues.append(self._hook_by)
        return dues + self._presence.dues + self.gating.dues

    # --- time

    def expire(self, now: Instant) -> None:
        """Before a new input is processed: end a lease, or a gate, whose time has passed.

        A suspend of the machine ends the claim, too.
        """
        jumped = has_jumped(now, self._now)
        self._now = now
        if jumped:
            self.give_up("clock_jump")
        elif self._claim and self._claim.soft.is_past(now):
            self.give_up("lease_ended")
        elif self.gating.has_shut(now):
            self.give_up("gate_shut")

    def look(self) -> None:
        """Do what is due."""
        if self._hook_by and self._hook_by.is_past(self._now):
            self._hook_by = None
            self._kill_ticket += 1
            self.out.append(act.KillHooks(self._kill_ticket))
            self._is_hook_killed = True
            self._end_hook(ok=False, detail="not done within its bound; killed")
        if self._going:
            self._look_at_going(self._going)
        self.out += self._presence.look(
            self._now, is_steady=self.phase in (ClaimPhase.OFF, ClaimPhase.ON)
        )

    def check(self) -> None:
        """The invariants; called after every step."""
        assert (self._claim is not None) == (self.phase in CLAIMED), self.phase
        assert (self._going is not None) == (self.phase in GOING), self.phase
        assert not self._holds or self.phase is ClaimPhase.ADDING, self.phase
        assert len(self.gating.rounds) <= ROUNDS_MAX
        if self._claim:
            assert not self._claim.soft.is_past(self._now), "on past soft"
            assert self._claim.epoch == self.epochs.last, "a claim below the last epoch"
        durable = self.epochs.durable
        # The claim was durable before. A later save is only about the database server.
        is_old = self._is_lease_extended and durable is None
        if self.phase in (ClaimPhase.ADDING, ClaimPhase.ON) and not is_old:
            assert durable is not None
            assert durable.last_epoch == self.epochs.last, "on before its epoch was durable"
            assert durable.dirty or not self.policy.has_de_escalation
        if self.phase is not ClaimPhase.ON:
            assert self._hook_by is None, "an escalation hook may run only while on"
            assert not self._presence.is_announcing, "announcing what is off"

    # --- commands

    def extend(self, packet: Extend) -> bool:
        """Move the end to `packet.s` + soft, if the round is a later one of the same tenure.

        False if it is refused.
        """
        claim = self._claim
        if not claim or (packet.no, packet.epoch) != (claim.no, claim.epoch):
            return False
        newer = replace(claim, round=packet.round, s=packet.s)
        fault = self._fault(newer)
        if fault:
            self.out.append(act.WriteLog("extend_refused", fault))
            return False
        if elapsed_lo(packet.s, claim.s) > 0:
            self._claim = newer
            if self.phase is not ClaimPhase.SAVING:
                self.out += self.backstops.stand_behind(newer, self._now)
                self.out += self.gating.arm(newer)
        self.out += self._presence.refresh(self._now, claim.lifetime_s)
        return True

    def escalate(self, packet: Escalate) -> None:
        """Begin to take the VIPs, if nothing speaks against it; otherwise Off is the answer."""
        if self.phase in GOING:
            return  # Off follows when everything is off. It has the number of this command
        if self.phase in (ClaimPhase.ARMING, ClaimPhase.ADDING, ClaimPhase.ON):
            self.give_up("escalate_while_on")
            return
        policy = self.policy
        claim = Claim(*packet, soft_ns=policy.soft_ns, hard_ns=policy.hard_ns)
        fault = self._fault(claim)
        if policy.has_server and not self._server:
            fault = fault or "the keeper has named no primary"
        if fault:
            self._refuse(fault)
            return
        self._claim, self.phase = claim, ClaimPhase.SAVING
        self.epochs.claim(claim.epoch, claim.no, owes_hook=self.policy.has_de_escalation)
        self.epochs.server, self.epochs.has_services = self._server, policy.has_services
        self.out += self.epochs.save()
        if self.epochs.is_durable:
            self._go_on()

    def deescalate(self, why: str) -> None:
        """Go off now. If this node is off already, answer again with the new number."""
        match self.phase:
            case ClaimPhase.OFF:
                self.out.append(act.SendToNode(Off(self.n)))
            case ClaimPhase.OFF_FAILED:
                assert self._going, "failed without going"
                self.out.append(act.SendToNode(OffFailed(self.n, self._going.resisting)))
            case _:
                self.give_up(why, is_asked=True)

    def _fault(self, claim: Claim) -> str:
        """Why the claim is refused at this moment (G1); empty if it is not."""
        return (
            claim.fault(self._now, self.policy)
            or self.gating.rounds.fault(claim.no, claim.round, claim.s)
            or self.epochs.fault(claim.epoch, claim.no)
        )

    def _refuse(self, why: str) -> None:
        if self.phase is ClaimPhase.ARMING:
            self.out += [*self.backstops.stand_down(), act.CloseGate()]
            self.gating.close()
        self._claim, self.phase = None, ClaimPhase.OFF
        self.out += [act.WriteLog("escalate_refused", why), act.SendToNode(Off(self.n))]
        if self.epochs.server or self.epochs.has_services:
            # The server had no clients under this claim, and no service was permitted.
            self.epochs.server, self.epochs.has_services = "", False
            self.out += self.epochs.save()

    # --- a new plan

    @property
    def lifetime_s(self) -> int:
        """Lifetime for an address that is added now; 0 without a claim."""
        return self._claim.lifetime_s if self._claim else 0

    def follow(self, policy: Policy) -> None:
        """Use a policy with the same times of the lease. A going off keeps the one that it has."""
        self.policy = policy
        self.gating.follow(policy)
        self._presence.follow(policy, self._now)
        self._is_hook_stale &= policy.has_escalation

    def on_vips_changed(self, how: str, *, is_any_added: bool) -> None:
        """While on, inform the hooks. An added VIP needs the same as one that was put back."""
        if self.phase is not ClaimPhase.ON:
            return
        if is_any_added:
            self.reannounce()
            self._lose_routes()
        packet = Notify("", "", "", "", self.epochs.last, how)
        self.out.append(act.RunNotify(packet, "vips_changed"))

    # --- the database server

    def on_server_named(self, server: str) -> None:
        """The keeper has found the server, or another one after a restart."""
        self._server = server
        if self._is_lease_extended:
            self._store_server()
        elif self._going and not self._going.is_leftover and server:
            self.epochs.server = server
            self.out += self._going.on_server_named(server)

    def on_promotion_announced(self, epoch: int) -> None:
        """The claim of this epoch must cover a promotion before it adds the VIPs (G15)."""
        self._promotion_epoch = epoch
        # With services, the promotion is announced while the VIPs already wait for the runner.
        if self._holds and epoch == self.epochs.last:
            self._holds.add(VipHold.PROMOTION)

    def is_server_bound(self, epoch: int) -> bool:
        """True if this process, the backstops and the next guardian would all kill the server."""
        durable = self.epochs.durable
        is_stored = durable is not None and durable.server == self._server != ""
        return (
            is_stored
            and self.phase in (ClaimPhase.ADDING, ClaimPhase.ON)
            and epoch == self.epochs.last
        )

    def on_server_ended(self, server: str) -> None:
        """No process of this server is alive."""
        if self._server == server:
            self._server = ""
        if self._going:
            self._going.on_server_ended(server)

    def on_services_killed(self) -> None:
        """Record that no service process is alive and no stop is pending."""
        if self._going:
            self._going.are_services_left = False

    def _store_server(self) -> None:
        """While on: if this process is killed, the next one must know which server to end."""
        self.epochs.server = self._server
        self.out += self.epochs.save()

    # --- the gate

    def on_ticket_opened(self, answer: act.TicketOpened) -> None:
        """A round may be sent now, or a lease that the kernel has lost can be added again."""
        self.out += self.gating.on_ticket_opened(answer, self._now, self._claim)

    def on_gate_made_anew(self) -> None:
        """The gate was created again, closed: clients wait until the lease is back."""
        self.gating.made_anew()
        if (
            self._claim
            and self.policy.has_gate
            and self.phase in (ClaimPhase.ADDING, ClaimPhase.ON)
        ):
            self.out += self.gating.arm_again(self._claim)

    def on_gate_armed(self, no: int, number: int, *, ok: bool, why: str) -> None:
        """Traffic passes for `soft`. If the ticket had expired, another one is tried."""
        self.gating.on_answered(self._now, ok=ok)
        claim = self._claim
        if not claim or self.phase is ClaimPhase.SAVING or no != claim.no:
            return
        # If not current: a newer round has replaced it.
        is_current = number == claim.round
        if ok:
            self.gating.armed(no, number, self._now, claim.soft_ns)
        if self.phase is ClaimPhase.ARMING:
            if is_current and ok:
                self._add()
            elif is_current:
                self._refuse(f"gate: {why}")
        elif not ok:
            again = self.gating.arm_again(claim) if is_current else []
            self.out += again
            if not again and self.gating.is_low(self._now, claim.soft_ns):
                self.out.append(act.WriteLog("gate_refused", f"round {number}: {why}"))

    def on_machine_checked(self, present: int, absent: int) -> None:
        """Correct what differs: a VIP that is missing while on, or there while off."""
        self._presence.checked()
        if self.phase is ClaimPhase.ON and absent and self._claim:
            self.out.append(act.RefreshVips(self._claim.lifetime_s))
        elif self.phase is ClaimPhase.OFF and present:
            self.out += self._presence.take_away(present)

    def on_address_removed(self) -> None:
        """While on, check at once if it was a VIP: clients are waiting for it."""
        if self.phase is ClaimPhase.ON:
            self._presence.hurry(self._now)

    def on_interface_changed(self, how: str, *, was_down: bool) -> None:
        """While on, announce the VIPs from the changed interface."""
        if self.phase is ClaimPhase.ON:
            self.out += [act.WriteLog("interface_changed", how), *self._presence.correct(self._now)]
            self._presence.hurry(self._now)  # a new one has no VIP yet
            if was_down:
                self._lose_routes()

    def reannounce(self) -> None:
        """Announce the VIPs again: a part of the network can be reached again."""
        if self.phase is ClaimPhase.ON:
            self.out += self._presence.reannounce(self._now)

    # --- the way up

    def on_ledger_saved(self, *, ok: bool, why: str) -> None:
        """Go on with the claim that waited for this."""
        self.out += self.epochs.saved(ok=ok)
        if not ok:
            self.out.append(act.RaiseAlarm("ledger_failed", why))
            if self.phase is ClaimPhase.SAVING:
                self._refuse("the ledger could not be saved")
            return
        if self.epochs.is_durable and self.phase is ClaimPhase.SAVING:
            self._go_on()

    def _go_on(self) -> None:
        assert self._claim, "going on without a claim"
        fault = self.backstops.fault(self._claim, self._now)
        if fault:
            self._refuse(fault)
            return
        self.out += self.backstops.stand_behind(self._claim, self._now)
        if self.policy.has_gate:
            self.phase = ClaimPhase.ARMING
            self.out += self.gating.arm(self._claim)
        else:
            self._add()

    def _add(self) -> None:
        assert self._claim, "adding without a claim"
        self.phase = ClaimPhase.ADDING
        if self._claim.epoch == self._promotion_epoch:
            self._holds.add(VipHold.PROMOTION)
        if self.policy.has_services:  # that may take long, so the lease must be extended
            self._holds.add(VipHold.SERVICES)
            self._store_server()  # it may have been replaced while the gate was being armed
            self.out += [
                act.PermitServices(self._claim.epoch),
                act.SendToNode(Escalated(self._claim.n)),
            ]
        if not self._holds:
            self._add_vips()

    def on_vips_allowed(self, epoch: int) -> None:
        """Release the keeper's hold on the VIPs."""
        if epoch == self._promotion_epoch:
            self._promotion_epoch = 0
        self._release(VipHold.PROMOTION, epoch)

    def on_services_ready(self, epoch: int) -> None:
        """Release the service runner's hold on the VIPs."""
        self._release(VipHold.SERVICES, epoch)

    def _release(self, hold: VipHold, epoch: int) -> None:
        if hold in self._holds and epoch == self.epochs.last:
            self._holds.remove(hold)
            if not self._holds:
                self._add_vips()

    def _add_vips(self) -> None:
        assert self._claim, "adding without a claim"
        if self.policy.has_vips:
            self.out.append(act.AddVips(self._claim.lifetime_s))
        else:
            self._is_on()

    def on_vips_added(self, added: act.VipsAdded) -> None:
        """Announce them and run the hook, or go off again. Also the answer to a refresh."""
        if self.phase not in (ClaimPhase.ADDING, ClaimPhase.ON):
            return
        if not added.ok:
            self.out.append(act.RaiseAlarm("vip_failed", added.why))
            self.give_up("vip_failed")
            return
        if self._holds:
            return  # a late answer from the tenure before
        if self.phase is ClaimPhase.ADDING:
            self._is_on()
        elif added.put_back:
            self.out += self._presence.put_back(self._now, added.put_back, self.epochs.last)
        if added.put_back or added.is_moved:
            self._lose_routes()
        self.out += self._presence.leave_out(added.left_out)

    def _is_on(self) -> None:
        assert self._claim, "on without a claim"
        self.phase, self._is_hook_ok, self._is_hook_stale = ClaimPhase.ON, False, False
        if self._server != self.epochs.server:
            self._store_server()
        self.out += self._presence.begin(self._now)
        n, epoch = self._claim.n, self._claim.epoch
        self.out.append(act.WriteLog("escalated", f"epoch {epoch}"))
        if not self.policy.has_services:
            self.out.append(act.SendToNode(Escalated(n)))
        if not self.policy.has_escalation:
            self._end_hook(ok=True, detail="")
            return
        bound_ns = self.policy.escalation_timeout_ns
        self._hook_by = Due(self._now, bound_ns)
        self.out.append(act.StartHook(act.HookKind.ESCALATION, epoch, bound_ns, "elected"))

    def on_vip_claimed(self, detail: str) -> None:
        """Another machine claims a VIP."""
        if self.phase is ClaimPhase.ON:
            self.out += self._presence.on_claimed(self._now, detail, self.epochs.last)

    def on_hook_exited(self, kind: act.HookKind, *, ok: bool, detail: str) -> None:
        """The first process of a hook has ended by itself."""
        match kind:
            case act.HookKind.ESCALATION:
                if self._hook_by:
                    self._hook_by = None
                    self._end_hook(ok=ok, detail=detail)
            case act.HookKind.DE_ESCALATION:
                if self._going:
                    self.out += self._going.on_hook_exited(ok=ok, detail=detail)

    def _end_hook(self, *, ok: bool, detail: str) -> None:
        assert self._claim, "a hook without a claim"
        self._is_hook_ok = ok
        self.out.append(act.SendToNode(HookEnded(self._claim.n, ok, detail)))
        self._repeat_hook()

    def _lose_routes(self) -> None:
        """The routes that the escalation hook made are gone, so it must run again."""
        self._is_hook_stale = self.policy.has_escalation
        self._repeat_hook()

    def _repeat_hook(self) -> None:
        """Run the escalation hook again if needed, but only after its first run has succeeded."""
        if self._is_hook_stale and self._is_hook_ok:
            self._is_hook_stale = False
            bound_ns = self.policy.escalation_timeout_ns
            self.out.append(act.RepeatHook(self.epochs.last, bound_ns, "vip_put_back"))

    def on_hook_repeated(self, *, ok: bool, detail: str) -> None:
        """A failure is only an alarm: the VIPs stay here."""
        if self.phase is not ClaimPhase.ON:
            return
        over = act.SendToNode(Warned("hook_not_repeated", ""))
        self.out.append(over if ok else act.RaiseAlarm("hook_not_repeated", detail))

    # --- the way down

    def give_up(self, why: str, *, is_asked: bool = False) -> None:
        """Go off now if anything is on. A claim that still waits is only refused.

        `is_asked`: the node process has asked for this, so it gets no reason.
        """
        if self.phase in WAITING:
            self._refuse(why)
        elif self.phase in (ClaimPhase.ADDING, ClaimPhase.ON):
            assert self._claim, "on without a claim"
            self.epochs.server = self._server or self.epochs.server
            self._begin_going(
                s=self._claim.s,
                hard_ns=self._claim.hard_ns,
                why=why,
                is_escalation_running=self._hook_by is not None or self._is_hook_killed,
            )
            if self._going and not is_asked:
                is_by_time = why in BY_TIME
                self._going.why_for_node = (
                    self.lateness.explain(why, self._now) if is_by_time else why
                )

    def clean_leftovers(self) -> None:
        """At the start: remove what a previous guardian has left, and run the hook that it owes."""
        self.epochs.has_services |= self.policy.has_services
        policy = self.policy
        self._begin_going(
            s=self._now,
            hard_ns=policy.deesc_ns + policy.drop_ns + policy.slack_ns,
            why=AT_START,
            is_escalation_running=policy.has_hooks,
        )

    def _begin_going(
        self,
        *,
        s: Instant,
        hard_ns: int,
        why: str,
        is_escalation_running: bool,
    ) -> None:
        self.gating.forget()
        self.out += self._presence.end()
        self.gating.close()
        self._claim = self._hook_by = None
        self._holds.clear()
        self.phase = ClaimPhase.GOING_OFF
        self._going = Teardown(
            self.policy,
            self._now,
            s=s,
            hard_ns=hard_ns,
            epoch=self.epochs.last,
            why=why,
            is_hook_owed=self.epochs.is_dirty and self.policy.has_de_escalation,
            is_escalation_running=is_escalation_running,
            ticket=self._kill_ticket + 1,
        )
        self.out.append(act.WriteLog("going_off", why))
        self.out += self._going.begin(self.epochs.server, has_services=self.epochs.has_services)

    def on_vips_removed(self, *, ok: bool, why: str) -> None:
        """The VIPs were checked to be gone, or not."""
        if self._going:
            self._going.on_vips_removed(ok=ok, why=why)

    def on_hooks_killed(self, ticket: int) -> None:
        """No process of the hooks is alive."""
        self._is_hook_killed = False
        if self._going:
            self.out += self._going.on_hooks_killed(ticket, self._now)

    def _look_at_going(self, going: Teardown) -> None:
        self.out += going.look(self._now)
        if going.is_done:
            self._confirm_off(going)
        elif going.has_failed(self._now):
            going.has_told_failure = True
            self.phase = ClaimPhase.OFF_FAILED
            self.out.append(act.SendToNode(OffFailed(self.n, going.resisting)))
            self.out.append(act.RaiseAlarm("off_failed", going.resisting))
            self._fence(going)

    def _confirm_off(self, going: Teardown) -> None:
        self.phase, self._going, self._kill_ticket = ClaimPhase.OFF, None, going.ticket
        if going.hook_fault:
            # This machine is off. But what the hook should have ended may run elsewhere. So no
            # RELEASE may follow, and no will until the promises have expired by themselves.
            self._no_will_before = going.hard
            self._fence(going)
            self.out.append(act.RaiseAlarm("de_escalation_failed", going.hook_fault))
            if not going.has_told_failure:
                self.out.append(act.SendToNode(OffFailed(self.n, going.hook_fault)))
        else:
            self.epochs.is_dirty = False
        self.epochs.server, self.epochs.has_services = "", False
        self.out += self.backstops.stand_down(is_hook_failed=bool(going.hook_fault))
        self.out += [
            act.WriteLog("off", going.why),
            act.SendToNode(Off(self.n, going.why_for_node)),
        ]
        self.out += self.epochs.save()

    def _fence(self, going: Teardown) -> None:
        if not going.is_leftover:  # otherwise a machine that cannot clean up would reset for ever
            self.out += self.backstops.fence()
