"""Records and replays the inputs and outputs of a node's election state machine (the core).

The core is deterministic given its settings, stored state, seed, clock readings and events, so the
same version reproduces the same effects on any machine. Each line is a JSON object: first the
arguments of `Node`, then one line per step.

`Recorder` writes the file for `run --record`. A thread encodes and writes the steps, so the lease
is never affected. If the disk cannot keep up, recording stops and the last line marks the file as
incomplete.
"""

import errno
import json
import queue
import random
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass, fields, is_dataclass, replace
from enum import Enum
from functools import cache
from pathlib import Path
from typing import Any, Final, NamedTuple

from watchdog import __version__
from watchdog.child import packets
from watchdog.child.resource_api import KEEPER, HandoverProgress, ResourceReport
from watchdog.conditions.alarms import AlarmName
from watchdog.conditions.occurrence import Occurrence
from watchdog.core import effects, events, messages, settings
from watchdog.core.effects import Effect, HardState
from watchdog.core.events import Event
from watchdog.core.members import membership
from watchdog.core.node import Node
from watchdog.core.settings import Settings
from watchdog.status import alarm_fields
from watchdog.status.reasons import Reason, ReasonCode, ReasonForm
from watchdog.system import bounded
from watchdog.timing import intervals
from watchdog.timing.instant import Instant

SCHEMA: Final = 1
_TYPE: Final = "_"
_RECORDED_AS: Final = {
    "ArmExitRelease": "ArmWill",
    "CommandReply": "Reply",
    "LogEvent": "Note",
    "MaintenanceEntry": "Work",
    "MaintenanceLoaded": "WorkLoaded",
    "MemberEntry": "Seat",
    "MemberRole": "Standing",
    "RecordedStart": "Start",
    "RecordedStep": "Step",
    "ResourceReported": "KeeperReported",
    "SaveMaintenance": "KeepWork",
    "SealExitRelease": "SealWill",
}
"""Maps each renamed class to its original name, which the recording format still uses."""
_FIELDS_RECORDED_AS: Final = {
    ("Hello", "can_succeed"): "heir",
    ("Hello", "payload"): "note",
    ("Hello", "payload_rest"): "note_rest",
    ("Hello", "runner_payload"): "runner_note",
    ("MemberChange", "entries"): "seats",
    ("MembersRequest", "entries"): "seats",
    ("Membership", "entries"): "seats",
    ("PreparationReported", "can_succeed"): "is_heir",
    ("Reconfigured", "file_entries"): "file_seats",
    ("ResourceReport", "completed_epoch"): "completed",
    ("ResourceReport", "payload"): "note",
    ("ResourceReport", "ready_epoch"): "consent",
    ("Settings", "file_entries"): "file_seats",
    ("Settings", "ready_wait_ns"): "consent_wait_ns",
}
"""Maps each renamed field, as (class, field), to its name in the recording format."""
_FACTS_WITHOUT_ALARMS: Final = ("0.4.0", "0.5.0")
"""The versions that send facts, but not the fields of their alarms."""
_SCALARS: Final = frozenset({str, int, float, bool, type(None)})


class RecordingError(ValueError):
    """The file is not a recording that this version can replay."""


@dataclass(frozen=True, slots=True)
class RecordedStart:
    """The initial state of the election state machine in a recording, with its random seed."""

    settings: Settings
    hard_state: HardState | None
    amnesiac: bool
    seed: int
    now: Instant
    wall_ms: int
    inc: bytes

    def node(self) -> Node:
        rng = random.Random(self.seed)
        arguments = (self.settings, self.hard_state, self.amnesiac, rng)
        return Node(*arguments, self.now, self.wall_ms, self.inc)


@dataclass(frozen=True, slots=True)
class RecordedStep:
    now: Instant
    event: Event
    effects: tuple[Effect, ...]


class ReplayedStep(NamedTuple):
    now: Instant
    event: Event
    effects: tuple[Effect, ...]
    recorded: tuple[Effect, ...]

    @property
    def is_reproduced(self) -> bool:
        """Whether the effects are as recorded, apart from what `_decision` leaves out."""
        return [*map(_decision, self.effects)] == [*map(_decision, self.recorded)]


