"""The sequence by which a running guardian switches to reloaded VIPs or hooks.

First the safeguards (backup process, nftables filter) are extended to both old and new VIPs. Then
the addresses are switched in one action, never while they are being acquired or released. Only then
do the safeguards drop the removed VIPs. A refused change also runs that last step, so it leaves
nothing behind. Lease handling never waits for any of this (docs/internals/election.md, G13).
"""

from dataclasses import replace
from enum import Enum
from typing import Final, assert_never

from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.claim import ClaimPhase, ClaimState
from watchdog.guardian.rules.due import Due
from watchdog.timing.instant import SECOND, Instant

LIMIT_NS: Final = 10 * SECOND
"""Timeout after which a reload is answered, even if the disk or the kernel still hangs."""


class PlanTransitionStep(Enum):
    """The steps of reloading VIPs and hooks. Each value tells the operator what is awaited."""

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
        self._answer_by: Due | None = Due(now, LIMIT_NS)
        self._refusal = ""
        self._has_gate = False
        self._is_armed = False
        """True once the lease was renewed in the changed nftables tables; new ones block first."""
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
                waited = f"waited {LIMIT_NS // SECOND} s for {self._step.value}"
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
        """True if the VIPs wait for the service runner, and the reload does not change them.

        That wait is unbounded, and may end only when the reload has corrected the fence agent.
        """
        asked = self._asked
        return self._claims.is_waiting_for_services and not (asked.added or asked.removed)

    def _proceed(self) -> None:
        claims, new = self._claims, self._asked.policy
        # Widen the policy before the switch, because teardown may begin in the very next step. This
        # is never undone: the nftables VIP filter remains, and so may the processes of a removed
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
