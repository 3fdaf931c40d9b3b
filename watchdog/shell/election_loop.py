"""Runs the core: one inbox, one timer, one step at a time.

Each step reads the clock once. All effects of a step are performed, in order, before the next
event. It makes no decisions.
"""

from collections.abc import Callable
from typing import Final

from watchdog.core.effects import Effect
from watchdog.core.events import Event
from watchdog.history.recording import RecordedStart
from watchdog.shell.effect_executor import EffectExecutor
from watchdog.shell.inbox import Inbox
from watchdog.shell.monitors.loop_lag import LoopLagMonitor
from watchdog.shell.recorder import Recorder
from watchdog.timing import clock

BURST: Final = 64
"""Events that are handled in a row before the sockets are read again."""


class ElectionLoop:
    """Call `begin` first, then `turn`."""

    def __init__(self, start: RecordedStart, inbox: Inbox, ticks: LoopLagMonitor) -> None:
        self.node = start.node()
        self.inbox = inbox
        self.deadline_ns = self.node.next_deadline
        """BOOTTIME at which the core needs its next step."""
        self._ticks = ticks
        self._performer: EffectExecutor | None = None
        self._recorder: Recorder | None = None
        self._after_step: Callable[[Event, tuple[Effect, ...]], None] = lambda *_: None

    def begin(
        self,
        performer: EffectExecutor,
        recorder: Recorder | None,
        after_step: Callable[[Event, tuple[Effect, ...]], None],
    ) -> None:
        """Perform effects with `performer`. After each step, call `after_step`."""
        self._performer, self._recorder, self._after_step = performer, recorder, after_step

    def turn(self) -> int | None:
        """Handle what is due and what waits. Returns the exit code when the core ends."""
        assert self._performer is not None, "a turn before the beginning"
        for _ in range(BURST):
            is_due = self.deadline_ns <= clock.now().boot_ns
            event = self._ticks.tick(self.deadline_ns) if is_due else self.inbox.take()
            if event is None:
                break
            self._step(event)
            # Also take an event, because a timer that is always due would keep the others waiting.
            if is_due and (waiting := self.inbox.take()) is not None:
                self._step(waiting)
            if self._performer.exit_code is not None:
                break
        return self._performer.exit_code

    def _step(self, event: Event) -> None:
        now = clock.now()
        outcome = self.node.step(now, event)
        self.deadline_ns = self.node.next_deadline
        if self._recorder is not None:
            self._recorder.add(now, event, outcome)
        assert self._performer is not None
        for effect in outcome:
            self._performer.perform(effect)
        self._after_step(event, outcome)
