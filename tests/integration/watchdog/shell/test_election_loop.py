"""One election of the node process: timers and waiting events are both handled."""

from typing import Any

from tests.support import at
from tests.unit.watchdog.shell.samples import plan
from watchdog.core.effects import Effect, Exit
from watchdog.core.events import Command, CommandReceived, Event, Ticked
from watchdog.history.recording import RecordedStart
from watchdog.shell.election_loop import ElectionLoop
from watchdog.shell.inbox import Inbox
from watchdog.shell.settings import settings_for


class FakeTicks:
    """Timers that are never late."""

    def tick(self, due_ns: int) -> Ticked:
        """The event of a timer."""
        return Ticked()


class FakePerformer:
    """Records effects, and sets the exit code at the first Exit."""

    def __init__(self) -> None:
        self.effects: list[Effect] = []
        self.exit_code: int | None = None

    def perform(self, effect: Effect) -> None:
        self.effects.append(effect)
        if isinstance(effect, Exit):
            self.exit_code = effect.code


def test_a_timer_that_is_always_due_does_not_block_other_events() -> None:
    """The clock of this node began long ago, so its timer is due at every turn."""
    start = RecordedStart(
        settings_for(plan(), None), None, True, 42, at(1), 1_700_000_000_000, b"a" * 16
    )
    inbox, performer = Inbox(), FakePerformer()
    ticks: Any = FakeTicks()
    election = ElectionLoop(start, inbox, ticks)
    steps: list[Event] = []
    doer: Any = performer
    election.begin(doer, None, lambda event, _: steps.append(event))
    stop = CommandReceived(1, Command.STOP, None, "SIGTERM")
    inbox.put_local(stop)
    election.deadline_ns = 0
    assert election.turn() is not None
    assert steps[:2] == [Ticked(), stop]
    assert performer.effects
