"""A recorded node, for the tests of recordings and of what reads them."""

from pathlib import Path

from tests.support import at
from tests.unit.watchdog.shell.samples import plan
from watchdog.child import packets
from watchdog.core import events
from watchdog.history.recording import RecordedStart, Recorder, Recording
from watchdog.shell.settings import settings_for


def start() -> RecordedStart:
    """The constructor arguments of alpha."""
    return RecordedStart(
        settings_for(plan(), None), None, True, 42, at(1000), 1_700_000_000_000, b"a" * 16
    )


def record(path: Path, count: int = 30) -> None:
    """Run a node, tick by tick, with a guardian that is ready, and record it."""
    begin = start()
    node = begin.node()
    recorder = Recorder(path, begin)
    story: list[events.Event] = [packets.Welcome(0, off_clean=True)]
    story += [events.Ticked()] * (count - 1)
    for number, event in enumerate(story):
        now = at(1000 + 100 * number)
        recorder.add(now, event, node.step(now, event))
    recorder.close()


def replayed(path: Path) -> int:
    """The number of steps of a recording that this version decides alike."""
    steps = list(Recording(path).replay())
    assert all(step.effects == step.recorded for step in steps)
    return len(steps)