def _decision(effect: Effect) -> Effect | str:
    """Leave out the fields of log lines, alarms and reasons, which differ between versions."""
    return effect.name if isinstance(effect, effects.LogEvent) else _without_wording(effect)


def _without_wording(effect: Effect) -> Effect:
    if not isinstance(effect, effects.Send):
        return effect
    sent = effect.message
    if isinstance(sent, messages.Hello) and (sent.facts or sent.unfit_form):
        sent = replace(sent, facts=alarm_fields.removed_from(sent.facts), unfit_form="")
    elif isinstance(sent, messages.Release | messages.ResignRequest):
        sent = replace(sent, reason_form="")
    return effects.Send(effect.peer, sent)


class Recording:
    """A recording file opened for replay. Raises OSError or RecordingError."""

    def __init__(self, path: Path) -> None:
        self._lines = _read(path)
        header: Any = next(self._lines, None)
        if not isinstance(header, dict) or header.get("schema") != SCHEMA:
            raise RecordingError(f"{path} is not a recording of `quorumdog run --record`")
        self.version: str = header.get("version", "0.1.0")
        self.start: RecordedStart = _decoded(header["start"])
        self.is_complete = True
        """Becomes false during replay if the recorder had to stop early, as on a slow disk."""

    def replay(self, *, is_strict: bool = True) -> Iterator[ReplayedStep]:
        """Feed the recorded events to a new state machine; yield each step. Raises RecordingError.

        With `is_strict` false, the state machine is not run again after its first deviation from
        the recording. The remaining steps are then yielded as they were recorded.
        """
        is_running = True
        node = self.start.node()
        for line in self._lines:
            if "step" not in line:
                self.is_complete = False
                return
            step: RecordedStep = _decoded(line["step"])
            decided = node.step(step.now, step.event) if is_running else step.effects
            if self.version in _FACTS_WITHOUT_ALARMS:
                decided = tuple(map(_without_wording, decided))
            replayed = ReplayedStep(step.now, step.event, decided, step.effects)
            is_running &= is_strict or replayed.is_reproduced
            yield replayed


def first_line(start: RecordedStart) -> str:
    return line({"schema": SCHEMA, "version": __version__, "start": start})


def line(value: dict[str, object]) -> str:
    plain = {key: encode(item) for key, item in value.items()}
    return json.dumps(plain, separators=(",", ":")) + "\n"


def recorded_name(kind: type) -> str:
    return _RECORDED_AS.get(kind.__name__, kind.__name__)


def encode(value: object) -> Any:  # noqa: ANN401 - any JSON value
    """Convert nested dataclasses, tuples, enums and scalars to JSON values."""
    kind: type = type(value)
    if isinstance(value, events.ResourceReported):  # one flat object, as in released recordings
        return encode(value.report) | {_TYPE: recorded_name(kind), "manager": value.manager}
    if (keys := _recorded_fields(kind)) is not None:
        row = {_TYPE: recorded_name(kind)}
        for name, key in keys.items():
            item = getattr(value, name)
            row[key] = item if type(item) in _SCALARS else encode(item)
        return row
    if isinstance(value, tuple):
        return [encode(item) for item in value]
    if isinstance(value, bytes):
        return {_TYPE: "bytes", "value": value.hex()}
    if isinstance(value, AlarmName):
        return value.value  # as in released recordings
    if isinstance(value, Enum):
        return {_TYPE: recorded_name(kind), "value": value.value}
    assert value is None or isinstance(value, str | int | float), f"cannot record {value!r}"
    return value


@cache
def _recorded_fields(kind: type) -> dict[str, str] | None:
    """Map the fields of a dataclass or named tuple to their recorded names; otherwise None."""
    names = [x.name for x in fields(kind)] if is_dataclass(kind) else getattr(kind, "_fields", None)
    if names is None:
        return None
    return {name: _FIELDS_RECORDED_AS.get((kind.__name__, name), name) for name in names}


@cache
def _renamed_fields(class_name: str) -> dict[str, str]:
    """Map the recorded name of each renamed field of a class to its current name."""
    return {old: new for (owner, new), old in _FIELDS_RECORDED_AS.items() if owner == class_name}


