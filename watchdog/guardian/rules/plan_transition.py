"""The order in which a running guardian takes a plan with other VIPs or hooks.

First all backstops cover the old and the new VIPs. Then the addresses are switched in one action,
while this node is on or off, never on its way between the two. Only after that the backstops
release what is gone. A refusal takes the last step too, so it leaves nothing behind. The lease
never waits for any of this (docs/election.md, G13). Pure; part of `deadline`.
"""

from dataclasses import replace
from enum import Enum
from typing import Final, assert_never

from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.claim import ClaimPhase, ClaimState
from watchdog.guardian.rules.due import Due
from watchdog.timing.instant import SECOND, Instant

LIMIT_NS: Final = 10 * SECOND
"""After this time a change is answered, even if a disk or the kernel still hangs."""


class PlanTransitionStep(Enum):
    """What a change waits for, in words for the operator."""

    COVERING = "the data directory, the user database or nf_tables"
    WAITING = "this node to finish taking or giving up the VIPs"
    PROBING = "the probe of the added VIPs"
    ARMING = "the next lease of the kernel gate"
    SWITCHING = "the interfaces"
    UNCOVERING = "the data directory or nf_tables"
    DONE = "nothing"


class PlanTransition:
    """One change. Its actions go to the `out` of `holding`."""

    def __init__(self, asked: act.PlanChangeRequested, holding: ClaimState, now: Instant) -> None:
        self._asked = asked
        self._holding = holding
        self._out = holding.out
        self._step = PlanTransitionStep.COVERING
        self._answer_by: Due | None = Due(now, LIMIT_NS)
        self._refusal = ""
        self._has_gate = False
        self._is_armed = False
        """The gate has got a lease since it was changed. A new table has none before that."""
        self._must_probe = bool(asked.added) and not asked.takeover
        self._out.append(act.ProtectVips())

    @property
    def is_done(self) -> bool:
        """True when the next change may begin."""
        return self._step is PlanTransitionStep.DONE

    @property
    def dues(self) -> list[Due]:
        """When `look` has something to do."""
        return [self._answer_by] if self._answer_by else []

    def take(self, event: act.ChangeAnswer) -> None:
        """Process the answer to the last action."""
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
        """All tables of the gate have a lease."""
        self._is_armed = True

    def look(self, now: Instant, *, is_stopping: bool) -> None:
        """Take the next step, if it is possible now."""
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
        elif self._holding.phase in (ClaimPhase.OFF, ClaimPhase.ON):
            self._go_on()
        else:
            self._step = PlanTransitionStep.WAITING

    def _go_on(self) -> None:
        holding, new = self._holding, self._asked.policy
        # Before the switch: the very next step may have to go off. It is never taken back, because
        # the gate stays, and so may processes of a hook that was removed.
        wider = replace(
            holding.policy,
            has_vips=holding.policy.has_vips or new.has_vips,
            had_hooks=holding.policy.has_hooks or new.has_hooks,
            has_gate=self._has_gate,
        )
        holding.follow(wider)
        is_adding = holding.phase is ClaimPhase.ON and bool(self._asked.added)
        if is_adding and self._must_probe:
            self._must_probe = False
            self._begin(PlanTransitionStep.PROBING, act.ProbeAddedVips())
        elif is_adding and self._has_gate and not self._is_armed:
            self._step = PlanTransitionStep.ARMING
        else:
            self._begin(PlanTransitionStep.SWITCHING, act.SwitchVips(holding.lifetime_s))

    def _on_switched(self, switched: act.VipsSwitched) -> None:
        self._refusal = switched.why
        if switched.is_stuck:  # the guardian ends; until then the backstops cover all VIPs
            self._step = PlanTransitionStep.UNCOVERING
            self._answer()
            return
        if not switched.why:
            self._take_plan()
        self._begin(PlanTransitionStep.UNCOVERING, act.UnprotectVips())

    def _take_plan(self) -> None:
        holding, new = self._holding, self._asked.policy
        policy = replace(
            holding.policy,
            has_escalation=new.has_escalation,
            has_escalated_restarts=new.has_escalated_restarts,
            escalation_timeout_ns=new.escalation_timeout_ns,
            is_hook_first=new.is_hook_first,
        )
        holding.follow(policy)
        self._out.append(act.ApplyPlan())
        parts = (("added", self._asked.added), ("removed", self._asked.removed))
        text = "; ".join(f"{word} {which}" for word, which in parts if which)
        if text:
            self._out.append(act.WriteLog("vips_changed", text))
            holding.on_vips_changed(text, is_any_added=bool(self._asked.added))

    def _begin(self, step: PlanTransitionStep, action: act.Action) -> None:
        self._step = step
        self._out.append(action)

    def _answer(self) -> None:
        if self._answer_by:
            self._answer_by = None
            self._out.append(act.ReplyToPlanChange(self._refusal))
