"""The state machine for acquiring the VIPs, renewing their lease, and releasing them (teardown).

A claim is the leader's request to hold the VIPs. At most one exists, and it is validated on
arrival. A claim may have to wait for the disk, nftables or the addresses. If its lease ends
meanwhile, `expire` cancels it before any reply is processed. A heartbeat can renew the lease only
if the node process registered it here before sending it (docs/internals/election.md, 6: G1, G2, G5,
G9).

An *epoch* is the cluster-wide number of a period of leadership. Nothing is activated before its
epoch is on disk, so a later guardian on this host refuses older epochs. At most one write is in
progress. After a failed write, nothing counts as durable.

The *gate* is the nftables filter that blocks VIP traffic without a lease. The *service runner* is
the process that manages services and fencing.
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
from watchdog.guardian.rules.gating import ROUNDS_MAX, GateState
from watchdog.guardian.rules.policy import Claim, Due, Policy
from watchdog.guardian.rules.teardown import AT_START, Backstops, Teardown
from watchdog.guardian.rules.vip_reconciler import VipReconciler
from watchdog.timing.instant import Instant, LagAccumulator, elapsed_lo, has_jumped


class Epochs:
    """Tracks the last epoch, and keeps the guardian's state file (ledger) in step with it."""

    def __init__(self, ledger: act.LedgerRecord) -> None:
        self.last = ledger.last_epoch
        self.for_hooks = 0 if ledger.is_tentative else ledger.last_epoch
        """The epoch that hooks receive: the last one that this node is known to have won, or 0. An
        epoch stored before its election is not safe as a fencing token, because it may exceed the
        real coordinator's epoch."""
        self._is_tentative = ledger.is_tentative
        """True if the state file must mark the last epoch as tentative, which means that it was
        written before this node had won the election. `confirm` clears the mark."""
        self.last_no: int | None = None
        """The node process's number for the leadership period that used the last epoch. None after
        that process has exited, so that its successor cannot reuse the epoch."""
        self.is_dirty = ledger.dirty
        """True if the de-escalation hook still has to run."""
        self.server = ledger.server
        """The PostgreSQL server that must be killed when the lease ends; empty if none."""
        self.has_services = ledger.has_services
        self._expected = 0
        """The epoch that this node expects to win next, stored early to save time; 0 if none."""
        self.durable: act.LedgerRecord | None = ledger
        """The record that is on disk; None after a failed write."""
        self.saving: act.LedgerRecord | None = None

    def problem(self, epoch: int, no: int) -> str:
        """Return why leadership period `no` may not acquire the VIPs in `epoch`, or ""."""
        if epoch < self.last:
            return f"epoch {epoch} is below the last one, {self.last}"
        if epoch == self.last and no != self.last_no:
            return f"epoch {epoch} belongs to another tenure"
        return ""

    def claim(self, epoch: int, no: int, *, owes_hook: bool) -> None:
        """Record that this node acquires the VIPs in `epoch`, as its leadership period `no`.

        `owes_hook` means that the de-escalation hook must run when they are released.
        """
        if epoch > self.last:  # removing the mark now would cost another write
            self._is_tentative = epoch == self._expected
        self._is_tentative &= not owes_hook
        self.last, self.last_no, self.for_hooks = epoch, no, epoch
        self.is_dirty = self.is_dirty or owes_hook
        self.expect(0)

    def confirm(self) -> list[act.Action]:
        """Clear the tentative mark of the last epoch, now that this node holds the VIPs in it.

        Return the action that writes the state file, if a write is needed.
        """
        was_tentative, self._is_tentative = self._is_tentative, False
        return self.save() if was_tentative else []

    def expect(self, epoch: int) -> None:
        """Include `epoch` in the next write, before this node has won it; 0 cancels that.

        Acquiring the VIPs then need not wait for the disk. If the guardian restarts meanwhile, it
        treats `epoch` as used, but does not pass it to hooks.
        """
        self._expected = epoch

    @property
    def is_expecting(self) -> bool:
        return self._expected > 0

    @property
    def _wanted(self) -> act.LedgerRecord:
        epoch = max(self.last, self._expected)
        is_tentative = self._is_tentative or epoch > self.last
        return act.LedgerRecord(epoch, self.is_dirty, self.server, self.has_services, is_tentative)

    @property
    def is_durable(self) -> bool:
        return self.saving is None and self.durable == self._wanted

    def save(self) -> list[act.Action]:
        """Return an action that writes the state file, unless it is current or being written."""
        if self.saving is not None or self.durable == self._wanted:
            return []
        self.saving = self._wanted
        return [act.SaveLedger(self._wanted)]

    def saved(self, *, ok: bool) -> list[act.Action]:
        assert self.saving, "a save that was not requested"
        self.durable, self.saving = (self.saving if ok else None), None
        return self.save() if ok else []


