"""How probes are run: at once, one at a time, and with a timeout."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from lifecheck.probers import ProbeSchedule
from lifecheck.probes import ProbeOutcome
from tests.integration.lifecheck_node import FakeLog, eventually

FINE = ProbeOutcome(ok=True, detail="fine")


class FakeProbe:
    """Runs as long as the test wants, and counts simultaneous runs."""

    def __init__(self, run_s: float = 0.0, *, lets_go: bool = True) -> None:
        self.doing = "thinking"
        self.run_s = run_s
        self.lets_go = lets_go
        self.runs = self.at_a_time = self.at_a_time_max = self.closed = 0
        self.free = asyncio.Event()

    async def run(self) -> ProbeOutcome:
        self.runs += 1
        self.at_a_time += 1
        self.at_a_time_max = max(self.at_a_time, self.at_a_time_max)
        try:
            await asyncio.sleep(self.run_s)
        except asyncio.CancelledError:
            if self.lets_go:
                raise
            await self.free.wait()
        finally:
            self.at_a_time -= 1
        return FINE

    def close(self) -> None:
        self.closed += 1


class ScheduleRig:
    """A `ProbeSchedule` with its probe and the recorded outcomes."""

    def __init__(self, probe: FakeProbe, every_ms: int = 20, timeout_ms: int = 1000) -> None:
        self.probe = probe
        self.outcomes: list[ProbeOutcome] = []
        self.every_ms = every_ms
        self.log = FakeLog()
        self._came = asyncio.Event()
        log: Any = self.log
        self.slot = ProbeSchedule("web/tcp", probe, timeout_ms, self.took, log)

    def took(self, outcome: ProbeOutcome) -> int:
        """Store the outcome."""
        self.outcomes.append(outcome)
        self._came.set()
        return self.every_ms

    async def until(self, count: int) -> None:
        """Wait for `count` outcomes."""
        async with asyncio.timeout(5):
            while len(self.outcomes) < count:
                self._came.clear()
                await self._came.wait()


def play(
    make: Callable[[], ScheduleRig], story: Callable[[ScheduleRig], Awaitable[None]]
) -> ScheduleRig:
    """Run `story` while the schedule is running."""

    async def run() -> ScheduleRig:
        rig = make()
        async with asyncio.TaskGroup() as group:
            task = group.create_task(rig.slot.serve(group))
            try:
                await story(rig)
            finally:
                rig.probe.free.set()
                task.cancel()
                if rig.slot._run is not None:
                    rig.slot._run.cancel()
        return rig

    return asyncio.run(run())


def test_the_first_run_is_immediate_and_the_next_follows_the_interval() -> None:
    """A node that has just started needs a result soon."""

    async def story(rig: ScheduleRig) -> None:
        started = asyncio.get_running_loop().time()
        await rig.until(1)
        assert asyncio.get_running_loop().time() - started < 0.01
        await rig.until(3)
        assert asyncio.get_running_loop().time() - started >= 0.04

    assert play(lambda: ScheduleRig(FakeProbe()), story).probe.closed == 1


def test_a_run_is_cancelled_at_its_timeout_and_counts_as_failed() -> None:
    """A service that hangs counts as one that is down."""

    async def story(rig: ScheduleRig) -> None:
        await rig.until(2)

    rig = play(lambda: ScheduleRig(FakeProbe(60), timeout_ms=30), story)
    assert rig.outcomes[0] == ProbeOutcome(False, "timed out after 30 ms: thinking")
    assert rig.probe.at_a_time_max == 1


def test_a_run_that_cannot_be_cancelled_counts_as_failed_until_it_ends() -> None:
    """It may hang in the kernel, and a second one would hang too."""

    async def story(rig: ScheduleRig) -> None:
        await rig.until(3)
        assert (rig.probe.runs, rig.slot.abandoned) == (1, 1)
        rig.probe.run_s = 0
        rig.probe.free.set()
        await eventually(lambda: rig.outcomes[-1].ok)

    rig = play(lambda: ScheduleRig(FakeProbe(60, lets_go=False), timeout_ms=30), story)
    assert "cannot be cancelled; timed out after 30 ms: thinking" in rig.outcomes[0].detail
    assert rig.log.events == ["probe_stuck", "probe_freed"]
    assert rig.probe.at_a_time_max == 1


def test_a_suspended_probe_does_not_run_until_it_is_woken() -> None:
    """Probes of a disarmed check do not run."""

    async def story(rig: ScheduleRig) -> None:
        rig.slot.hold()
        await asyncio.sleep(0.06)
        assert rig.outcomes == []
        rig.slot.wake()
        await rig.until(1)

    assert play(lambda: ScheduleRig(FakeProbe()), story).probe.runs >= 1


def test_the_outcome_of_a_run_is_dropped_if_the_probe_was_suspended() -> None:
    """The service may have been stopped on purpose during this run."""

    async def story(rig: ScheduleRig) -> None:
        await asyncio.sleep(0.01)
        rig.slot.hold()
        await asyncio.sleep(0.01)
        assert rig.probe.at_a_time == 0
        rig.probe.run_s = 0
        rig.slot.wake()
        await rig.until(1)

    rig = play(lambda: ScheduleRig(FakeProbe(60)), story)
    assert rig.outcomes[0] == FINE


def test_waking_runs_once_more_after_the_present_run() -> None:
    """`check reset` needs an outcome of a run that began after it."""

    async def story(rig: ScheduleRig) -> None:
        await asyncio.sleep(0.01)
        rig.slot.wake()
        await rig.until(2)

    rig = play(lambda: ScheduleRig(FakeProbe(0.03), every_ms=60_000), story)
    assert rig.probe.at_a_time_max == 1


def test_an_exception_in_a_probe_is_propagated() -> None:
    """A bug in lifecheck must not move a service, and must be noticed."""

    class Broken(FakeProbe):
        async def run(self) -> ProbeOutcome:
            raise ZeroDivisionError

    async def story(rig: ScheduleRig) -> None:
        await asyncio.sleep(5)

    with pytest.raises(ExceptionGroup):
        play(lambda: ScheduleRig(Broken()), story)
