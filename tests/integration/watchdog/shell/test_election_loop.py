"""One election of the node process: timers and waiting events are both handled."""

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from tests.support import at
from tests.unit.watchdog.core.rig import Rig
from tests.unit.watchdog.shell.samples import plan
from watchdog.child.packets import Escalate, HookEnded, Off
from watchdog.core.effects import Effect, Exit, Send
from watchdog.core.events import Command, CommandReceived, Event, Ticked
from watchdog.core.messages import Release
from watchdog.history.recording import RecordedStart
from watchdog.shell.election_loop import BURST, SLEEP_MAX_NS, ElectionLoop
from watchdog.shell.inbox import Inbox
from watchdog.shell.settings import settings_for
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND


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


def test_lease_clients_learn_of_the_end_before_a_peer_gets_the_release(monkeypatch) -> None:
    """If the guardian has removed the VIPs unasked, one step does both. A freeze can split it."""
    rig, order = Rig(), []
    (escalation,) = (one for one in rig.advance(3000) if isinstance(one, Escalate))
    rig.step(HookEnded(escalation.n, ok=True, detail=""))
    assert rig.node.summary().armed_epoch
    monkeypatch.setattr(clock, "now", lambda: rig.now)
    monkeypatch.setattr(clock, "boot_ns", lambda: rig.now.boot_ns)

    def perform(effect):
        if isinstance(effect, Send) and isinstance(effect.message, Release):
            order.append("released")

    def push(*_):
        order.append("armed" if election.summary().armed_epoch else "disarmed")

    election = ElectionLoop(SimpleNamespace(node=lambda: rig.node), Inbox(), FakeTicks())
    election.begin(SimpleNamespace(perform=perform, exit_code=None), None, push, push)
    election.inbox.put_local(Off(escalation.n, "the VIP cannot be restored"))
    election.turn()
    assert order[:2] == ["disarmed", "released"]


class FakeNode:
    """Records its steps. After each, its next deadline is `gap_ns` away."""

    was_idle = False

    def __init__(self) -> None:
        self.gap_ns = 3600 * SECOND
        self.next_deadline = clock.boot_ns() + self.gap_ns
        self.events: list[Event] = []
        self.lateness_ns: list[int] = []
        self.on_step: Callable[[], tuple[Effect, ...]] = tuple

    def node(self) -> "FakeNode":
        return self

    def step(self, now, event):
        self.events.append(event)
        self.lateness_ns.append(now.boot_ns - self.next_deadline)
        self.next_deadline = now.boot_ns + self.gap_ns
        return self.on_step()


def run(node: Any, prepare: Callable[[ElectionLoop], object], observed=None) -> int:
    """Run an election loop until it ends. `prepare` is called once the loop waits."""

    async def story() -> int:
        ticks: Any = FakeTicks()
        performer: Any = FakePerformer()
        election = ElectionLoop(node, Inbox(), ticks)
        events = [] if observed is None else observed
        election.begin(performer, None, lambda event, _: events.append(event))
        asyncio.get_running_loop().call_soon(prepare, election)
        async with asyncio.timeout(30):
            return await election.run()

    return asyncio.run(story())


def exit_after(node: FakeNode, steps: int) -> None:
    node.on_step = lambda: (Exit(7, "done"),) if len(node.events) == steps else ()


def test_an_event_wakes_the_loop_and_no_step_follows_the_exit() -> None:
    node = FakeNode()
    exit_after(node, 1)
    assert run(node, lambda loop: [loop.inbox.put_local(Ticked()) for _ in range(2)]) == 7
    assert len(node.events) == 1


def test_more_events_than_one_burst_are_all_handled() -> None:
    node = FakeNode()
    exit_after(node, 3 * BURST)
    assert run(node, lambda loop: [loop.inbox.put_local(Ticked()) for _ in range(3 * BURST)]) == 7


def test_an_earlier_deadline_replaces_a_later_one_and_each_fires_when_it_is_due() -> None:
    """Otherwise a leader could send its beacon an hour late."""
    node = FakeNode()
    node.gap_ns = 5 * MS
    exit_after(node, 4)
    assert run(node, lambda loop: loop.inbox.put_local(Ticked())) == 7
    assert all(late_ns >= 0 for late_ns in node.lateness_ns[1:])


def test_a_timer_that_fired_before_an_unchanged_deadline_is_set_again() -> None:
    node = FakeNode()
    node.next_deadline = clock.boot_ns() + SLEEP_MAX_NS + 50 * MS
    exit_after(node, 1)
    assert run(node, lambda _: None) == 7
    assert node.lateness_ns[0] >= 0


@pytest.mark.parametrize("error", [AssertionError("two leaders"), OSError("no descriptor")])
def test_an_exception_in_a_step_ends_the_loop(error: Exception) -> None:
    """The event loop would only log it, and the node would go on with a half-changed state."""
    node = FakeNode()

    def fail() -> tuple[Effect, ...]:
        raise error

    node.on_step = fail
    with pytest.raises(type(error)):
        run(node, lambda loop: [loop.inbox.put_local(Ticked()) for _ in range(2)])
    assert len(node.events) == 1


def test_the_first_stop_call_determines_the_result_of_the_loop() -> None:
    assert run(FakeNode(), lambda loop: (loop.stop(1), loop.stop(RuntimeError()))) == 1


def test_an_idle_step_does_not_call_the_observer() -> None:
    node, observed = FakeNode(), []
    node.was_idle = True
    exit_after(node, 1)
    assert run(node, lambda loop: loop.inbox.put_local(Ticked()), observed) == 7
    assert observed == []
