"""Runs the hooks, and "guests": other programs that are killed when the VIPs are released.

The lease state machine decides when a hook is started and killed. A hook has finished when its main
process exits. Processes that it leaves behind stay in its group and keep its output pipe, except
those of the state_change hook, which are killed. No guest runs concurrently with the de-escalation
hook. docs/hooks.md describes the guarantees.
"""

import contextlib
import os
import resource
import signal
from collections import deque
from collections.abc import Callable
from typing import Final

from watchdog.child.packets import Notify
from watchdog.guardian.hooks.hook_group import HookGroup
from watchdog.guardian.hooks.hook_start import HookData, HookOutput, HookStarter
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop, WakeupTimer
from watchdog.guardian.programs.reaper import Reaper
from watchdog.guardian.rules.actions import HookExited, HookKind, HooksKilled, Input, StartHook
from watchdog.guardian.rules.due import Due
from watchdog.guardian.rules.policy import policy_of
from watchdog.plan.model import Plan
from watchdog.timing import clock
from watchdog.timing.instant import MS

NOTIFIES_MAX: Final = 16
NOTIFY_CPU_S: Final = 10
SCAN_GAP_NS: Final = 5 * MS
"""Minimum interval between scans of all processes when there is no cgroup."""
CLOSING_POLLS_MAX: Final = 200
CLOSING_PAUSE_S: Final = 0.005