BY_TIME: Final = ("lease_ended", "gate_shut")
"""The reasons for releasing the VIPs that a scheduling delay of the guardian can cause."""


class ClaimPhase(Enum):
    """The guardian's progress in acquiring or releasing the VIPs.

    OFF -> SAVING -> WATCHDOG -> ARMING -> ADDING -> ON -> GOING_OFF -> OFF. A claim that is refused
    before ADDING returns directly to OFF, because nothing is active yet.
    """

    OFF = "off"
    SAVING = "saving"
    """The new leadership epoch is being written to disk, before any VIP is added."""
    WATCHDOG = "arming the watchdog"
    ARMING = "arming"
    """The gate is being opened to VIP traffic, before any VIP is added."""
    ADDING = "adding"
    """The VIPs are being added, or wait for services to start or PostgreSQL to be promoted."""
    ON = "on"
    GOING_OFF = "going off"
    OFF_FAILED = "off failed"
    """The release of VIPs and resources has missed its deadline and is retried indefinitely."""


class VipHold(Enum):
    """A resource manager that must finish its work before the VIPs are added."""

    SERVICES = "service runner"
    PROMOTION = "keeper"


WAITING: Final = (ClaimPhase.SAVING, ClaimPhase.WATCHDOG, ClaimPhase.ARMING)
ACTIVE: Final = (ClaimPhase.ADDING, ClaimPhase.ON)
GATE_OPEN: Final = (ClaimPhase.ARMING, *ACTIVE)
CLAIMED: Final = (*WAITING, *ACTIVE)
TEARING_DOWN: Final = (ClaimPhase.GOING_OFF, ClaimPhase.OFF_FAILED)


