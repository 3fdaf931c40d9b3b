"""`quorumdog replay`: feeds a recording through the election core and prints each step.

The core is deterministic, so any difference from the recording is a version change or a bug.
"""

from collections.abc import Iterator
from dataclasses import fields, is_dataclass
from enum import Enum
from pathlib import Path
from typing import Final

import click

from watchdog import __version__
from watchdog.child import packets
from watchdog.cli.common.arguments import HintingCommand
from watchdog.cli.common.local import UNREACHABLE_CODE, fail, printable
from watchdog.core import effects, events, messages
from watchdog.history.recording import (
    RecordedStart,
    Recording,
    RecordingError,
    ReplayedStep,
    recorded_name,
)
from watchdog.timing import clock
from watchdog.timing.instant import MS, Instant

DIFFERS_CODE: Final = 1
REFUSED_CODE: Final = 2
ROUTINE: Final = (
    events.Ticked,
    events.Saved,
    packets.RoundOpened,
    packets.ReadyChecked,
)
"""The periodic event types, which `replay` hides unless they cause a notable action."""
RENEWAL: Final = (effects.Save, packets.OpenRound, packets.Extend, packets.CheckReady)
"""The actions of a routine lease renewal, which `replay` hides without --all."""
ROUTINE_MESSAGES: Final = (messages.Hello, messages.Beacon, messages.Nack)
"""Messages that healthy nodes exchange continuously; hidden without --all."""
HELLO: Final = ("state", "leader", "term", "unfit", "alarms")
BYTES_SHOWN: Final = 4


@click.command(cls=HintingCommand)
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--all", "shows_all", is_flag=True, help="Also steps that only renew the lease.")
def command(*, file: Path, shows_all: bool) -> None:
    """Replay a recording and print each event with the node's decisions.

    FILE is the output of `quorumdog run --record FILE`.

    Exit code: 0 the replay matches the recording, 1 it differs (the first difference is shown), 2
    the file is not a supported recording, 3 the file cannot be read.
    """
    try:
        _replay(Recording(file), shows_all=shows_all)
    except RecordingError as error:
        fail(REFUSED_CODE, str(error))
    except OSError as error:
        fail(UNREACHABLE_CODE, f"cannot read {file}: {error.strerror}")


def _replay(recording: Recording, *, shows_all: bool) -> None:
    start, count, last = recording.start, 0, recording.start.now
    members = ", ".join(member.name for member in start.settings.members)
    click.echo(printable(f"{_time(start, start.now)} node {start.settings.name} of {members}"))
    difference = None
    for step in recording.replay(is_strict=False):
        count, last = count + 1, step.now
        if not step.is_reproduced:
            difference = step
        if shows_all or _is_notable(step):
            click.echo(f"{_time(start, step.now)} {_format(step.event)}")
            for effect in step.recorded:
                click.echo(f"    {_format(effect)}")
    if difference is not None:
        _differs(recording, difference)
    seconds = (last.boot_ns - start.now.boot_ns) / MS / 1000
    click.echo(f"{count} steps in {seconds:.1f} s: the replay matches the recording")
    if not recording.is_complete:
        click.echo("the recording is incomplete: a write failed or was too slow", err=True)


def _is_notable(step: ReplayedStep) -> bool:
    match step.event:
        case events.MessageReceived(message=message):
            is_routine = _is_routine(message)
        case event:
            is_routine = isinstance(event, ROUTINE)
    return not is_routine or any(_matters(effect) for effect in step.recorded)


def _matters(effect: effects.Effect) -> bool:
    if isinstance(effect, effects.Send):
        return not _is_routine(effect.message)
    return not isinstance(effect, RENEWAL)


def _is_routine(message: messages.Message) -> bool:
    is_renewal = isinstance(message, messages.Grant) and not message.is_vote
    return is_renewal or isinstance(message, ROUTINE_MESSAGES)


def _differs(recording: Recording, step: ReplayedStep) -> None:
    when = f"{_time(recording.start, step.now)} {_format(step.event)}"
    versions = f"recorded by version {recording.version}, this is {__version__}"
    recorded = "; ".join(_format(effect) for effect in step.recorded) or "nothing"
    now = "; ".join(_format(effect) for effect in step.effects) or "nothing"
    what = f"the replay differs from the recording at {when}"
    fail(DIFFERS_CODE, what, f"recorded: {recorded}", f"now: {now}", versions)


def _time(start: RecordedStart, now: Instant) -> str:
    return clock.timestamp(start.wall_ms + (now.boot_ns - start.now.boot_ns) // MS)


def _format(value: object) -> str:
    return printable(" ".join([recorded_name(type(value)), *_fields(value)]))


def _fields(value: object) -> Iterator[str]:
    names = getattr(value, "_fields", None)
    if names is None:
        assert is_dataclass(value)
        names = [field.name for field in fields(value)]
    for name in HELLO if isinstance(value, messages.Hello) else names:
        yield f"{name}={_value(getattr(value, name))}"


def _value(value: object) -> str:
    match value:
        case Enum():
            return str(value.value)
        case bytes():
            return value[:BYTES_SHOWN].hex() or "-"
        case Instant():
            return f"{value.boot_ns / MS / 1000:.3f}"
        case None | "":
            return "-"
        case tuple() if not hasattr(value, "_fields"):
            return f"[{','.join(_value(item) for item in value)}]"
        case _ if isinstance(value, tuple) or is_dataclass(value):
            return f"{recorded_name(type(value))}({', '.join(_fields(value))})"
        case _:
            return str(value)