class HookRunner:
    """Starts and kills hooks. `is_spared(pid)` identifies children that are not hooks."""

    def __init__(
        self,
        plan: Plan,
        loop: EventLoop,
        reaper: Reaper,
        log: GuardianLog,
        feed: Callable[[Input], None],
        starter: HookStarter,
        is_spared: Callable[[int], bool],
        tag: str,
    ) -> None:
        self._plan = plan
        self._loop = loop
        self._reaper = reaper
        self._log = log
        self._feed = feed
        self._starter = starter
        self._is_spared = is_spared
        self._running: dict[HookKind, int] = {}
        self._began_ms: dict[HookKind, int] = {}
        self._guests: set[int] = set()
        self._waiting_action: StartHook | None = None
        self._kill_ticket: int | None = None
        self._scan_ns = 0
        self._is_scan_due = False
        self._notify_pid = 0
        self._notify_output: HookOutput | None = None
        self._notify_due: Due | None = None
        self._notify_wakeups = WakeupTimer(loop, self._notify_dues, self._time_out)
        self._notifies: deque[tuple[str, Notify]] = deque(maxlen=NOTIFIES_MAX)
        self._group = HookGroup(
            f"quorumdog-hooks-{tag}", self._is_no_hook, is_used=policy_of(plan).has_hooks
        )
        self._group.watch(loop.watch, self.poll)
        self._notify_group = HookGroup(
            f"quorumdog-notify-{tag}", self._is_no_hook, is_used=bool(plan.hooks.state_change)
        )

    @property
    def has_cgroup(self) -> bool:
        return bool(self._group.path)

    def follow(self, plan: Plan) -> None:
        self._plan = plan
        if policy_of(plan).has_hooks:
            self._group.use()
            self._group.watch(self._loop.watch, self.poll)
        if plan.hooks.state_change:
            self._notify_group.use()
        else:
            self._notifies.clear()

    def problem(self) -> str:
        """Return why the escalation or de-escalation hook cannot be started, or ""."""
        plan = self._plan.hooks
        for argv in (plan.escalation, plan.de_escalation):
            text = self._starter.problem(argv) if argv else ""
            if text:
                return text
        return ""

    def start(self, action: StartHook) -> None:
        """Start a hook. Its exit, or its failure to start, is reported as HookExited."""
        if self._guests and action.kind is HookKind.DE_ESCALATION:
            self._waiting_action = action
            for pid in self._guests:
                kill_session(pid)
            return
        plan = self._plan.hooks
        is_up = action.kind is HookKind.ESCALATION
        argv = plan.escalation if is_up else plan.de_escalation
        hook_data = HookData(action.kind.value, action.epoch, action.bound_ns // MS, action.reason)
        try:
            pid = self._starter.start(argv, hook_data, self._group)
        except OSError as error:
            self._feed(HookExited(action.kind, ok=False, detail=str(error)))
            return
        self._running[action.kind] = pid
        self._began_ms[action.kind] = clock.now_ms()
        self._reaper.expect(pid, lambda code: self._on_exited(action.kind, code))

    def kill(self, ticket: int) -> None:
        """SIGKILL all hook processes. Their exit is reported with the request ID `ticket`."""
        self._kill_ticket, self._waiting_action = ticket, None
        # The main process may not have joined the cgroup yet. Its pid is still valid, because the
        # child has not been reaped.
        for pid in (*self._running.values(), *self._guests):
            os.kill(pid, signal.SIGKILL)
        if self._group.path or self._running or self._guests:
            self._group.kill()
        self.poll()

    def warn(self) -> None:
        plan = self._plan.hooks
        for argv in (plan.escalation, plan.de_escalation, plan.state_change):
            text = self._starter.problem(argv) if argv else ""
            if text:
                self._log.warning("hook_unusable", why=text)

    def clean(self) -> None:
        """SIGKILL the hook processes left by a previous guardian. Call before starting a hook."""
        self._group.kill()
        self._kill_notify()

    def poll(self) -> None:
        """Report HooksKilled once all killed hooks are gone. Call on SIGCHLD and cgroup events."""
        if self._kill_ticket is None or self._running or self._guests:
            return
        if self._group.is_empty if self._group.path else self._is_rest_killed():
            ticket, self._kill_ticket = self._kill_ticket, None
            self._feed(HooksKilled(ticket))

    def _is_rest_killed(self) -> bool:
        """Scan /proc, at a limited rate, and kill hook orphans. Return True if there were none."""
        now_ns = clock.boot_ns()
        if now_ns >= self._scan_ns:
            self._scan_ns = now_ns + SCAN_GAP_NS
            return self._group.kill_the_rest()
        if not self._is_scan_due:
            self._is_scan_due = True
            self._loop.call_in(self._scan_ns - now_ns, self._scan_again)
        return False

    def _scan_again(self) -> None:
        self._is_scan_due = False
        self.poll()

    def run_guest(
        self, argv: tuple[str, ...], hook_data: HookData, ended: Callable[[int], None]
    ) -> int:
        """Start a program that is killed with the hooks, and return its pid. Raises OSError."""
        pid = self._starter.start(argv, hook_data, self._group)
        self._guests.add(pid)
        self._reaper.expect(pid, lambda code: self._on_guest_exited(pid, code, ended))
        return pid

    def notify(self, packet: Notify, event: str) -> None:
        """Queue a run of the state_change hook. A full queue drops its oldest entry."""
        if not self._plan.hooks.state_change:
            return
        if len(self._notifies) == NOTIFIES_MAX:
            self._log.warning("state_change_skipped", event_left_out=self._notifies[0][0])
        self._notifies.append((event, packet))
        self._next_notify()

    def close(self) -> None:
        """Kill the remaining hooks and remove the cgroups. The node process must have exited."""
        self._notifies.clear()
        self._kill_notify()
        if not self._notify_group.path:
            # So that a running state_change hook is killed too.
            self._notify_pid, self._notify_due = 0, None
            self._kill_descendants()
        self._group.remove()
        self._notify_group.remove()

    def _is_no_hook(self, pid: int) -> bool:
        return pid == self._notify_pid or self._is_spared(pid)

    def _on_guest_exited(self, pid: int, code: int, ended: Callable[[int], None]) -> None:
        self._guests.discard(pid)
        ended(code)
        action = self._waiting_action
        if action and not self._guests:
            self._waiting_action = None
            self.start(action)
        self.poll()

    def _kill_notify(self) -> None:
        # Without a cgroup, the state_change hook's orphans look like those of any other hook, and
        # the next teardown kills them.
        if self._notify_group.path:
            self._notify_group.kill()

    def _kill_descendants(self) -> None:
        """Without a cgroup, kill the guardian's descendants and any orphans that this creates."""
        for _ in range(CLOSING_POLLS_MAX):
            if self._notify_group.kill_the_rest():
                return
            clock.pause(CLOSING_PAUSE_S)
            self._reaper.reap()

    def _on_exited(self, kind: HookKind, code: int) -> None:
        del self._running[kind]
        lasted_ms = clock.now_ms() - self._began_ms.pop(kind)
        self._log.info("hook_exited", hook=kind.value, why=explain(code), ms=lasted_ms)
        self._feed(HookExited(kind, ok=code == 0, detail=explain(code)))
        self.poll()

    def _next_notify(self) -> None:
        if self._notify_pid or not self._notifies:
            return
        event, packet = self._notifies.popleft()
        old, new, old_coordinator, new_coordinator, epoch, reason = packet
        bound_ns = self._plan.timing.escalation_timeout_ns
        hook_data = HookData(
            event, epoch, bound_ns // MS, reason, old, new, old_coordinator, new_coordinator
        )
        try:
            started = self._starter.begin(
                self._plan.hooks.state_change, hook_data, self._notify_group
            )
        except OSError as error:
            self._log.warning("hook_failed", hook="state_change", why=str(error))
            self._next_notify()
            return
        with contextlib.suppress(OSError):  # the process has already exited
            resource.prlimit(started.pid, resource.RLIMIT_CPU, (NOTIFY_CPU_S, NOTIFY_CPU_S))
        self._notify_pid, self._notify_output = started
        self._notify_due = Due(clock.now(), bound_ns)
        self._reaper.expect(started.pid, self._on_notified)
        self._notify_wakeups.arm()

    def _notify_dues(self) -> list[Due]:
        return [self._notify_due] if self._notify_due else []

    def _time_out(self) -> None:
        if self._notify_pid and self._notify_due and self._notify_due.is_past(clock.now()):
            self._notify_due = None
            self._kill_notify()
            os.kill(self._notify_pid, signal.SIGKILL)

    def _on_notified(self, code: int) -> None:
        self._kill_notify()
        if self._notify_output:  # do not wait for EOF: another process may hold the pipe
            self._notify_output.finish()
        self._notify_pid, self._notify_output, self._notify_due = 0, None, None
        if code:
            self._log.warning("hook_failed", hook="state_change", why=explain(code))
        self._next_notify()


def kill_session(pid: int) -> None:
    """SIGKILL child `pid`, which must not have been reaped, and the process group that it leads."""
    # It has not called setsid yet, so it has no children.
    with contextlib.suppress(ProcessLookupError):
        os.killpg(pid, signal.SIGKILL)
    os.kill(pid, signal.SIGKILL)


def explain(code: int) -> str:
    if code >= 0:
        return f"exit code {code}"
    try:
        return f"killed by {signal.Signals(-code).name}"
    except ValueError:
        return f"killed by signal {-code}"
