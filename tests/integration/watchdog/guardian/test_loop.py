"""The event loop with real descriptors: order, timers, and callbacks that close descriptors."""

import os

from tests.support import at
from watchdog.guardian.loop import EventLoop, WakeupTimer
from watchdog.guardian.rules.policy import Due
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND


def test_inputs_are_processed_after_each_callback() -> None:
    """The inputs from a callback are processed before the next callback."""
    loop, said = EventLoop(), []
    readable, writable = os.pipe()
    loop.watch(readable, lambda: said.append(os.read(readable, 1)))
    os.write(writable, b"ab")
    loop.turn(None, lambda: said.append(b"-"))
    assert said == [b"-", b"a", b"-"]
    os.close(readable)
    os.close(writable)


def test_a_deadline_wakes_the_loop() -> None:
    """Also one that has passed."""
    loop, turns = EventLoop(), []
    loop.turn(clock.now().boot_ns + 5 * MS, lambda: turns.append(1))
    loop.turn(clock.now().boot_ns - MS, lambda: turns.append(1))
    assert turns


def test_timers_fire_once_and_in_order(monkeypatch) -> None:
    """Not before their time."""
    loop, said = EventLoop(), []
    now = clock.now()
    with monkeypatch.context() as frozen:
        frozen.setattr(clock, "now", lambda: now)
        frozen.setattr(clock, "boot_ns", lambda: now.boot_ns)
        loop.call_in(2 * MS, lambda: said.append("late"))
        loop.call_in(0, lambda: said.append("soon"))
    for _ in range(10):
        loop.turn(clock.now().boot_ns + 5 * MS, lambda: None)
        if len(said) == 2:
            break
    loop.turn(clock.now().boot_ns + 5 * MS, lambda: None)
    assert said == ["soon", "late"]


def test_a_descriptor_that_was_forgotten_meanwhile_is_not_called() -> None:
    """Its number may belong to another file then."""
    loop, said = EventLoop(), []
    pipes = [os.pipe(), os.pipe()]

    def close_both() -> None:
        said.append(1)
        for readable, _ in pipes:
            loop.forget(readable)

    for readable, writable in pipes:
        loop.watch(readable, close_both)
        os.write(writable, b"x")
    loop.turn(None, lambda: None)
    assert said == [1]
    for pipe in pipes:
        for fd in pipe:
            os.close(fd)


# --- WakeupTimer


def turn_until(loop: EventLoop, fact: object) -> None:
    """Run the loop until something was seen."""
    until = Due(clock.now(), 5 * SECOND)
    while not fact and not until.is_past(clock.now()):
        loop.turn(clock.now().boot_ns + 10 * MS, lambda: None)
    assert fact


def test_the_callback_runs_at_the_earliest_deadline_and_not_before() -> None:
    loop = EventLoop()
    due = Due(clock.now(), 20 * MS)
    seen: list[bool] = []

    def dues() -> list[Due]:
        return [] if seen else [due, Due(due.since, 60 * SECOND)]

    WakeupTimer(loop, dues, lambda: seen.append(due.is_past(clock.now()))).arm()
    turn_until(loop, seen)
    assert seen == [True]


def test_frequent_deadline_changes_create_few_timers() -> None:
    """The loop has a limited number of them, and a faulty helper may cause many changes."""
    loop = EventLoop()
    dues = [Due(clock.now(), 60 * SECOND)]
    wakes = WakeupTimer(loop, lambda: dues, lambda: None)
    for number in range(1000):
        dues[0] = Due(clock.now(), (60 + number) * SECOND)
        wakes.arm()
    assert len(loop._calls) == 1
    dues.append(Due(at(0), 0))
    wakes.arm()
    wakes.arm()
    assert len(loop._calls) == 2
