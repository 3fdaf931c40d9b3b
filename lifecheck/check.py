"""One check: the verdict of its probes, and the effect on the node while it is DOWN. Pure.

A check is DOWN as soon as one probe is DOWN, and UP when all probes are UP. A check with
when=escalated counts only on the node that leads, under the epoch for which it was armed: on a
standby its service is not expected to run. `reason` is the text that was seen when the verdict
changed. It stays the same until the next change, so it answers "why did the VIP move?".
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from lifecheck.detector import CheckVerdict, Detector, Thresholds
from lifecheck.restarts import CheckRestarts
from lifecheck.settings import FOR, SettingError, apply, read, shortened
from watchdog.plan.model import CheckPlan, ProbePlan

REASON_MAX: Final = 200


class CheckImpact(NamedTuple):
    """What the state of one check means for the node."""

    is_dead: bool = False
    is_unknown: bool = False
    elsewhere: str | None = None
    """For on_fail = "elsewhere": "" if the service is here, a reason if not, None if unknown."""
    is_veto: bool = False
    handicap: int = 0
    epoch: int = 0


def patience_of(plan: ProbePlan) -> Thresholds:
    """Return the part of the plan that a detector needs."""
    return Thresholds(plan.fails, plan.rises, plan.window_ms, plan.start_delay_ms)


def question_of(plan: ProbePlan) -> tuple[str, Mapping[str, object]]:
    """Return what a probe asks, without how often and how patiently."""
    return plan.kind, plan.options


class CheckOverrides:
    """The changes that `check set` has made to a check."""

    def __init__(self) -> None:
        self.settings: dict[str, str] = {}
        """The settings as typed; a later value replaces an earlier one of the same key."""
        self.probes: list[ProbePlan] = []
        """The probes with these settings. They keep their full timeouts for a later `every`."""
        self.is_muted = False
        """True after on_fail=report: a failure has no effect on the node."""
        self.until_ms: int | None = None
        """When all changes end by themselves; None if they do not."""

    def __str__(self) -> str:
        """For example `fails=100 every=1s`; "" if nothing was changed."""
        settings = self.settings | shortened(self.probes)
        return " ".join(f"{key}={value}" for key, value in settings.items())

    def left_ms(self, now_ms: int) -> int | None:
        """Return the time until the changes end; None if they last until `check reset`."""
        return None if self.until_ms is None else max(0, self.until_ms - now_ms)


class CheckState:
    """The state of one configured check."""

    def __init__(self, plan: CheckPlan, now_ms: int) -> None:
        self.plan = plan
        self.probes = list(plan.probes)
        """The probes as configured, with the changes of `check set`."""
        self.detectors = [Detector(patience_of(probe), now_ms) for probe in plan.probes]
        self.restarts = CheckRestarts(plan.on_fail.restarts, plan.on_fail.within_ms)
        self.by_hand = CheckOverrides()
        self.epoch = 0
        self.fail_count = 0
        self.since_ms = now_ms
        self.reason = ""
        self.verdict = CheckVerdict.UNKNOWN
        self.verdict = self._judge()

    @property
    def is_armed(self) -> bool:
        """True if the check counts on this node now."""
        return self.plan.when == "always" or self.epoch > 0

    @property
    def is_counting(self) -> bool:
        """True if outcomes count: the check is armed, and no restart is running."""
        return self.is_armed and self.restarts.ticket is None

    def arm(self, now_ms: int, epoch: int) -> bool:
        """Count under `epoch` from now on; epoch 0 disarms. False if nothing changed.

        The result of a restart that is still running will be ignored.
        """
        if self.plan.when == "always" or self.epoch == epoch:
            return False
        self.epoch = epoch
        self.restarts.ticket = None
        self.restarts.service_is_up()
        self._start_over(now_ms)
        return True

    def record(self, now_ms: int, index: int, *, ok: bool, detail: str) -> bool:
        """Record an outcome of probe `index`. True if the verdict of the check changed."""
        if not self.is_counting:
            return False
        self.detectors[index].record(now_ms, ok=ok, detail=detail)
        return self._settle(now_ms)

    def restart_is_due(self, now_ms: int) -> bool:
        """True if the service must be restarted now. This call may use up the limit of restarts."""
        wants = self.plan.on_fail.kind == "restart" and not self.by_hand.is_muted
        is_down = self.is_counting and self.verdict is CheckVerdict.DOWN
        return wants and is_down and self.restarts.is_due(now_ms)

    def restart_ended(self, now_ms: int, ticket: int, *, ok: bool, detail: str) -> bool:
        """Record the end of a restart, and start the check anew.

        False if `ticket` is not the restart that runs now.
        """
        if not self.restarts.ended(ticket, ok=ok, detail=detail):
            return False
        self._start_over(now_ms)
        return True

    def set(self, now_ms: int, settings: Mapping[str, str]) -> None:
        """Apply the settings of `check set`. Raises SettingError, and then nothing is changed.

        Without a new `for`, the end that an earlier `for` has set stays.
        """
        by_hand = self.by_hand
        wanted = read(by_hand.probes or self.probes, settings)
        lasting = {key: value for key, value in settings.items() if key != FOR}
        if not lasting and not by_hand.settings:
            raise SettingError("for: nothing is changed that could end; write fails=100 for=10m")
        by_hand.settings |= lasting
        by_hand.is_muted |= wanted.is_muted
        if wanted.for_ms is not None:
            by_hand.until_ms = now_ms + wanted.for_ms
        probes = by_hand.probes = wanted.probes
        if timeouts := shortened(probes):
            probes = apply(probes, timeouts)
        if probes != self.probes:
            self.change(probes)

    def restore(self) -> None:
        """Undo all changes of `check set`; counters stay."""
        self.by_hand = CheckOverrides()
        self.change(list(self.plan.probes))

    def change(self, probes: list[ProbePlan]) -> None:
        """Replace the settings of the probes; verdicts stay."""
        self.probes = probes
        for detector, probe in zip(self.detectors, probes, strict=True):
            detector.change(patience_of(probe))

    def take_plan(self, now_ms: int, plan: CheckPlan, epoch: int) -> None:
        """Go on with the plan of a reload, which ends the changes of `check set`.

        A probe that asks the same as before keeps its detector, with verdict and counts. New probes
        that replace one that is DOWN are DOWN until their first success. `epoch`: as for `arm`.
        """
        was_armed = self.is_armed
        left = dict(zip(self.detectors, map(question_of, self.probes), strict=True))
        self.detectors, new = [], []
        for probe in plan.probes:
            detector = next((d for d, asks in left.items() if asks == question_of(probe)), None)
            if detector is None:
                detector = Detector(patience_of(probe), now_ms)
                new.append(detector)
            left.pop(detector, None)
            detector.patience = patience_of(probe)
            self.detectors.append(detector)
        if any(detector.verdict is CheckVerdict.DOWN for detector in left):
            for detector in new:
                detector.stay_down(self.reason)
        self.plan, self.probes, self.by_hand = plan, list(plan.probes), CheckOverrides()
        self.restarts.change(plan.on_fail.restarts, plan.on_fail.within_ms)
        self.epoch = 0 if plan.when == "always" else epoch
        if self.is_armed != was_armed:
            self._start_over(now_ms)
        self._settle(now_ms)

    def reset(self) -> None:
        """Undo all changes and clear the counters.

        The next outcome of each probe sets its verdict.
        """
        self.fail_count = 0
        self.restarts.forget()
        self.restore()
        for detector in self.detectors:
            detector.reset()

    def impact(self) -> CheckImpact:
        """Return what the check means for the node now."""
        kind = self.plan.on_fail.kind
        if not self.is_armed or self.by_hand.is_muted:
            return CheckImpact()
        decides = kind in {"release", "restart"}
        if self.verdict is not CheckVerdict.DOWN:
            is_here = kind == "elsewhere" and self.verdict is CheckVerdict.UP
            is_unknown = decides and self.verdict is CheckVerdict.UNKNOWN
            return CheckImpact(is_unknown=is_unknown, elsewhere="" if is_here else None)
        match kind:
            case "elsewhere":
                return CheckImpact(elsewhere=self.text())
            case "release":
                return CheckImpact(is_dead=True, epoch=self.epoch)
            case "restart":
                is_dead = self.restarts.has_given_up
                return CheckImpact(is_dead=is_dead, is_unknown=not is_dead, epoch=self.epoch)
            case "veto":
                return CheckImpact(is_veto=True)
            case "priority":
                return CheckImpact(handicap=self.plan.on_fail.by)
            case "report":
                return CheckImpact()

    def pending(self, now_ms: int) -> str:
        """Return what does not count yet, for example `failing, 4 of 100: no process ...`."""
        if not self.is_counting:
            return ""
        for detector in self.detectors:
            if found := detector.pending(now_ms):
                return f"{found}: {detector.detail}"[:REASON_MAX]
        return ""

    @property
    def is_overdue(self) -> bool:
        """True if only `check set` keeps the check from being DOWN."""
        pairs = zip(self.detectors, self.plan.probes, strict=True)
        return self.is_counting and any(found.has_failed(probe.fails) for found, probe in pairs)

    def seen(self) -> str:
        """Return the latest outcome that agrees with the verdict, for `status`."""
        if self.verdict is CheckVerdict.UP:
            return self._seen(CheckVerdict.UP)
        failing = (d for d in self.detectors if d.verdict is CheckVerdict.DOWN and d.is_settled)
        reason = next((detector.detail for detector in failing), self.reason)
        return f"{reason}{self._restart_text()}"[:REASON_MAX]

    def text(self) -> str:
        """For example `postgres: no process matches ...`, with the state of its restarts."""
        return f"{self.plan.name}: {self.reason}{self._restart_text()}"[:REASON_MAX]

    def _restart_text(self) -> str:
        if self.plan.on_fail.kind != "restart" or self.verdict is not CheckVerdict.DOWN:
            return ""
        restarts = self.restarts
        if restarts.ticket is not None:
            return f" (restart {restarts.count} of {restarts.budget.limit} is running)"
        if restarts.has_given_up:
            note = f", {restarts.note}" if restarts.note else ""
            return f" (after {restarts.count} restarts{note})"
        return ""

    def _settle(self, now_ms: int) -> bool:
        verdict = self._judge()
        if verdict is self.verdict:
            return False
        self.verdict, self.since_ms = verdict, now_ms
        self.reason = self._seen(verdict)
        if verdict is CheckVerdict.DOWN:
            self.fail_count += 1
        if verdict is CheckVerdict.UP:
            self.restarts.service_is_up()
        return True

    def _start_over(self, now_ms: int) -> None:
        for detector in self.detectors:
            detector.start_over(now_ms)
        self._settle(now_ms)

    def _judge(self) -> CheckVerdict:
        if not self.is_armed:
            return CheckVerdict.DISARMED
        found = {detector.verdict for detector in self.detectors}
        for verdict in (CheckVerdict.DOWN, CheckVerdict.UNKNOWN):
            if verdict in found:
                return verdict
        return CheckVerdict.UP

    def _seen(self, verdict: CheckVerdict) -> str:
        wanted = verdict if verdict is not CheckVerdict.DISARMED else None
        return next((d.detail for d in self.detectors if d.verdict is wanted), "")


def continued(
    checks: Sequence[CheckState], plans: Sequence[CheckPlan], now_ms: int, epoch: int
) -> list[CheckState]:
    """Return the checks for the plans of a reload. One that was only renamed goes on, too."""
    names = {plan.name for plan in plans}
    by_name = {check.plan.name: check for check in checks}
    dropped = [check for check in checks if check.plan.name not in names]
    found = []
    for plan in plans:
        asks = list(map(question_of, plan.probes))
        alike = (old for old in dropped if list(map(question_of, old.probes)) == asks)
        check = by_name.get(plan.name) or next(alike, None) or CheckState(plan, now_ms)
        if check in dropped:
            dropped.remove(check)
        check.take_plan(now_ms, plan, epoch)
        found.append(check)
    return found
