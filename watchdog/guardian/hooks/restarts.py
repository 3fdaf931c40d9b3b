"""Runs the restart command of a failed check at the request of the health-check process.

The request contains only the check's name. The command, its timeout and its rate limit come from
the guardian's own configuration. With `when = "always"`, the restarted service must survive when
the hooks are killed at the end of the lease, so the command runs in a separate cgroup. With
`when = "escalated"`, the command is killed with the hooks, and runs only while this node holds the
VIPs and its escalation hook has succeeded (docs/hooks.md).
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from watchdog.child.packets import RestartEnded, RestartWanted
from watchdog.guardian.hooks.hook_group import HookGroup
from watchdog.guardian.hooks.hook_start import HookData, HookStarter
from watchdog.guardian.hooks.runner import HookRunner, explain, kill_session
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop, WakeupTimer
from watchdog.guardian.programs import processes
from watchdog.guardian.programs.reaper import Reaper
from watchdog.guardian.rules.due import Due
from watchdog.plan.model import CheckPlan, Plan
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND, Instant, RestartBudget, elapsed_hi

EVENT: Final = "restart"


class _Running(NamedTuple):
    check: CheckPlan
    ticket: int
    pid: int
    kill_at: Due


class RestartRunner:
    def __init__(
        self,
        plan: Plan,
        loop: EventLoop,
        reaper: Reaper,
        log: GuardianLog,
        hooks: HookRunner,
        starter: HookStarter,
        tag: str,
    ) -> None:
        self.is_settled: Callable[[], bool] = bool
        self.epoch: Callable[[], int] = int
        self._reaper = reaper
        self._log = log
        self._hooks = hooks
        self._starter = starter
        self._checks: dict[str, CheckPlan] = {}
        self._limits: dict[str, RestartBudget[Instant]] = {}
        """Restart limits by check, including removed checks whose actions may still be running."""
        self._running: dict[str, _Running] = {}
        self._timed_out: set[str] = set()
        self._logged_refusals: dict[str, str] = {}
        """The last refusal logged for each check, to suppress repetitions."""
        self._answer: Callable[[RestartEnded], None] | None = None
        self._is_stopping = False
        self._group_name = f"quorumdog-restart-{tag}"
        self._group = HookGroup(self._group_name, lambda _: True, is_used=False)
        self._wakeups = WakeupTimer(loop, self._dues, self._poll_now)
        self.apply_plan(plan)

    def apply_plan(self, plan: Plan) -> None:
        """Switch to reloaded restart commands. Earlier restarts still count towards limits."""
        checks = plan.node.lifecheck.checks
        self._checks = {check.name: check for check in checks if check.on_fail.kind == "restart"}
        for name, check in self._checks.items():
            budget = self._limits.setdefault(name, RestartBudget(0, 0, elapsed_hi))
            budget.limit, budget.window = check.on_fail.restarts, check.on_fail.within_ms * MS
        if not self._group.path and any(c.when == "always" for c in self._checks.values()):
            self._group = HookGroup(self._group_name, lambda _: True, is_used=True)

    def keeps(self, pid: int) -> bool:
        """True if child `pid` comes from a restart command and must survive the lease's end."""
        if any(pid == r.pid and r.check.when == "always" for r in self._running.values()):
            return True
        return processes.oom_score_of(pid) == processes.KEPT_OOM_SCORE

    def knows(self, check: str) -> bool:
        """Return True if the check has a restart action, or had one before a reload."""
        return check in self._limits

    def run(self, wanted: RestartWanted, answer: Callable[[RestartEnded], None]) -> None:
        """Run a health check's restart command. `answer` is called once, possibly immediately."""
        if wanted.check not in self._checks:
            answer(RestartEnded(wanted.ticket, ok=False, detail="a reload has removed the action"))
            return
        check, self._answer = self._checks[wanted.check], answer
        problem = self._problem(check)
        if not problem:
            problem = self._start(check, wanted.ticket)
        if problem:
            if problem != self._logged_refusals.get(check.name):
                self._log.warning("restart_refused", check=check.name, why=problem)
            self._logged_refusals[check.name] = problem
            answer(RestartEnded(wanted.ticket, ok=False, detail=problem))

    def drop_pending_replies(self) -> None:
        """Drop replies to the health-check process, which has exited. Commands keep running."""
        self._answer = None
        self._running = {name: r._replace(ticket=0) for name, r in self._running.items()}

    def warn(self) -> None:
        for check in self._checks.values():
            problem = self._starter.problem(check.on_fail.argv)
            if problem:
                self._log.warning("hook_unusable", check=check.name, why=problem)

    def stop(self) -> None:
        self._is_stopping = True

    def close(self) -> None:
        """Kill the running restart actions, but not the services that they have started."""
        for running in self._running.values():
            kill_session(running.pid)
        self._group.remove()

    def _problem(self, check: CheckPlan) -> str:
        if self._is_stopping:
            return "the daemon is being stopped"
        if check.when == "escalated" and not self.is_settled():
            return "this node does not hold the VIPs, or its escalation hook has not succeeded"
        if self._starter.is_crowded:
            return "processes left by earlier hooks hold too many pipes; redirect their output"
        if check.name in self._running:
            return "it runs already"
        # Lifecheck counts too, but this limit also holds if lifecheck has a bug or was restarted.
        budget = self._limits[check.name]
        if budget.is_exhausted(clock.now()):
            return f"it was run {budget.limit} times within {budget.window // SECOND} s already"
        return ""

    def _start(self, check: CheckPlan, ticket: int) -> str:
        now = clock.now()
        is_allowed = self._limits[check.name].spend(now)
        assert is_allowed, "a restart beyond its limit"
        hook_data = HookData(
            EVENT,
            epoch=self.epoch(),
            deadline_ms=check.on_fail.timeout_ms,
            reason="check_down",
            check=check.name,
            when=check.when,
        )
        try:
            pid = self._spawn(check, hook_data)
        except OSError as error:
            return str(error)
        self._logged_refusals.pop(check.name, None)
        self._log.info("restart_started", check=check.name, pid=pid)
        self._running[check.name] = _Running(
            check, ticket, pid, Due(now, check.on_fail.timeout_ms * MS)
        )
        self._wakeups.arm()
        return ""

    def _spawn(self, check: CheckPlan, hook_data: HookData) -> int:
        def ended(code: int) -> None:
            self._on_exited(check.name, code)

        if check.when == "escalated":
            return self._hooks.run_guest(check.on_fail.argv, hook_data, ended)
        pid = self._starter.start(
            check.on_fail.argv, hook_data, self._group, processes.KEPT_OOM_SCORE
        )
        self._reaper.expect(pid, ended)
        return pid

    def _on_exited(self, check: str, code: int) -> None:
        running = self._running.pop(check)
        detail = "timed out and was killed" if check in self._timed_out else explain(code)
        self._timed_out.discard(check)
        self._log.info("restart_ended", check=check, detail=detail)
        if self._answer and running.ticket:
            self._answer(RestartEnded(running.ticket, ok=code == 0, detail=detail))

    def _dues(self) -> list[Due]:
        return [r.kill_at for name, r in self._running.items() if name not in self._timed_out]

    def _poll_now(self) -> None:
        now = clock.now()
        for check, running in self._running.items():
            if running.kill_at.is_past(now) and check not in self._timed_out:
                self._timed_out.add(check)
                kill_session(running.pid)
