"""A process probe between the process watch and its check: at once, or after `absent_for`."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from lifecheck.check import CheckState
from lifecheck.detector import CheckVerdict
from lifecheck.probers import ProcessProber
from lifecheck.probes import ProbeOutcome
from tests.integration.lifecheck_node import eventually
from tests.unit.lifecheck.checks import RESTART, plan, process
from watchdog.timing import clock


@dataclass
class FakeCounts:
    """The counts of the process watch."""

    alive: int = 1
    exiting: int = 0
    detail: str = "pid 7"
    lost_pid: int = 0


class ProberRig:
    """One process probe."""

    def __init__(self, when: Any = "always", on_fail: Any = None, **fields: Any) -> None:
        made = plan("db", process(**fields), when=when, on_fail=on_fail)
        self.check = CheckState(made, clock.now_ms())
        self.counts: FakeCounts | None = FakeCounts()
        self.outcomes: list[bool] = []
        self.watched = ProcessProber(self.check, 0, lambda: self.counts, self.took)

    def took(self, outcome: ProbeOutcome) -> int:
        """As in the runner."""
        self.outcomes.append(outcome.ok)
        self.check.record(clock.now_ms(), 0, ok=outcome.ok, detail=outcome.detail)
        return 20

    def see(self, alive: int, exiting: int = 0) -> None:
        """The process watch reports a change."""
        self.counts = FakeCounts(alive, exiting)
        self.watched.evaluate()


def play(story: Callable[[], Awaitable[None]]) -> None:
    """Run `story` in a loop."""

    async def run() -> None:
        await story()

    asyncio.run(run())


def test_an_exit_is_evaluated_in_the_call_that_reports_it() -> None:
    """No other task runs in between."""

    async def story() -> None:
        rig = ProberRig()
        rig.see(1)
        rig.see(0)
        assert rig.check.verdict is CheckVerdict.DOWN
        rig.see(1)
        assert rig.check.verdict is CheckVerdict.UP

    play(story)


def test_a_process_that_has_begun_to_exit_counts_as_gone() -> None:
    """A large process is reported early."""

    async def story() -> None:
        rig = ProberRig()
        rig.see(1, exiting=1)
        assert rig.check.verdict is CheckVerdict.DOWN

    play(story)


def test_a_restart_waits_until_the_process_has_fully_exited() -> None:
    """The old process still has its port. A new one would fail, and use up one of the restarts."""

    async def story() -> None:
        rig = ProberRig(on_fail=RESTART)
        rig.see(1, exiting=1)
        assert rig.check.verdict is CheckVerdict.UP
        rig.see(0)
        assert rig.check.verdict is CheckVerdict.DOWN

    play(story)


def test_nothing_is_evaluated_before_the_first_scan() -> None:
    """Until then it is unknown whether the process runs."""

    async def story() -> None:
        rig = ProberRig()
        rig.counts = None
        rig.watched.evaluate()
        assert rig.outcomes == []

    play(story)


def test_a_disarmed_check_evaluates_nothing_and_sets_no_timer() -> None:
    """Its service is expected to be stopped on this node."""

    async def story() -> None:
        rig = ProberRig(when="escalated")
        rig.see(0)
        assert rig.outcomes == []
        assert rig.watched._timer is None

    play(story)


def test_an_absence_counts_after_the_grace_period() -> None:
    """absent_for: a supervisor may restart the process in time."""

    async def story() -> None:
        rig = ProberRig(options={"absent_for_ms": 50})
        rig.see(1)
        rig.see(0)
        assert rig.check.verdict is CheckVerdict.UP
        await eventually(lambda: rig.check.verdict is CheckVerdict.DOWN)

    play(story)


def test_a_restart_within_the_grace_period_is_not_a_failure() -> None:
    """The VIP does not move, and no failure is counted."""

    async def story() -> None:
        rig = ProberRig(options={"absent_for_ms": 50})
        rig.see(1)
        rig.see(0)
        rig.see(1)
        await asyncio.sleep(0.08)
        assert rig.check.verdict is CheckVerdict.UP
        assert rig.check.fail_count == 0

    play(story)


def test_the_count_is_evaluated_again_until_the_verdict_is_settled() -> None:
    """The process watch reports only changes, so the probe must repeat the outcome."""

    async def story() -> None:
        rig = ProberRig(fails=3, rises=2)
        rig.see(0)
        await eventually(lambda: rig.check.verdict is CheckVerdict.DOWN)
        assert rig.outcomes == [False] * 3
        rig.see(1)
        await eventually(lambda: rig.check.verdict is CheckVerdict.UP)
        assert rig.watched._timer is None

    play(story)


def test_a_suspended_probe_sets_no_timer() -> None:
    """The service is being restarted."""

    async def story() -> None:
        rig = ProberRig(options={"absent_for_ms": 20})
        rig.see(0)
        rig.watched.hold()
        await asyncio.sleep(0.05)
        assert rig.outcomes == []

    play(story)