class ClaimState:
    """The state of the lease, and of the VIPs, hooks and resources that depend on it.

    Methods append their actions to `out`.
    """

    def __init__(self, policy: Policy, ledger: act.LedgerRecord, now: Instant) -> None:
        self.phase = ClaimPhase.OFF
        self.gating = GateState(policy)
        self.backstops = Backstops(policy)
        self.out: list[act.Action] = []
        self.n = 0
        """Sequence number of the last command from the node process."""
        self.epochs = Epochs(ledger)
        self.lateness = LagAccumulator()
        self.policy = policy
        self._now = now
        self._claim: Claim | None = None
        self._teardown: Teardown | None = None
        self._kill_ticket = 0
        self._is_hook_killed = False
        """True if the escalation hook was killed at its timeout and may still have processes."""
        self._hook_by: Due | None = None
        self._is_hook_ok = False
        self._is_hook_stale = False
        """True if routes created by the escalation hook may have been deleted since it started."""
        self._no_release_before: Due | None = None
        self._reconciler = VipReconciler(policy, now)
        self._holds: set[VipHold] = set()
        """The resource managers that must still finish before the VIPs are added; usually empty."""
        self._promotion_epoch = 0
        self._server = ""
        """The PostgreSQL primary that was registered last; empty for a standby or if unknown."""

    @property
    def is_exit_release_allowed(self) -> bool:
        """True if the peers may be told that a dead node process's lease is free.

        After a failed de-escalation hook, they must wait for the lease to expire instead.
        """
        return not self._no_release_before or self._no_release_before.is_past(self._now)

    @property
    def is_settled(self) -> bool:
        """True if this node holds the VIPs and its escalation hook, if any, has succeeded."""
        return self.phase is ClaimPhase.ON and self._is_hook_ok

    @property
    def lease(self) -> Claim | None:
        """The lease under which this node holds the VIPs; None if it does not hold them."""
        return self._claim if self.phase is ClaimPhase.ON else None

    @property
    def is_waiting_for_services(self) -> bool:
        """True while no VIP is added yet, because the service runner has not asked for them."""
        return VipHold.SERVICES in self._holds

    @property
    def _is_lease_extended(self) -> bool:
        """True once the node process has been told that its claim was accepted (`Escalated`).

        That happens when the VIPs are up or, if there are services, as soon as those may start.
        """
        is_early = self.phase is ClaimPhase.ADDING and self.policy.has_services
        return is_early or self.phase is ClaimPhase.ON

    @property
    def hard(self) -> Due | None:
        """The deadline for finishing the current release of the VIPs; None if none is running."""
        return self._teardown.hard if self._teardown else None

    @property
    def dues(self) -> list[Due]:
        dues = [self._claim.soft] if self._claim else []
        if self._teardown:
            dues += [*self._teardown.dues, self._teardown.hard]
        if self._hook_by:
            dues.append(self._hook_by)
        return dues + self._reconciler.dues + self.gating.dues

    # --- time

    def expire(self, now: Instant) -> None:
        """Release the VIPs if the lease has expired or the host was suspended.

        Call this before processing each input.
        """
        jumped = has_jumped(now, self._now)
        self._now = now
        if jumped:
            self.relinquish("clock_jump")
        elif self._claim and self._claim.soft.is_past(now):
            self.relinquish("lease_ended")
        elif self.gating.has_shut(now):
            self.relinquish("gate_shut")

    def poll(self) -> None:
        """Run what is due: the escalation hook's timeout, teardown, announcements and checks."""
        if self._hook_by and self._hook_by.is_past(self._now):
            self._hook_by = None
            self._kill_ticket += 1
            self.out.append(act.KillHooks(self._kill_ticket))
            self._is_hook_killed = True
            self._report_hook_result(ok=False, detail="timed out and was killed")
        if self._claim:
            self.out += self.gating.top_up(self._claim, self._now)
        if self._teardown:
            self._poll_teardown(self._teardown)
        self.out += self._reconciler.poll(
            self._now, is_steady=self.phase in (ClaimPhase.OFF, ClaimPhase.ON)
        )

    def check(self) -> None:
        """Assert the invariants, which must hold after every step."""
        assert (self._claim is not None) == (self.phase in CLAIMED), self.phase
        assert (self._teardown is not None) == (self.phase in TEARING_DOWN), self.phase
        assert not self._holds or self.phase is ClaimPhase.ADDING, self.phase
        assert len(self.gating.rounds) <= ROUNDS_MAX
        if self._claim:
            assert not self._claim.soft.is_past(self._now), "on past soft"
            assert self._claim.epoch == self.epochs.last, "a claim below the last epoch"
        durable = self.epochs.durable
        # The epoch was already durable; a later failed write concerned only the PostgreSQL server.
        is_old = self._is_lease_extended and durable is None
        if self.phase in ACTIVE and not is_old:
            assert durable is not None
            assert durable.last_epoch == self.epochs.last, "on before its epoch was durable"
            assert durable.dirty or not self.policy.has_de_escalation
        if self.phase is not ClaimPhase.ON:
            assert self._hook_by is None, "an escalation hook may run only while on"
            assert not self._reconciler.is_announcing, "announcing VIPs without holding them"

    # --- commands

    def extend(self, packet: Extend) -> bool:
        """Renew the lease from the heartbeat's send time `packet.s`. Return False if refused."""
        claim = self._claim
        if not claim or (packet.no, packet.epoch) != (claim.no, claim.epoch):
            return False
        newer = claim.renewed(packet.round, packet.s)
        problem = self._problem(newer)
        if problem:
            self.out.append(act.WriteLog("extend_refused", problem))
            return False
        # An older heartbeat must not shorten the lease.
        if elapsed_lo(packet.s, claim.s) > 0:
            self._claim = newer
            if self.phase is not ClaimPhase.SAVING:
                self.out += self.backstops.arm(newer)
            if self.phase in GATE_OPEN:
                self.out += self.gating.arm(newer)
        self.out += self._reconciler.refresh(self._now, claim.lifetime_s)
        return True

    def expect(self, epoch: int) -> None:
        """Write `epoch` to disk early, so that acquiring the VIPs need not wait; 0 cancels that.

        Nothing is stored if there is a de-escalation hook. After a crash that hook needs the exact
        epoch, and the record would not show whether the VIPs were acquired in it.
        """
        if self.phase is ClaimPhase.OFF and (epoch or self.epochs.is_expecting):
            self.epochs.expect(0 if self.policy.has_de_escalation else epoch)
            self.out += self.epochs.save()

    def escalate(self, packet: Escalate) -> None:
        """Validate the request to acquire the VIPs and begin to do so, or reply with a refusal."""
        if self.phase in TEARING_DOWN:
            return  # Off is sent after the teardown, with this command's number
        if self.phase in (ClaimPhase.WATCHDOG, *GATE_OPEN):
            self.relinquish("escalate_while_on")
            return
        policy = self.policy
        claim = Claim(*packet, soft_ns=policy.soft_ns, hard_ns=policy.hard_ns)
        problem = self._problem(claim)
        # A primary that the guardian does not know could not be killed at lease expiry.
        if policy.has_server and not self._server:
            problem = problem or "no PostgreSQL server is registered with the guardian"
        if problem:
            self._refuse(problem)
            return
        self._claim, self.phase = claim, ClaimPhase.SAVING
        self.epochs.claim(claim.epoch, claim.no, owes_hook=self.policy.has_de_escalation)
        self.epochs.server, self.epochs.has_services = self._server, policy.has_services
        self.out += self.epochs.save()
        if self.epochs.is_durable:
            self._activate()

    def deescalate(self, why: str) -> None:
        """Release the VIPs now. If the release has already ended, report its result again."""
        match self.phase:
            case ClaimPhase.OFF:
                self.out.append(act.SendToNode(Off(self.n)))
            case ClaimPhase.OFF_FAILED:
                assert self._teardown, "OFF_FAILED without a teardown"
                self.out.append(act.SendToNode(OffFailed(self.n, self._teardown.remaining)))
            case _:
                self.relinquish(why, is_asked=True)

    def _problem(self, claim: Claim) -> str:
        """Return why a request to acquire the VIPs or renew the lease must be refused, or ""."""
        return (
            claim.problem(self._now, self.policy)
            or self.gating.rounds.problem(claim.no, claim.round, claim.s)
            or self.epochs.problem(claim.epoch, claim.no)
        )

    def _refuse(self, why: str) -> None:
        """Drop a claim for which nothing is active yet, so that no teardown is needed."""
        if self.phase is ClaimPhase.WATCHDOG:
            self.out += self.backstops.disarm()
        elif self.phase is ClaimPhase.ARMING:
            self.out += [*self.backstops.disarm(), act.CloseGate()]
            self.gating.close()
        self._claim, self.phase = None, ClaimPhase.OFF
        self.out += [act.WriteLog("escalate_refused", why), act.SendToNode(Off(self.n))]
        if self.epochs.server or self.epochs.has_services:
            # The server had no clients in this epoch, and no service was permitted.
            self.epochs.server, self.epochs.has_services = "", False
            self.out += self.epochs.save()

    # --- a reloaded configuration

    @property
    def lifetime_s(self) -> int:
        """Kernel lifetime in seconds for a VIP that is added now; 0 without a lease."""
        return self._claim.lifetime_s if self._claim else 0

    def follow(self, policy: Policy) -> None:
        """Switch to reloaded settings, whose lease times must be the same as before.

        A VIP release that is in progress keeps the old settings.
        """
        self.policy = policy
        self.gating.follow(policy)
        self._reconciler.follow(policy, self._now)
        self._is_hook_stale &= policy.has_escalation

    def add_services(self) -> None:
        """Handle a reload that adds the first service.

        If this node has a lease, the services may start under it, and the VIPs do not wait for
        them.
        """
        self.follow(replace(self.policy, has_services=True))
        if not self._claim:
            return
        self.epochs.has_services = True
        self.out += self.epochs.save()
        if self.phase in ACTIVE:
            self.out.append(act.PermitServices(self._claim.epoch))
        if self.phase is ClaimPhase.ADDING:  # with services, `_enter_on` does not send it
            self.out.append(act.SendToNode(Escalated(self._claim.n)))

    def on_vips_changed(self, how: str, *, is_any_added: bool) -> None:
        """Run the hooks after a reload changed the held VIPs, and announce any added VIP."""
        if self.phase is not ClaimPhase.ON:
            return
        if is_any_added:
            self.reannounce()
            self._lose_routes()
        packet = Notify("", "", "", "", self.epochs.last, how)
        self.out.append(act.RunNotify(packet, "vips_changed"))

    # --- the database server

    def on_server_registered(self, server: str) -> None:
        """Record the PostgreSQL primary to kill at lease expiry; a restart may replace it."""
        self._server = server
        if self._is_lease_extended:
            self._store_server()
        elif self._teardown and not self._teardown.is_leftover and server:
            self.epochs.server = server
            self.out += self._teardown.on_server_registered(server)

    def on_promotion_announced(self, epoch: int) -> None:
        """Withhold the VIPs of `epoch` until PostgreSQL has been promoted."""
        self._promotion_epoch = epoch
        # With services, the promotion is announced while the VIPs already wait for the runner.
        if self._holds and epoch == self.epochs.last:
            self._holds.add(VipHold.PROMOTION)

    def is_server_bound(self, epoch: int) -> bool:
        """Return True if PostgreSQL would be killed at lease expiry, even if the guardian died."""
        durable = self.epochs.durable
        is_stored = durable is not None and durable.server == self._server != ""
        return is_stored and self.phase in ACTIVE and epoch == self.epochs.last

    @property
    def is_port_gated(self) -> bool:
        """True if the gate must cover PostgreSQL's port.

        That begins when the gate is opened for a claim, and lasts until the primary has exited or
        is unregistered.
        """
        if self._teardown:
            return bool(self._teardown.server)
        return self.phase in GATE_OPEN and bool(self._server)

    def on_server_killed(self, server: str) -> None:
        if self._server == server:
            self._server = ""
        if self._teardown:
            self._teardown.on_server_killed(server)

    def on_services_killed(self) -> None:
        if self._teardown:
            self._teardown.are_services_left = False

    def on_workload_unreadable(self, why: str) -> None:
        if self._teardown:
            self._teardown.read_error = why

    def _store_server(self) -> None:
        """Write the PostgreSQL server's identity to disk, so the next guardian can kill it."""
        self.epochs.server = self._server
        self.out += self.epochs.save()

    # --- the gate

    def on_ticket_opened(self, answer: act.TicketOpened) -> None:
        self.out += self.gating.on_ticket_opened(answer, self._now, self._claim)

    def on_gate_recreated(self) -> None:
        """Restore the lease in recreated nftables tables, which block VIP traffic until then."""
        self.gating.on_recreated()
        if self._claim and self.policy.has_gate and self.phase in ACTIVE:
            self.out += self.gating.arm_again(self._claim)

    def on_gate_armed(self, no: int, number: int, *, ok: bool, why: str) -> None:
        """Handle the result of renewing the lease in nftables. Retry a failed renewal once."""
        self.gating.on_answered(self._now, ok=ok)
        claim = self._claim
        if not claim or self.phase not in GATE_OPEN or no != claim.no:
            return
        # A newer lease renewal may have superseded this one.
        is_current = number == claim.round
        if ok:
            self.gating.armed(no, number, self._now, claim.soft_ns)
        if self.phase is ClaimPhase.ARMING:
            if is_current and ok:
                self._add()
            elif is_current:
                # The ticket may have expired while the epoch was written.
                again = self.gating.arm_again(claim)
                self.out += again
                if not again:
                    self._refuse(f"gate: {why}")
        elif not ok:
            again = self.gating.arm_again(claim) if is_current else []
            self.out += again
            if not again and self.gating.is_low(self._now, claim.soft_ns):
                self.out.append(act.WriteLog("gate_refused", f"round {number}: {why}"))

    def on_machine_checked(self, present: int, absent: int) -> None:
        self._reconciler.checked()
        if self.phase is ClaimPhase.ON and absent and self._claim:
            self.out.append(act.RefreshVips(self._claim.lifetime_s))
        elif self.phase is ClaimPhase.OFF and present:
            self.out += self._reconciler.remove_strays(present)

    def on_address_removed(self) -> None:
        if self.phase is ClaimPhase.ON:
            self._reconciler.check_soon(self._now)

    def on_interface_changed(self, how: str, *, was_down: bool) -> None:
        if self.phase is ClaimPhase.ON:
            self.out += [
                act.WriteLog("interface_changed", how),
                *self._reconciler.correct(self._now),
            ]
            self._reconciler.check_soon(self._now)  # a recreated interface has no VIP yet
            if was_down:
                self._lose_routes()

    def reannounce(self) -> None:
        if self.phase is ClaimPhase.ON:
            self.out += self._reconciler.reannounce(self._now)

    # --- acquiring the VIPs

    def on_ledger_saved(self, *, ok: bool, why: str) -> None:
        self.out += self.epochs.saved(ok=ok)
        if not ok:
            self.out.append(act.RaiseAlarm("ledger_failed", why))
            if self.phase is ClaimPhase.SAVING:
                self._refuse("the ledger could not be saved")
            return
        if self.epochs.is_durable and self.phase is ClaimPhase.SAVING:
            self._activate()

    def _activate(self) -> None:
        """Arm the safeguards and open the gate, now that the claim's epoch is on disk."""
        assert self._claim, "escalating without a claim"
        if self.backstops.lost:
            self._refuse(self.backstops.lost)
            return
        self.out += self.backstops.arm(self._claim, is_first=True)
        if self.policy.watchdog_ns:
            self.phase = ClaimPhase.WATCHDOG
        else:
            self._open_gate(self._claim)

    def on_watchdog_armed(self, armed: act.WatchdogArmed) -> None:
        if self._claim and self.phase is ClaimPhase.WATCHDOG and armed.n == self._claim.n:
            if armed.is_in_time:
                self._open_gate(self._claim)
            else:
                self._refuse("too late for the hardware watchdog")

    def _open_gate(self, claim: Claim) -> None:
        if self.policy.has_gate:
            self.phase = ClaimPhase.ARMING
            self.out += self.gating.arm(claim)
        else:
            self._add()

    def _add(self) -> None:
        """Let the services start, and add the VIPs unless a resource manager must finish first."""
        assert self._claim, "adding without a claim"
        self.phase = ClaimPhase.ADDING
        if self._claim.epoch == self._promotion_epoch:
            self._holds.add(VipHold.PROMOTION)
        # Services may take long to start, so `Escalated` lets the lease be renewed meanwhile.
        if self.policy.has_services:
            self._holds.add(VipHold.SERVICES)
            self._store_server()  # it may have been replaced while nftables was being set up
            self.out += [
                act.PermitServices(self._claim.epoch),
                act.SendToNode(Escalated(self._claim.n)),
            ]
        if not self._holds:
            self._add_vips()

    def on_vips_allowed(self, epoch: int) -> None:
        if epoch == self._promotion_epoch:
            self._promotion_epoch = 0
        self._release(VipHold.PROMOTION, epoch)

    def on_services_ready(self, epoch: int) -> None:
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
            self._enter_on()

    def on_vips_added(self, added: act.VipsAdded) -> None:
        """Handle the result of adding or refreshing the VIPs. An error releases them all."""
        if self.phase not in ACTIVE:
            return
        if not added.ok:
            self.out.append(act.RaiseAlarm("vip_failed", added.why))
            self.relinquish("vip_failed")
            return
        if self._holds:
            return  # a late reply from an earlier period of leadership
        if self.phase is ClaimPhase.ADDING:
            self._enter_on()
        elif added.put_back:
            self.out += self._reconciler.put_back(self._now, added.put_back, self.epochs.last)
        if added.put_back or added.is_moved:
            self._lose_routes()
        self.out += self._reconciler.leave_out(added.left_out)
        self.report_routes(added.route_error)

    def report_routes(self, error: str) -> None:
        self.out += self._reconciler.report_routes(error)

    def _enter_on(self) -> None:
        """Announce the VIPs that were just added, and start the escalation hook."""
        assert self._claim, "on without a claim"
        self.phase, self._is_hook_ok, self._is_hook_stale = ClaimPhase.ON, False, False
        if self._server != self.epochs.server:
            self._store_server()
        self.out += [*self._reconciler.begin(self._now), *self.epochs.confirm()]
        n, epoch = self._claim.n, self._claim.epoch
        self.out.append(act.WriteLog("escalated", f"epoch {epoch}"))
        if not self.policy.has_services:
            self.out.append(act.SendToNode(Escalated(n)))
        if not self.policy.has_escalation:
            self._report_hook_result(ok=True, detail="")
            return
        bound_ns = self.policy.escalation_timeout_ns
        self._hook_by = Due(self._now, bound_ns)
        self.out.append(act.StartHook(act.HookKind.ESCALATION, epoch, bound_ns, "elected"))

    def on_vip_claimed(self, detail: str) -> None:
        if self.phase is ClaimPhase.ON:
            self.out += self._reconciler.on_claimed(self._now, detail, self.epochs.last)

    def on_hook_exited(self, kind: act.HookKind, *, ok: bool, detail: str) -> None:
        match kind:
            case act.HookKind.ESCALATION:
                if self._hook_by:
                    self._hook_by = None
                    self._report_hook_result(ok=ok, detail=detail)
            case act.HookKind.DE_ESCALATION:
                if self._teardown:
                    self.out += self._teardown.on_hook_exited(ok=ok, detail=detail)

    def _report_hook_result(self, *, ok: bool, detail: str) -> None:
        assert self._claim, "a hook without a claim"
        self._is_hook_ok = ok
        self.out.append(act.SendToNode(HookEnded(self._claim.n, ok, detail)))
        self._repeat_hook()

    def _lose_routes(self) -> None:
        """Rerun the escalation hook, because the routes that it created are gone."""
        self._is_hook_stale = self.policy.has_escalation
        self._repeat_hook()

    def _repeat_hook(self) -> None:
        """Rerun the escalation hook if it succeeded but the routes that it added may be gone."""
        if self._is_hook_stale and self._is_hook_ok:
            self._is_hook_stale = False
            bound_ns = self.policy.escalation_timeout_ns
            self.out.append(act.RepeatHook(self.epochs.last, bound_ns, "vip_put_back"))

    def on_hook_repeated(self, *, ok: bool, detail: str) -> None:
        if self.phase is not ClaimPhase.ON:
            return
        over = act.SendToNode(Warned("hook_not_repeated", ""))
        self.out.append(over if ok else act.RaiseAlarm("hook_not_repeated", detail))

    # --- teardown

    def relinquish(self, why: str, *, is_asked: bool = False) -> None:
        """Begin to release VIPs and resources, or cancel acquiring them if nothing is active yet.

        `is_asked` means that the node process requested it, so the reply carries no reason.
        """
        if self.phase in WAITING:
            self._refuse(why)
        elif self.phase in ACTIVE:
            assert self._claim, "on without a claim"
            self.epochs.server = self._server or self.epochs.server
            self._begin_teardown(
                s=self._claim.s,
                hard_ns=self._claim.hard_ns,
                why=why,
                is_escalation_running=self._hook_by is not None or self._is_hook_killed,
            )
            if self._teardown and not is_asked:
                is_by_time = why in BY_TIME
                self._teardown.why_for_node = (
                    self.lateness.explain(why, self._now) if is_by_time else why
                )

    def clean_leftovers(self) -> None:
        """Tear down what a previous guardian left, and run its pending de-escalation hook."""
        self.epochs.has_services |= self.policy.has_services
        policy = self.policy
        self._begin_teardown(
            s=self._now,
            hard_ns=policy.deesc_ns + policy.drop_ns + policy.slack_ns,
            why=AT_START,
            is_escalation_running=policy.has_hooks,
        )

    def _begin_teardown(
        self, *, s: Instant, hard_ns: int, why: str, is_escalation_running: bool
    ) -> None:
        self.gating.forget()
        self.out += self._reconciler.stop()
        self.gating.close()
        self._claim = self._hook_by = None
        self._holds.clear()
        self.phase = ClaimPhase.GOING_OFF
        self._teardown = Teardown(
            self.policy,
            self._now,
            s=s,
            hard_ns=hard_ns,
            epoch=self.epochs.for_hooks,
            why=why,
            is_hook_owed=self.epochs.is_dirty and self.policy.has_de_escalation,
            is_escalation_running=is_escalation_running,
            ticket=self._kill_ticket + 1,
        )
        delay = self.lateness.log_fields(self._now) if why in BY_TIME else {}
        self.out.append(act.WriteLog("going_off", why, tuple(delay.items())))
        self.out += self._teardown.begin(self.epochs.server, has_services=self.epochs.has_services)

    def on_vips_removed(self, *, ok: bool, why: str) -> None:
        if self._teardown:
            self._teardown.on_vips_removed(ok=ok, why=why)

    def on_hooks_killed(self, ticket: int) -> None:
        self._is_hook_killed = False
        if self._teardown:
            self.out += self._teardown.on_hooks_killed(ticket, self._now)

    def _poll_teardown(self, teardown: Teardown) -> None:
        self.out += teardown.poll(self._now)
        if teardown.is_done:
            self._confirm_off(teardown)
        elif teardown.has_failed(self._now):
            teardown.has_reported_failure = True
            self.phase = ClaimPhase.OFF_FAILED
            self.out.append(act.SendToNode(OffFailed(self.n, teardown.remaining)))
            self.out.append(act.RaiseAlarm("off_failed", teardown.remaining))
            self._fence(teardown)

    def _confirm_off(self, teardown: Teardown) -> None:
        """Finish a teardown: disarm the safeguards, and report to the node process."""
        self.phase, self._teardown, self._kill_ticket = ClaimPhase.OFF, None, teardown.ticket
        if teardown.hook_error:
            # Local teardown is complete, but the hook may have failed to stop something on another
            # host. So neither the node process nor the guardian may give up the lease (RELEASE)
            # before the voters' promises have expired.
            self._no_release_before = teardown.hard
            self._fence(teardown)
            self.out.append(act.RaiseAlarm("de_escalation_failed", teardown.hook_error))
            if not teardown.has_reported_failure:
                self.out.append(act.SendToNode(OffFailed(self.n, teardown.hook_error)))
        else:
            self.epochs.is_dirty = False
        self.epochs.server, self.epochs.has_services = "", False
        self.out += self.backstops.disarm(is_hook_failed=bool(teardown.hook_error))
        self.out += [
            act.WriteLog("off", teardown.why),
            act.SendToNode(Off(self.n, teardown.why_for_node)),
        ]
        self.out += self.epochs.save()

    def _fence(self, teardown: Teardown) -> None:
        # Never at start-up: a machine that cannot clean up would reboot forever.
        if not teardown.is_leftover:
            self.out += self.backstops.fence()
