"""Handles packets from the privileged (guardian) process, which adds and removes the VIPs.

Every packet shows that the guardian is running. If a reply is overdue, it is presumed frozen: this
node steps down and lets its lease expire (docs/internals/election.md, "The candidate and the
leader").
"""

from typing import Final, assert_never

from watchdog.child.packets import (
    PROVIDERS_VERIFIED,
    RESTARTING,
    STORE_EPOCH,
    VERIFY_PROVIDERS,
    CheckReady,
    Escalated,
    ExtendRefused,
    HookEnded,
    Off,
    OffFailed,
    ProbeFinished,
    ReadyChecked,
    Reannounce,
    RoundOpened,
    VipClaims,
    Warned,
    Welcome,
)
from watchdog.conditions import alarm_texts
from watchdog.conditions.alarms import AlarmName
from watchdog.core.components import NodeComponents
from watchdog.core.effects import BLOCKED, SealExitRelease
from watchdog.core.election.leadership import LeadershipPhase
from watchdog.core.events import GuardianLost
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import SECOND, Instant

SELF_CHECK: Final = 0
"""The request ID of the periodic self-check. Readiness checks for a handover start at 1."""
SELF_CHECK_GAP_NS: Final = 5 * SECOND

Answer = (
    Welcome
    | GuardianLost
    | Warned
    | RoundOpened
    | ExtendRefused
    | Escalated
    | Off
    | OffFailed
    | HookEnded
    | ProbeFinished
    | VipClaims
    | ReadyChecked
)


