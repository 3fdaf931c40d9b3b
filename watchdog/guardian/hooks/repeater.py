"""Reruns the escalation hook after a VIP was restored, so that it can recreate its routes.

The VIPs are kept whatever the result; a failure only raises an alarm. Processes left by the first
run are spared. The rerun is in the hooks' group, so it is killed before the de-escalation hook
starts. Requests during a run are coalesced into one more run (docs/hooks.md).
"""

from collections.abc import Callable

from watchdog.guardian.hooks.hook_start import HookData
from watchdog.guardian.hooks.runner import HookRunner, explain, kill_session
from watchdog.guardian.loop import EventLoop, WakeupTimer
from watchdog.guardian.rules.actions import HookKind, HookRepeated, Input, RepeatHook
from watchdog.guardian.rules.due import Due
from watchdog.timing import clock
from watchdog.timing.instant import MS


class HookRepeater:
    """Reruns the escalation hook, one run at a time, while this node holds the VIPs."""

    def __init__(
        self,
        argv: tuple[str, ...],
        loop: EventLoop,
        hooks: HookRunner,
        feed: Callable[[Input], None],
    ) -> None:
        self.is_settled: Callable[[], bool] = bool
        self._argv = argv
        self._hooks = hooks
        self._feed = feed
        self._pid = 0
        self._kill_at: Due | None = None
        self._next: RepeatHook | None = None
        self._wakeups = WakeupTimer(
            loop, lambda: [self._kill_at] if self._kill_at else [], self._poll_now
        )

    def follow(self, argv: tuple[str, ...]) -> None:
        self._argv = argv
        if not argv:
            self._next = None

    def run(self, action: RepeatHook) -> None:
        """Rerun the hook now, or after the current run. The result is reported as HookRepeated."""
        if self._pid:
            self._next = action
            return
        bound_ns = action.bound_ns
        hook_data = HookData(HookKind.ESCALATION.value, action.epoch, bound_ns // MS, action.reason)
        try:
            self._pid = self._hooks.run_guest(self._argv, hook_data, self._on_exited)
        except OSError as error:
            self._feed(HookRepeated(ok=False, detail=str(error)))
            return
        self._kill_at = Due(clock.now(), bound_ns)
        self._wakeups.arm()

    def _poll_now(self) -> None:
        if self._pid and self._kill_at and self._kill_at.is_past(clock.now()):
            self._kill_at = None
            kill_session(self._pid)

    def _on_exited(self, code: int) -> None:
        is_late = self._kill_at is None
        self._pid, self._kill_at = 0, None
        detail = "timed out and was killed" if is_late else explain(code)
        self._feed(HookRepeated(ok=code == 0, detail=detail))
        action, self._next = self._next, None
        if action and self.is_settled():
            self.run(action)
