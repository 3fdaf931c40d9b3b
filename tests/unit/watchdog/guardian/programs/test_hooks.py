"""Reruns of the escalation hook: one at a time, and only while the node holds the VIPs."""

from collections.abc import Callable

from watchdog.child.script_activity import ScriptActivity
from watchdog.guardian.programs.hook_start import HookData
from watchdog.guardian.programs.hooks import HookRepeater
from watchdog.guardian.rules.actions import HookRepeated, Input, RepeatHook
from watchdog.timing.instant import SECOND

ORDER = RepeatHook(5, 10 * SECOND, "vip_put_back")


class FakeHooks:
    """A fake HookRunner. `end` simulates the exit of the running program."""

    def __init__(self) -> None:
        self.started: list[HookData] = []
        self.end: Callable[[int], None] = lambda _: None
        self.fault = ""
        self.activity = ScriptActivity(None, 0)

    def run_guest(
        self, argv: tuple[str, ...], facts: HookData, ended: Callable[[int], None]
    ) -> int:
        if self.fault:
            raise OSError(self.fault)
        self.started.append(facts)
        self.end = ended
        return 1000


class FakeLoop:
    """Time does not pass."""

    def call_in(self, delay_ns: int, callback: Callable[[], None]) -> None:
        """Ignore the timer."""


def repetition(hooks: FakeHooks, said: list[Input]) -> HookRepeater:
    """Return a HookRepeater on a node that holds the VIPs."""
    made = HookRepeater(("/hook",), FakeLoop(), hooks, said.append)  # type: ignore[arg-type]
    made.is_settled = lambda: True
    return made


def test_requests_during_a_run_cause_one_more_run() -> None:
    """If a VIP is removed again and again, hooks do not pile up."""
    hooks, said = FakeHooks(), []
    again = repetition(hooks, said)
    for _ in range(5):
        again.run(ORDER)
    assert len(hooks.started) == 1
    hooks.end(0)
    assert len(hooks.started) == 2
    hooks.end(3)
    assert len(hooks.started) == 2
    assert said == [HookRepeated(True, "exit code 0"), HookRepeated(False, "exit code 3")]
    facts = hooks.started[0]
    assert (facts.event, facts.epoch, facts.reason) == ("escalation", 5, "vip_put_back")
    assert facts.deadline_ms == 10_000


def test_nothing_runs_once_teardown_has_begun() -> None:
    """It would run beside the de-escalation hook."""
    hooks, said = FakeHooks(), []
    again = repetition(hooks, said)
    again.run(ORDER)
    again.run(ORDER)
    again.is_settled = lambda: False
    hooks.end(-9)
    assert len(hooks.started) == 1
    assert said == [HookRepeated(False, "killed by SIGKILL")]


def test_a_hook_that_cannot_run_is_reported() -> None:
    """Its file may have changed since the start."""
    hooks, said = FakeHooks(), []
    hooks.fault = "/hook is not executable"
    repetition(hooks, said).run(ORDER)
    assert said == [HookRepeated(False, "/hook is not executable")]