class GuardianHandler:
    """Applies the guardian's replies to the election, and checks that the guardian still works."""

    def __init__(self, parts: NodeComponents) -> None:
        self._parts = parts
        self._has_sealed_exit_release = False
        self._checked_ns = -SELF_CHECK_GAP_NS

    def receive(self, answer: Answer, now: Instant) -> None:
        parts = self._parts
        parts.guardian.answered()
        parts.out.clear_alarm(AlarmName.GUARDIAN_SILENT)
        match answer:
            case Welcome():
                self._guardian_ready(answer)
            case GuardianLost():
                self._guardian_lost(now)
            case Warned(name, text):
                self._warned(name.upper(), text, now)
            case RoundOpened():
                self._round_opened(answer, now)
            case ExtendRefused():
                pass
            case Escalated():
                if parts.guardian.escalated(answer.n) and parts.leadership is not None:
                    parts.leadership.escalated(now)
                    self._end_escalation_alarms()
            case Off():
                self._went_off(answer, now)
            case OffFailed():
                self._off_failed(answer, now)
            case HookEnded():
                self._hook_ended(answer, now)
            case VipClaims(rid, claims):
                parts.probe.answered_by(rid, claims)
            case ProbeFinished():
                self._probe_finished(answer, now)
            case ReadyChecked(rid=rid) if rid == SELF_CHECK:
                self._self_checked(answer)
            case ReadyChecked(rid=rid) if rid == RESTARTING:
                parts.departure.is_restart = True
            case ReadyChecked(rid=rid) if rid in (VERIFY_PROVIDERS, PROVIDERS_VERIFIED):
                parts.handover.providers_verified(now, is_ok=answer.ok or rid == VERIFY_PROVIDERS)
            case ReadyChecked(rid=rid) if rid & STORE_EPOCH:
                parts.handover.votes.guardian_replied(answer, now)
            case ReadyChecked():
                parts.handover.ready_checked(answer.rid, "" if answer.ok else answer.reason, now)
            case _:
                assert_never(answer)

    # --- standby: could this node acquire the VIPs?

    @property
    def self_check_ns(self) -> int:
        """The BOOTTIME from which the next self-check is due."""
        return self._checked_ns + SELF_CHECK_GAP_NS

    def tick(self, now: Instant) -> None:
        """On a non-leader, ask the privileged process every 5 s whether it could add the VIPs."""
        parts = self._parts
        is_due = now.boot_ns >= self.self_check_ns
        if not is_due or parts.leadership is not None or parts.roster.me.witness:
            return
        if parts.guardian.is_connected and parts.guardian.is_off:
            if parts.guardian.unanswered_ns(now) >= SELF_CHECK_GAP_NS:
                parts.out.raise_alarm(alarm_texts.GUARDIAN_SILENT.report())
            self._checked_ns = now.boot_ns
            parts.guardian.asked(now)
            parts.out.put(CheckReady(SELF_CHECK))

    def _self_checked(self, event: ReadyChecked) -> None:
        parts = self._parts
        if not parts.guardian.is_off or not (event.ok or event.reason):
            return  # the request was made before this node acquired the VIPs
        if event.reason:
            parts.eligibility.guardian_error = event.reason
            parts.out.raise_alarm(alarm_texts.NOT_READY.report(message=event.reason))
        else:
            if parts.eligibility.guardian_error:
                parts.out.clear_alarm(AlarmName.HOOK_FAILED)  # the hook has been repaired
            self._end_escalation_alarms()

    def _end_escalation_alarms(self) -> None:
        self._parts.eligibility.guardian_error = ""
        for name in (AlarmName.NOT_READY, AlarmName.LEDGER_FAILED, AlarmName.VIP_FAILED):
            self._parts.out.clear_alarm(name)

    def _warned(self, name: str, text: str, now: Instant) -> None:
        parts = self._parts
        if name == AlarmName.VIP_LEFT_OUT:
            parts.eligibility.guardian_error = text  # prefer a node that can hold every VIP
        if not text:
            parts.out.clear_alarm(name)
            return
        parts.out.warned(name, text, parts.probe.take_quoted_claim())
        if name == AlarmName.VIP_CLAIMED:
            parts.probe.claimed(now, leads=parts.leadership is not None)

    # --- one method per kind

    def _round_opened(self, event: RoundOpened, now: Instant) -> None:
        parts = self._parts
        if parts.leadership is not None:
            parts.leadership.round_opened(event.no, event.round, now)
        elif parts.candidacy.round_opened(event.no, event.round, now):
            parts.win(now)

    def _went_off(self, event: Off, now: Instant) -> None:
        parts, leadership = self._parts, self._parts.leadership
        # A report that predates the last request to add the VIPs proves nothing.
        if not parts.guardian.went_off(event.n):
            return
        parts.out.clear_alarm(AlarmName.OFF_FAILED)
        parts.out.clear_alarm(
            AlarmName.HOOK_NOT_REPEATED
        )  # acquiring the VIPs again reruns the hook
        if leadership is None:
            return
        if leadership.phase is LeadershipPhase.RESIGNING:
            parts.end_tenure(now)
        elif leadership.phase is LeadershipPhase.ESCALATING:
            leadership.refused(now)
        elif leadership.phase is LeadershipPhase.ESCALATED:
            parts.resign(Reason.of(ReasonCode.GUARDIAN_WENT_OFF, event.why), now)

    def _off_failed(self, event: OffFailed, now: Instant) -> None:
        parts = self._parts
        if not parts.guardian.failed_to_go_off(event.n, event.why):
            return
        parts.out.raise_alarm(alarm_texts.OFF_FAILED.report(detail=event.why))
        if parts.leadership is not None:
            parts.end_without_release(now)

    def _hook_ended(self, event: HookEnded, now: Instant) -> None:
        parts = self._parts
        if event.detail or not event.ok:
            parts.out.log("hook_ended", hook="escalation", ok=event.ok, detail=event.detail)
        if parts.leadership is None or not parts.guardian.is_latest_escalation(event.n):
            return
        if event.ok:
            parts.leadership.is_armed = True
            parts.out.clear_alarm(AlarmName.HOOK_FAILED)
        elif parts.leadership.phase is not LeadershipPhase.RESIGNING:
            parts.out.raise_alarm(alarm_texts.HOOK_FAILED.report(detail=event.detail))
            parts.eligibility.start_penalty(now)
            parts.resign(Reason.of(ReasonCode.HOOK_FAILED), now)

    def _probe_finished(self, event: ProbeFinished, now: Instant) -> None:
        parts = self._parts
        leads = parts.leadership is not None
        was_contested = bool(parts.vip_conflicts.others)
        again = parts.probe.finished(
            event.rid, answered=event.answered, detail=event.detail, leads=leads
        )
        if was_contested and not parts.vip_conflicts.others and parts.guardian.is_on:
            parts.out.put(Reannounce())  # clients may still send to the other machine
        if parts.leadership is None or not again:
            return
        if parts.probe.is_lost() and parts.leadership.phase is LeadershipPhase.ELECTED:
            parts.eligibility.start_penalty(now)
            parts.resign(Reason.of(ReasonCode.VIP_CONFLICT), now)
        else:
            parts.leadership.probe_ended(now)

    def _guardian_ready(self, event: Welcome) -> None:
        parts = self._parts
        parts.guardian.welcomed(event)
        # Epochs must only increase, even if the state file is older than the guardian's record.
        if parts.store.term < event.last_epoch and not parts.voter.is_amnesiac:
            parts.store.adopt(event.last_epoch, BLOCKED)
        if not self._has_sealed_exit_release:
            self._has_sealed_exit_release = True
            parts.out.put(SealExitRelease())

    def _guardian_lost(self, now: Instant) -> None:
        parts = self._parts
        parts.out.raise_alarm(alarm_texts.GUARDIAN_LOST.report())
        parts.candidacy.abandon(now)
        parts.resign(Reason.of(ReasonCode.GUARDIAN_LOST), now, releases=False)
        parts.guardian.lost()
        parts.exit(1, "the guardian is gone")
