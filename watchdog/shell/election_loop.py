"""Feeds queued events and timer ticks to the election state machine, one step at a time.

Each step reads the clock once. All effects of a step are executed, in order, before the next event
is handled. This module makes no decisions.
"""

import asyncio
import os
from collections.abc import Callable
from typing import Final

from watchdog.core.effects import Effect
from watchdog.core.events import Event, Stalled, Ticked
from watchdog.core.status import StatusSummary
from watchdog.history.recording import RecordedStart
from watchdog.log.writer import LogWriter
from watchdog.shell.effect_executor import EffectExecutor
from watchdog.shell.inbox import Inbox
from watchdog.shell.recorder import Recorder
from watchdog.system import libc
from watchdog.system.procfs import StealMeter
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND

BURST: Final = 64
"""Maximum number of events handled before the sockets are read again."""
SLEEP_MIN_NS: Final = MS // 2
"""A timer that is always due must not monopolize the CPU at real-time priority."""
SLEEP_MAX_NS: Final = SECOND
"""The deadline is checked again at least this often."""


class LoopLagMonitor:
    """Logs and counts event loop stalls, so that a lost lease can be attributed to them."""

    def __init__(self, meter: StealMeter, log: LogWriter, boot_ns: Callable[[], int]) -> None:
        self._meter = meter
        self._log = log
        self._boot_ns = boot_ns
        self._stalls = self._worst_ms = self._stolen_ms = 0

    def tick(self, due_ns: int) -> Ticked | Stalled:
        """Return the event for a timer due at `due_ns`: Stalled if it fired late, else Ticked."""
        now_ns = self._boot_ns()
        stall = self._meter.sample(now_ns, now_ns - due_ns)
        if stall is None:
            return Ticked()
        late_ms, stolen_ms = stall
        self._stalls += 1
        self._worst_ms = max(self._worst_ms, late_ms)
        self._stolen_ms += stolen_ms
        self._log.warning("node_stalled", late_ms=late_ms, stolen_ms=stolen_ms)
        return Stalled(late_ms, stolen_ms)

    def stats(self) -> dict[str, int]:
        return {"count": self._stalls, "worst_ms": self._worst_ms, "stolen_ms": self._stolen_ms}


class ElectionLoop:
    """Drives the election state machine. Call `begin` once, then `run`."""

    def __init__(self, start: RecordedStart, inbox: Inbox, lag_monitor: LoopLagMonitor) -> None:
        self.node = start.node()
        self.inbox = inbox
        self.deadline_ns = self.node.next_deadline
        """The CLOCK_BOOTTIME time at which the election state machine must next run."""
        self._lag_monitor = lag_monitor
        self._executor: EffectExecutor | None = None
        self._recorder: Recorder | None = None
        self._after_step: Callable[[Event, tuple[Effect, ...]], None] = lambda *_: None
        self._exit: asyncio.Future[int] | None = None
        self._timer = -1
        self._armed_ns = 0
        self._summary: StatusSummary | None = None

    def summary(self) -> StatusSummary:
        """Return the node's summary, which is computed at most once per step."""
        if self._summary is None:
            self._summary = self.node.summary()
        return self._summary

    def begin(
        self,
        executor: EffectExecutor,
        recorder: Recorder | None,
        after_step: Callable[[Event, tuple[Effect, ...]], None],
    ) -> None:
        self._executor, self._recorder, self._after_step = executor, recorder, after_step

    async def run(self) -> int:
        """Handle events and timers in callbacks of the event loop; return the exit code.

        The timer follows CLOCK_BOOTTIME, so it fires immediately after a suspend.
        """
        loop = asyncio.get_running_loop()
        self._exit, self._timer = loop.create_future(), libc.timerfd_create()
        try:
            loop.add_reader(self._timer, self._on_timer)
            self.inbox.listen(self._on_ready)
            self._on_ready()
            return await self._exit
        finally:
            loop.remove_reader(self._timer)
            os.close(self._timer)

    def stop(self, outcome: int | Exception) -> None:
        """Make `run` return this exit code, or raise this exception. No further step is made."""
        assert self._exit is not None, "stop() called before run()"
        if self._exit.done():
            return
        if isinstance(outcome, Exception):
            self._exit.set_exception(outcome)
        else:
            self._exit.set_result(outcome)

    def _on_timer(self) -> None:
        self._armed_ns = 0  # setting the timer again also makes it unreadable
        self._on_ready()

    def _on_ready(self) -> None:
        if self._exit is None or self._exit.done():
            return
        try:
            if (code := self.turn()) is not None:
                self.stop(code)
                return
            self._arm()
        except Exception as error:  # noqa: BLE001 `run` raises it
            self.stop(error)
        self.inbox.notify()

    def _arm(self) -> None:
        if self.deadline_ns != self._armed_ns:
            self._armed_ns, now_ns = self.deadline_ns, clock.boot_ns()
            at_ns = min(max(self.deadline_ns, now_ns + SLEEP_MIN_NS), now_ns + SLEEP_MAX_NS)
            libc.timerfd_settime(self._timer, at_ns)

    def turn(self) -> int | None:
        """Handle due timers and queued events. Return an exit code, or None to keep running."""
        assert self._executor is not None, "turn() called before begin()"
        for _ in range(BURST):
            is_due = self.deadline_ns <= clock.boot_ns()
            event = self._lag_monitor.tick(self.deadline_ns) if is_due else self.inbox.take()
            if event is None:
                break
            self._step(event)
            # Take an event too, so that a timer that is always due cannot starve the inbox.
            if is_due and (waiting := self.inbox.take()) is not None:
                self._step(waiting)
            if self._executor.exit_code is not None:
                break
        return self._executor.exit_code

    def _step(self, event: Event) -> None:
        now = clock.now()
        outcome = self.node.step(now, event)
        self._summary = None
        self.deadline_ns = self.node.next_deadline
        if self._recorder is not None:
            self._recorder.add(now, event, outcome)
        assert self._executor is not None
        for effect in outcome:
            self._executor.perform(effect)
        if not self.node.was_idle:
            self._after_step(event, outcome)