def decode(value: Any) -> Any:  # noqa: ANN401 - the type is in the recording
    """Rebuild a recorded value from its JSON form. Raise KeyError for an unknown type name."""
    if isinstance(value, list):
        return tuple(map(decode, value))
    if not isinstance(value, dict):
        return value
    name = value[_TYPE]
    if name == "bytes":
        return bytes.fromhex(value["value"])
    kind = _TYPES[name]
    if kind is events.ResourceReported:
        row = value | {_TYPE: recorded_name(ResourceReport)}
        manager = row.pop("manager", KEEPER)
        return kind(decode(row), manager)
    renamed = _renamed_fields(kind.__name__)
    # A call matches interned keywords by identity, and compares others with each parameter.
    arguments = {
        sys.intern(renamed.get(key) or key): item if type(item) in _SCALARS else decode(item)
        for key, item in value.items()
        if key != _TYPE
    }
    return kind(**arguments)


def _core_types() -> dict[str, Any]:
    others = (Instant, Occurrence, ReasonCode, ReasonForm, RecordedStart, RecordedStep)
    reports = (ResourceReport, HandoverProgress, Reason)
    found: dict[str, Any] = {recorded_name(kind): kind for kind in (*others, *reports)}
    for module in (intervals, membership, settings, messages, events, effects, packets):
        for name, value in vars(module).items():
            if isinstance(value, type) and value.__module__ == module.__name__:
                assert name not in found, f"two types of the core are called {name}"
                found[recorded_name(value)] = value
    return found


_TYPES: Final = _core_types()


def _decoded(value: Any) -> Any:  # noqa: ANN401 - the type is in the recording
    try:
        return decode(value)
    except (KeyError, TypeError) as error:
        raise RecordingError(
            f"the recording has an unknown type or field: {error}; "
            f"replay it with the version of quorumdog that made it"
        ) from None


def _read(path: Path) -> Iterator[dict[str, Any]]:
    with path.open("rb") as file:
        for number, text in enumerate(bounded.lines(file), 1):
            if not text.endswith(b"\n"):
                return  # the process died while it wrote this line
            try:
                yield json.loads(text)
            except ValueError:
                raise RecordingError(f"{path}: line {number} is not valid JSON") from None


STEPS_MAX: Final = 10_000
FILES_MAX: Final = 100
CLOSE_TIMEOUT_S: Final = 2.0


class Recorder:
    """Records the election inputs and outputs of one node process in a new file.

    `path` is `wanted`, with a number appended if that file exists, so that a restart after a crash
    does not overwrite the recording of the crash. Raises OSError if the file cannot be created.
    """

    def __init__(self, wanted: Path, start: RecordedStart) -> None:
        self.path = _unused(wanted)
        self._file = self.path.open("x", encoding="utf-8")
        self._file.write(first_line(start))
        self._steps: queue.Queue[RecordedStep | None] = queue.Queue(STEPS_MAX)
        self._writer = threading.Thread(target=self._write, name="recorder", daemon=True)
        self._writer.start()
        self.has_failed = False

    def add(self, now: Instant, event: Event, outcome: tuple[Effect, ...]) -> None:
        """Queue one event and its effects for writing. Recording stops once the queue overflows."""
        if self.has_failed:
            return
        try:
            self._steps.put_nowait(RecordedStep(now, event, outcome))
        except queue.Full:
            self.has_failed = True

    def close(self) -> None:
        try:
            self._steps.put_nowait(None)
        except queue.Full:
            return
        self._writer.join(CLOSE_TIMEOUT_S)

    def _write(self) -> None:
        try:
            while (step := self._steps.get()) is not None:
                self._file.write(line({"step": step}))
                # Write whole lines, so that the recording can be replayed after a crash.
                self._file.flush()
            if self.has_failed:
                self._file.write(line({"incomplete": True}))
            self._file.close()
        except OSError:
            self.has_failed = True


def _unused(wanted: Path) -> Path:
    names = [wanted.name, *(f"{wanted.name}.{number}" for number in range(1, FILES_MAX))]
    for name in names:
        if not (path := wanted.with_name(name)).exists():
            return path
    raise FileExistsError(errno.EEXIST, f"{FILES_MAX} recordings are there already", str(wanted))
